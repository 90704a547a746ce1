//! Two workers share their progress through a directory. Run it again, or twice at once, and the counts add up.
//!
//! ```sh
//! scripts/cargo run -p drover-journal --example jobs -- DIRECTORY
//! ```

use std::error::Error;
use std::io::Write;
use std::path::Path;

use drover_journal::{Int, IntMap, Journal, List, Map, Options, Scalar, Set, Store};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Job {
    file: String,
    bytes: i64,
}

const STATUS: Scalar<String> = Scalar::new("status");
const FINISHED: Int = Int::new("finished");
const WORKERS: Set<String> = Set::new("workers");
const BYTES: IntMap<String> = IntMap::new("bytes");
const LAST_JOB: Map<String, Job> = Map::new("last-job");
const HISTORY: List<Job> = List::new("history");

async fn work(directory: &Path, worker: &str, job: Job) -> drover_journal::Result<()> {
    let journal = Journal::open(Store::create_directory(directory)?, "jobs", Options::default()).await?;
    journal.apply(WORKERS.add(worker)).await?;
    // Every reader sees all of a batch or none of it.
    let batch = [FINISHED.add(1), BYTES.add(worker, job.bytes), LAST_JOB.set(worker, &job), HISTORY.append(&job)];
    journal.apply(batch).await?;
    journal.apply(STATUS.set("idle")).await?;
    // This program exits before the background task would compact.
    journal.compact().await?;
    journal.close().await;
    Ok(())
}

pub async fn run(directory: &Path, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    tokio::try_join!(
        work(directory, "ada", Job { file: "a.csv".into(), bytes: 300 }),
        work(directory, "bob", Job { file: "b.csv".into(), bytes: 500 }),
    )?;

    let reader = Journal::open(Store::directory(directory)?, "jobs", Options::default().read_only(true)).await?;
    let now = reader.snapshot();
    let status = STATUS.get(&now)?.unwrap_or_default();
    writeln!(out, "{status}: {} jobs finished by {}", FINISHED.get(&now), WORKERS.members(&now)?.join(" and "))?;
    for (worker, job) in LAST_JOB.entries(&now)? {
        writeln!(out, "{worker}: {} bytes, last {}", BYTES.get(&now, &worker)?, job.file)?;
    }
    writeln!(out, "history: {} entries", HISTORY.len(&now))?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args_os().nth(1).ok_or("usage: jobs DIRECTORY")?;
    run(directory.as_ref(), &mut std::io::stdout()).await
}
