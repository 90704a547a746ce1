//! The applications of `programs/standby.sh`, which keep running while their load balancer moves between sites.
//!
//! Each writes the numbers from 1 up and reads all of them back. It panics if a read lacks a number that was acknowledged or
//! seen, or has one that was refused. The script names its phase in the file `phase`. A client prints `PORT passed PHASE` once it
//! has written in that phase, and the index that its watch maintains equals what it reads.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use drover_client::{Client, Interval, Reason, ScanQuery, Timestamp, WatchQuery};
use drover_etcdtypes::pb;
use drover_etcdtypes::pb::watch_request::RequestUnion;
use drover_resp::Reply;
use drover_tls::{Certificates, Dialer, Files};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::{sleep, timeout};

use super::read;
use crate::{etcd, redis};

const PAUSE: Duration = Duration::from_millis(100);
const DEADLINE: Duration = Duration::from_secs(10);
/// The keys that the user `shop` may use.
const ORDERS: &str = "orders/new/";

type Numbers = BTreeSet<u64>;

#[derive(PartialEq)]
enum Write {
    Acknowledged,
    Refused,
    Unknown,
}

fn number(value: &[u8]) -> u64 {
    str::from_utf8(value).unwrap().parse().unwrap()
}

/// The phase `disaster` loses the last writes once, but none up to the phase `backed-up`.
async fn check(
    port: &str,
    write: impl AsyncFn(u64) -> Write,
    read_all: impl AsyncFn() -> Option<Numbers>,
    index: Option<&RefCell<Numbers>>,
) {
    let mut present = Numbers::new();
    let mut absent = Numbers::new();
    let mut passed = String::new();
    let mut backed_up = u64::MAX;
    let mut has_lost = false;
    for next in 1..u64::MAX {
        let phase = read("phase");
        let written = timeout(2 * DEADLINE, write(next)).await.unwrap_or(Write::Unknown);
        present.extend((written == Write::Acknowledged).then_some(next));
        absent.extend((written == Write::Refused).then_some(next));
        let found = timeout(2 * DEADLINE, read_all()).await.ok().flatten();
        sleep(PAUSE).await;
        let Some(found) = found else { continue };

        assert!(found.is_disjoint(&absent), "{port} has {:?}, which were refused or lost", &found & &absent);
        let lost = &present - &found;
        if let Some((&first, &last)) = lost.first().zip(lost.last()) {
            let is_suffix = first > backed_up && found.range(first..last).next().is_none();
            assert!(read("phase") == "disaster" && !has_lost && is_suffix, "{port} has lost {lost:?} in {phase}");
            has_lost = true;
        }
        absent.extend(lost);
        present = found;

        let is_current = written == Write::Acknowledged && index.is_none_or(|index| *index.borrow() == present);
        if is_current && phase != passed && (has_lost || phase != "disaster") {
            eprintln!("{port} passed {phase} with {} numbers, and {} refused or lost", present.len(), absent.len());
            backed_up = if phase == "backed-up" { next } else { backed_up };
            passed = phase;
        }
    }
}

async fn use_native() {
    let builder = Client::builder().endpoints(["db.example:7400"]).ca_file("certs/ca.crt").token_file("shop.token");
    let client = builder.deadline(DEADLINE).connect_timeout(6 * DEADLINE).connect().await.unwrap();
    let write = async |next: u64| match client.put(format!("{ORDERS}{next}"), next.to_string()).await {
        Ok(_) => Write::Acknowledged,
        Err(error) if error.is_unknown() => Write::Unknown,
        Err(_) => Write::Refused,
    };
    let read_all = async || {
        let rows = client.scan(ScanQuery::new(Interval::prefix(ORDERS))).into_stream();
        rows.map_ok(|row| number(&row.version.value)).try_collect::<Numbers>().await.ok()
    };
    let index = RefCell::default();
    tokio::join!(check("native", write, read_all, Some(&index)), index_native(&client, &index));
}

/// Resumes from its saved timestamp after any error, and starts again only when the cluster says that it must.
async fn index_native(client: &Client, index: &RefCell<Numbers>) {
    let mut saved = Timestamp::ZERO;
    loop {
        let query = WatchQuery::new(Interval::prefix(ORDERS));
        let query = if saved == Timestamp::ZERO { query.initial() } else { query.after(saved) };
        let watched: Result<!, drover_client::Error> = async {
            let mut watch = client.watch(query).await?;
            loop {
                let batch = watch.next().await?;
                index.borrow_mut().extend(batch.events.iter().map(|it| number(&it.version.as_ref().unwrap().value)));
                saved = batch.resolved_ts;
            }
        }
        .await;
        let Err(error) = watched;
        if error.reason == Reason::SnapshotTooOld || saved == Timestamp::ZERO {
            saved = Timestamp::ZERO;
            index.borrow_mut().clear();
        }
        sleep(PAUSE).await;
    }
}

fn dialer(user: Option<&str>) -> Dialer {
    Dialer::new(Certificates::for_client(Files::in_dir(Path::new("certs"), user)).unwrap())
}

async fn use_etcd() {
    let client = etcd::dial(&dialer(Some("kubernetes")), "db.example:2379");
    let write = async |next: u64| {
        let reply = client.call(etcd::put(next.to_string(), next.to_string())).await;
        if reply.is_ok() { Write::Acknowledged } else { Write::Unknown }
    };
    let read_all = async || {
        let found = client.call(etcd::range_all()).await.ok()?;
        Some(found.kvs.iter().map(|row| number(&row.value)).collect::<Numbers>())
    };
    let index = RefCell::default();
    tokio::join!(check("etcd", write, read_all, Some(&index)), async {
        let mut saved = None;
        loop {
            index_etcd(&client, &index, &mut saved).await;
            sleep(PAUSE).await;
        }
    });
}

/// Watches until an error, as Kubernetes does: it lists again only if its `saved` revision was compacted.
async fn index_etcd(
    client: &drover_etcdtypes::Client,
    index: &RefCell<Numbers>,
    saved: &mut Option<i64>,
) -> Option<()> {
    if saved.is_none() {
        let found = client.call(etcd::range_all()).await.ok()?;
        index.replace(found.kvs.iter().map(|row| number(&row.value)).collect());
        *saved = Some(found.header.unwrap().revision);
    }
    let key = "\0".into();
    let range_end = "\0".into();
    let start_revision = (*saved)? + 1;
    let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut responses = client.stream(stream::iter([request]).chain(stream::pending())).await.ok()?;
    loop {
        let response = responses.message().await.ok()??;
        for row in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            index.borrow_mut().insert(number(&row.value));
            *saved = Some(row.mod_revision);
        }
        if response.canceled {
            *saved = saved.filter(|_| response.compact_revision == 0);
            return None;
        }
    }
}

async fn use_redis() {
    let dialer = dialer(None);
    let token = read("worker.token");
    let idle = RefCell::new(None);
    // A call that fails or is cancelled drops the connection.
    let call = async |words: &[&str]| {
        let mut client = match idle.take() {
            Some(client) => client,
            None => {
                let mut client = redis::try_dial(&dialer, "db.example:6379").await.ok()?;
                let reply = client.call(["AUTH", "worker", token.trim()]).await.ok()?;
                (redis::show(&reply) == "OK").then_some(client)?
            }
        };
        let reply = client.call(words).await.ok()?;
        idle.replace(Some(client));
        Some(reply)
    };
    let write = async |next: u64| match call(&["SADD", "numbers", &next.to_string()]).await {
        Some(Reply::Error(_)) => Write::Refused,
        Some(_) => Write::Acknowledged,
        None => Write::Unknown,
    };
    let read_all = async || {
        let Reply::Array(members) = call(&["SMEMBERS", "numbers"]).await? else { return None };
        Some(members.iter().map(|member| number(redis::show(member).as_bytes())).collect::<Numbers>())
    };
    check("redis", write, read_all, None).await;
}

/// Runs in the script's directory until it is killed.
pub async fn run() {
    tokio::join!(use_native(), use_etcd(), use_redis());
}
