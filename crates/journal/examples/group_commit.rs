//! Counts the PUTs that concurrent callers of one journal need, in a temporary directory and on a local MinIO.
//!
//! ```sh
//! scripts/setup --tests && scripts/cargo run -p drover-journal --example group_commit
//! ```

#[allow(dead_code, reason = "only the tests inject faults")]
#[path = "../tests/integration/stores.rs"]
mod stores;

use std::error::Error;
use std::io::Write;

use drover_journal::{Int, Journal, Options, Store};
use drover_minio::{BUCKET, Minio, SECRET_KEY};
use stores::{Tap, Verb, s3};

const COUNT: Int = Int::new("count");
const CALLS_EACH: i64 = 100;

async fn write(journal: Journal) -> drover_journal::Result<()> {
    for _ in 0..CALLS_EACH {
        journal.apply(COUNT.add(1)).await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (directory, minio, mut out) = (tempfile::tempdir()?, Minio::start(), std::io::stdout());
    writeln!(out, "store      writers  calls  PUTs  PUTs per call")?;
    for (name, store) in [("directory", Store::directory(&directory)?), ("MinIO", s3(&minio, BUCKET, SECRET_KEY))] {
        for writers in [1, 8, 64] {
            let ((tapped, tap), namespace) = (Tap::on(&store), format!("writers-{writers}"));
            let journal = Journal::open(tapped, &namespace, Options::default()).await?;
            let tasks: tokio::task::JoinSet<_> = (0..writers).map(|_| write(journal.clone())).collect();
            tasks.join_all().await.into_iter().collect::<Result<(), _>>()?;
            journal.close().await;

            let reader = Journal::open(store.clone(), &namespace, Options::default().read_only(true)).await?;
            let (calls, puts) = (COUNT.get(&reader.snapshot()), tap.count(Verb::Put, ""));
            assert_eq!(calls, writers * CALLS_EACH);
            writeln!(out, "{name:<10} {writers:>7} {calls:>6} {puts:>5} {:>14.3}", puts as f64 / calls as f64)?;
        }
    }
    Ok(())
}
