//! The Lock and Election services.

use std::process::Stdio;

use drover_etcdtypes::pb::election::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use drover_etcdtypes::pb::lock::{LockRequest, UnlockRequest};
use drover_etcdtypes::{Client, Method, pb};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::etcd::ReferenceEtcd;
use drover_testkit::wait_for_match;
use futures::{future, stream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Status;

use super::watch::wait_watches;
use super::{Etcd, dial, put, range, range_all};

async fn grant(client: &Client, ids: impl IntoIterator<Item = i64>) {
    for id in ids {
        client.call(pb::LeaseGrantRequest { ttl: 600, id }).await.unwrap();
    }
}

async fn revoke(client: &Client, id: i64) {
    client.call(pb::LeaseRevokeRequest { id }).await.unwrap();
}

fn lock(lease: i64) -> LockRequest {
    LockRequest { name: "l".into(), lease }
}

fn campaign(lease: i64, value: &'static str) -> CampaignRequest {
    CampaignRequest { name: "e".into(), lease, value: value.into() }
}

/// The number of puts to the keys that exist.
async fn puts(client: &Client) -> i64 {
    client.call(range_all()).await.unwrap().kvs.iter().map(|kv| kv.version).sum()
}

async fn wait_puts(client: &Client, expected: i64) {
    wait_for_match!(&format!("{expected} puts"), TIMEOUT, puts(client).await, found if found == expected);
}

/// Starts a call, and waits until it has put its key.
async fn enqueue<M: Method>(client: &Client, request: M) -> JoinHandle<Result<M::Response, Status>> {
    let before = puts(client).await;
    let caller = client.clone();
    let call = tokio::spawn(async move { timeout(TIMEOUT, caller.call(request)).await.unwrap() });
    wait_puts(client, before + 1).await;
    call
}

async fn refusal<M: Method>(client: &Client, request: M) -> String {
    client.call(request).await.err().expect("an error").message().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_and_elections_behave_as_in_etcd() {
    let (etcd, reference) = tokio::join!(Etcd::single(), ReferenceEtcd::start(&[]));
    let reference = reference.unwrap();
    for (name, client) in [("etcd", dial(&etcd.cluster.dialer(), &reference.address())), ("Drover", etcd.client(1))] {
        println!("checking {name}");
        waiters_win_in_order_unless_they_cancel(&client).await;
        an_observer_follows_the_leaders(&client).await;
    }
    wait_watches(&etcd, 0).await;
    etcd.cluster.assert_no_warnings(&[]);
}

async fn waiters_win_in_order_unless_they_cancel(client: &Client) {
    assert_eq!(refusal(client, lock(255)).await, "etcdserver: requested lease not found");
    grant(client, [255, 2, 1]).await;
    for _ in 0..2 {
        assert_eq!(client.call(lock(255)).await.unwrap().key, "l/ff");
    }
    let held = puts(client).await;
    let cancelled = enqueue(client, lock(2)).await;
    let second = enqueue(client, lock(1)).await;
    let without_lease = enqueue(client, lock(0)).await;
    cancelled.abort();
    wait_puts(client, held + 2).await;

    let released = client.call(UnlockRequest { key: "l/ff".into() }).await.unwrap().header.unwrap();
    assert!(second.await.unwrap().unwrap().header.unwrap().revision >= released.revision);
    assert!(!without_lease.is_finished());
    revoke(client, 1).await;
    let key = without_lease.await.unwrap().unwrap().key;
    revoke(client, client.call(range(key)).await.unwrap().kvs[0].lease).await;
    assert_eq!(puts(client).await, 0);
}

async fn an_observer_follows_the_leaders(client: &Client) {
    let who = LeaderRequest { name: "e".into() };
    assert_eq!(refusal(client, who.clone()).await, "election: no leader");
    assert_eq!(refusal(client, ResignRequest::default()).await, "\"leader\" field must be provided");
    grant(client, [5, 4]).await;
    let observing = client.stream_at("/v3electionpb.Election/Observe", stream::iter([who.clone()]));
    let (observer, first) = tokio::join!(observing, client.call(campaign(5, "one")));
    let mut observer = observer.unwrap();
    let leader = first.unwrap().leader;
    let mut observed = async || timeout(TIMEOUT, observer.message()).await.unwrap().unwrap().unwrap().kv.unwrap();
    assert_eq!(observed().await.value, "one");

    let second = enqueue(client, campaign(4, "three")).await;
    let proclaim = ProclaimRequest { leader: leader.clone(), value: "two".into() };
    client.call(proclaim.clone()).await.unwrap();
    assert_eq!(observed().await.value, "two");
    assert_eq!(client.call(who.clone()).await.unwrap().kv.unwrap().value, "two");
    client.call(ResignRequest { leader: leader.clone() }).await.unwrap();
    let second = second.await.unwrap().unwrap().leader.unwrap();
    let kv = observed().await;
    assert_eq!((second.key, second.rev, second.lease), (kv.key, kv.create_revision, 4));

    revoke(client, 4).await;
    client.call(campaign(5, "four")).await.unwrap();
    assert_eq!(observed().await.value, "four");
    // The key is the same, but the term is not.
    assert_eq!(refusal(client, proclaim).await, "election: not leader");
    client.call(ResignRequest { leader }).await.unwrap();
    assert_eq!(client.call(who).await.unwrap().kv.unwrap().value, "four");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_fails_when_its_lease_ends_and_a_retry_survives_the_cancelled_call() {
    let etcd = Etcd::single().await;
    let client = &etcd.client(1);
    grant(client, [1, 2, -26]).await;
    client.call(lock(1)).await.unwrap();
    client.call(campaign(1, "one")).await.unwrap();
    let locker = enqueue(client, lock(2)).await;
    let candidate = enqueue(client, campaign(2, "two")).await;
    revoke(client, 2).await;
    assert_eq!(locker.await.unwrap().unwrap_err().message(), "mutex: session is expired");
    assert_eq!(candidate.await.unwrap().unwrap_err().message(), "election: not leader");

    let cancelled = enqueue(client, lock(-26)).await;
    let retry = enqueue(client, lock(-26)).await;
    wait_watches(&etcd, 4).await;
    cancelled.abort();
    wait_watches(&etcd, 2).await;
    revoke(client, 1).await;
    assert_eq!(retry.await.unwrap().unwrap().key, "l/-1a");
    assert_eq!(puts(client).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lock_service_and_the_go_client_exclude_each_other() {
    let etcd = Etcd::single().await;
    let client = &etcd.client(1);
    grant(client, [1, 2]).await;
    client.call(lock(1)).await.unwrap();
    let endpoints = format!("--endpoints={}", etcd.address(1));
    let mut etcdctl = tokio::process::Command::from(crate::programs::program("etcdctl"));
    etcdctl.args([
        &endpoints,
        "lock",
        "--ttl=600",
        "l",
        "--",
        "etcdctl",
        &endpoints,
        "--command-timeout=1m",
        "put",
        "k",
        "v",
    ]);
    let mut etcdctl = etcdctl.stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    wait_puts(client, 2).await;
    let last = enqueue(client, lock(2)).await;
    let released = client.call(UnlockRequest { key: "l/1".into() }).await.unwrap().header.unwrap().revision;
    let acquired = last.await.unwrap().unwrap().header.unwrap().revision;
    assert!((released..acquired).contains(&client.call(range("k")).await.unwrap().kvs[0].mod_revision));
    assert!(etcdctl.wait().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lock_has_one_holder_while_its_keys_move() {
    let etcd = Etcd::start(drover_testkit::Cluster::builder().nodes(3).data_groups(2)).await;
    grant(&etcd.client(1), 1..=6).await;
    let churn = etcd.churn().await.start(&["l/3", "l/5"]);
    let contend = async |lease: i64| {
        let client = etcd.client(lease.unsigned_abs() % 3 + 1);
        let mut turns = 0;
        while turns < 5 || churn.moves() < 4 {
            let key = client.call(lock(lease)).await.unwrap().key;
            for (before, value) in [("free", "held"), ("held", "free")] {
                let response = client.call(pb::PutRequest { prev_kv: true, ..put("state", value) }).await.unwrap();
                assert!(response.prev_kv.is_none_or(|kv| kv.value == before));
            }
            client.call(UnlockRequest { key }).await.unwrap();
            turns += 1;
        }
    };
    timeout(TIMEOUT * 3, future::join_all((1..=6).map(&contend))).await.unwrap();
    churn.finish().await;
}
