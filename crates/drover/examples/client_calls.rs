//! The Rust client's half of `clients/python/tests/test_faults.py`. It mirrors `calls.py` there.
//!
//! The argument holds the options as JSON. The program prepares each call on its own client, prints `ready`, waits for a
//! line, makes the calls, and prints their results as JSON.

use std::io::Write;
use std::time::Duration;

use drover_client::{
    Client, ClientBuilder, CompareAndSet, Error, Expectation, Interval, LockOptions, ScanQuery, Update,
};
use futures::future::{LocalBoxFuture, join_all};
use futures::{FutureExt, TryStreamExt};
use serde::Deserialize;
use serde_json::{Map, Value, json};

const SETUP_TIMEOUT: Duration = Duration::from_secs(90);
const LOCK_TTL: Duration = Duration::from_secs(3_000);

#[derive(Deserialize)]
struct Options {
    calls: Vec<String>,
    endpoints: Vec<String>,
    timeout: u64,
    watches: usize,
    certs_dir: Option<String>,
    token_file: Option<String>,
}

impl Options {
    fn builder(&self) -> ClientBuilder {
        // Other nodes would let the client avoid a load balancer instead of dialing it again.
        let builder = Client::builder().endpoints(&self.endpoints).only_these_endpoints();
        let builder = builder.deadline(SETUP_TIMEOUT).connect_timeout(SETUP_TIMEOUT);
        match (&self.certs_dir, &self.token_file) {
            (Some(dir), Some(file)) => builder.ca_file(format!("{dir}/ca.crt")).token_file(file),
            (Some(dir), None) => builder.certs_dir(dir, "root"),
            (None, _) => builder,
        }
    }

    /// Waits out a slow machine.
    async fn connect(&self) -> Result<Client, Error> {
        let began = std::time::Instant::now();
        loop {
            match self.builder().connect().await {
                Err(error) if error.is_transient() && began.elapsed() < SETUP_TIMEOUT => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                result => return result,
            }
        }
    }
}

type Outcome = Result<Value, Error>;

/// Does what precedes the fault, and returns the rest.
async fn prepare(db: Client, name: &str, timeout: Duration) -> Result<LocalBoxFuture<'_, Outcome>, Error> {
    let key = format!("rust/{name}/");
    Ok(match name {
        "open_watch" => {
            let mut watch = db.watch(Interval::prefix(key)).await?;
            async move { Ok(json!(watch.next().await?.events.len())) }.boxed_local()
        }
        "observe" => {
            let mut observer = db.observe(key + "lock").await?;
            observer.next().await?;
            async move { Ok(json!(observer.next().await?.is_some())) }.boxed_local()
        }
        "held_lock" => {
            let lock = db.lock_with(key + "lock", LockOptions::default().ttl(LOCK_TTL)).await?;
            lock.expect("the wait has no limit").release().map(|released| released.map(|()| Value::Null)).boxed_local()
        }
        _ => call(db.with_deadline(timeout), name, key).boxed_local(),
    })
}

async fn call(db: Client, name: &str, key: String) -> Outcome {
    let range = Interval::prefix(key.clone());
    Ok(match name {
        "timestamp" => json!(db.now().await?.raw() > 0),
        "get" => json!(db.get(key).await?.is_some_and(|version| version.value == "1")),
        "get_many" => json!(db.batch_get(vec![key.into()], None).await?.versions.iter().flatten().count()),
        "scan" => json!(db.scan(ScanQuery::new(range)).into_stream().try_collect::<Vec<_>>().await?.len()),
        "count" => json!(db.count(range, None).await?),
        "put" => json!(db.put(key, "2").await?.raw() > 0),
        "delete" => json!(db.delete(key).await?.raw() > 0),
        "delete_range" => json!(db.delete_range(range, |_| {}).await?.deleted),
        "compare_and_set" => {
            let update = Update::Put { value: "2".into(), ttl_ms: None };
            let compared = db.compare_and_set(key, Expectation::Value("1".into()), update).await?;
            json!(matches!(compared, CompareAndSet::Written { .. }))
        }
        "increment" => json!(db.increment(key, 1).await?),
        "touch" => json!(db.touch(key, Some(LOCK_TTL)).await?.is_some()),
        "transaction" => {
            let key = &key;
            let work = |txn: drover_client::Transaction| async move {
                let found = txn.get(key.clone()).await?.is_some();
                txn.put(key.clone(), "2");
                Ok::<_, Error>(found)
            };
            json!(db.transaction(work).await?)
        }
        "watch" => json!(db.watch(range).await?.start_ts().raw() > 0),
        "lock" => {
            let lock = db.lock_with(key + "lock", LockOptions::default().ttl(LOCK_TTL).wait(LOCK_TTL)).await?;
            lock.expect("the lock is free").release().await.map(|()| Value::Null)?
        }
        "holder" => json!(db.holder(key + "lock").await?.is_some()),
        _ => panic!("there is no call {name}"),
    })
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let options: Options = serde_json::from_str(&std::env::args().nth(1).unwrap_or_default())?;
    let shared = options.connect().await?;
    let mut watches = Vec::new();
    let mut calls = Vec::new();
    for name in &options.calls {
        let db = if options.watches > 0 { shared.clone() } else { options.connect().await? };
        calls.push(prepare(db, name, Duration::from_secs(options.timeout)).await?);
    }
    for _ in 0..options.watches {
        watches.push(shared.watch(Interval::prefix("idle")).await?);
    }
    writeln!(std::io::stdout(), "ready")?;
    std::io::stdin().read_line(&mut String::new())?;
    let results =
        join_all(calls).await.into_iter().map(|result| result.unwrap_or_else(|error| json!(error.to_string())));
    let results: Map<_, _> = options.calls.iter().cloned().zip(results).collect();
    Ok(writeln!(std::io::stdout(), "{}", Value::Object(results))?)
}
