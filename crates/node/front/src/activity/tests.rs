use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_types::NodeId;
use futures::FutureExt;

use super::clients::{MAX_ACCOUNTS, SAMPLES};
use super::trace::{self, Command, Phase, RequestResult};
use crate::{Authority, Connection, Ingress};

const PAUSE: Duration = Duration::from_millis(5);

async fn connect() -> (Arc<Ingress>, Connection) {
    let ingress = Ingress::new(Arc::default(), Authority::new(false), 1 << 20);
    ingress.record(&[("redis", "cache")], Duration::ZERO, 2);
    let connection = ingress.port("redis", 1, 1).connect().await.unwrap();
    (ingress, connection)
}

#[tokio::test]
async fn overlapping_phases_count_once_and_blocked_time_not_at_all_even_if_the_client_leaves() {
    let (ingress, connection) = connect().await;
    let started = Instant::now();
    let mut command = Command::start(connection.memory(), "redis", "blpop");
    let work = pin!(async {
        trace::key(&[b'k'; 4096]);
        let _reads = [trace::span(Phase::Reads), trace::span(Phase::Reads)];
        std::thread::sleep(PAUSE);
        let _blocked = trace::span(Phase::Blocked);
        std::future::pending::<()>().await;
    });
    assert!(command.run(work).now_or_never().is_none());
    let unblocked = started.elapsed();
    trace::blame_server();
    std::thread::sleep(PAUSE);
    drop(command);

    let [entry] = &ingress.activity.slow.select(|_| true)[..] else { panic!("one command ran") };
    assert_eq!((&*entry.keyspace, entry.key.len(), &*entry.result), ("cache", 128, "client_error"));
    assert!((PAUSE..=unblocked).contains(&Duration::from_micros(entry.duration_us)), "{entry:?}");
}

#[tokio::test]
async fn the_log_and_the_accounts_are_bounded_and_idle_users_are_forgotten() {
    let (ingress, connection) = connect().await;
    for user in 0..2 * MAX_ACCOUNTS {
        let mut command = Command::start(connection.memory(), "redis", "get");
        command.run(pin!(async { trace::identify_as(connection.memory(), Some(&user.to_string())) })).await;
        command.finish(RequestResult::Ok);
    }
    let activity = &ingress.activity;
    let now = Instant::now();
    assert!(activity.slow.select(|_| true).iter().map(|entry| &entry.user).eq(["2047", "2046"]));
    let loads = activity.accounts.list(NodeId(1), now);
    let sums = loads.iter().fold((0, 0), |sums, load| (sums.0 + load.connections, sums.1 + load.requests));
    assert_eq!((loads.len(), sums), (MAX_ACCOUNTS, (1, 2048)));

    (0..SAMPLES).for_each(|_| activity.accounts.sample(now));
    trace::identify_as(connection.memory(), Some("new"));
    assert!(activity.accounts.list(NodeId(1), now).iter().map(|load| &load.user).eq(["new"]));
}
