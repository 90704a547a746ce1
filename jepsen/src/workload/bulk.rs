//! Ingests files among the workloads' keys, and records the calls and reads for [`crate::check::bulk`].
//!
//! Each file has its own prefix, which lies in one route and within the feed's keys. It is read during its call, after
//! that, and when the run ends. Every fourth file finds a key between its rows, so it must be declined.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use drover_checkers::history::Recorder;
use drover_client::{Error, IngestOutcome, RowPacker};
use drover_types::ingestion::MIN_FILE_BYTES;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Clients;
use crate::check::bulk::{CALL, Call, Outcome, READ, ROWS, Read};
use crate::cluster::{RANGES, READY_TIMEOUT};
use crate::nemesis::BulkSchedule;

/// Few large rows keep the feed's transactions small, and still give a file several timestamps.
const VALUE_BYTES: usize = 16 << 10;
const _: () = assert!(ROWS * VALUE_BYTES >= MIN_FILE_BYTES);
/// The end of a key between a file's rows.
const OCCUPANT: &str = "000-occupant";
/// The longest time between two files. Each fault starts one sooner.
const PAUSE: Duration = Duration::from_secs(3);
/// The deadline of an ingestion. It outlasts most faults, so that the client's retries meet the healed cluster.
const DEADLINE: Duration = Duration::from_secs(6);
/// The longest delay of the read that races with a call.
const MAX_READ_DELAY_MS: u64 = 200;

/// Starts ingestions, and reads their rows.
#[derive(Debug, Clone)]
pub struct Loader {
    /// Half of the calls go through one of its gateways.
    pub clients: Clients,
    /// Gets an event for each call and each read.
    pub recorder: Arc<Recorder>,
}

impl Loader {
    /// Ingests files until `halt`, and returns the calls once all have ended.
    ///
    /// # Errors
    /// If a response does not describe its file.
    pub async fn run(self, schedule: Arc<BulkSchedule>, seed: u64, halt: CancellationToken) -> Result<Vec<Call>> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut calls = JoinSet::new();
        for number in 0_usize.. {
            let prefix = format!("{}/bulk/{number:06}/", RANGES[number % RANGES.len()]);
            let mut loader = self.clone();
            if let Some(gateway) = self.clients.gateways.choose(&mut rng).filter(|_| rng.random_bool(0.5)) {
                loader.clients.own = gateway.clone();
            }
            let read_delay = Duration::from_millis(rng.random_range(0..MAX_READ_DELAY_MS));
            calls.spawn(loader.ingest(prefix, number % 4 == 3, read_delay));
            if halt.run_until_cancelled(timeout(PAUSE, schedule.fault_announced())).await.is_none() {
                break;
            }
        }
        calls.join_all().await.into_iter().collect()
    }

    /// Makes the final read of each file.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn read_all(mut self, calls: &[Call]) -> Result<()> {
        self.clients.own = self.clients.own.with_deadline(READY_TIMEOUT);
        for call in calls {
            self.read(&call.prefix, call.is_occupied).await.with_context(|| call.prefix.clone())?;
        }
        Ok(())
    }

    async fn ingest(self, prefix: String, occupy: bool, read_delay: Duration) -> Result<Call> {
        let clients = &self.clients;
        let mut packer = RowPacker::default();
        for row in 0..ROWS {
            let name = format!("{prefix}{row:03}");
            packer.push(&clients.key(&name), &value(&name), None)?;
        }
        let occupant = format!("{prefix}{OCCUPANT}");
        let is_occupied = occupy && clients.own.put(clients.key(&occupant), value(&occupant)).await.is_ok();

        let began = self.recorder.now();
        let ingestion = async {
            let parts = clients.own.with_deadline(DEADLINE).ingest(packer.take(), None).await;
            (parts, self.recorder.now())
        };
        // A read that fails under a fault shows nothing.
        let racing_read = async {
            sleep(read_delay).await;
            let _ = self.read(&prefix, is_occupied).await;
        };
        let ((parts, ended), ()) = tokio::join!(ingestion, racing_read);
        let [part] = &parts[..] else { bail!("{prefix} lies in one route, but was cut into {} parts", parts.len()) };
        let outcome = match &part.outcome {
            IngestOutcome::Ingested { .. } => Outcome::Ingested,
            IngestOutcome::Declined(why) => Outcome::Declined(format!("{why:?}")),
            IngestOutcome::Failed(error) if error.is_unknown() => Outcome::Unknown(error.to_string()),
            IngestOutcome::Failed(error) => Outcome::Failed(error.to_string()),
        };
        let call = Call { prefix, is_occupied, began, ended, outcome };
        self.recorder.nemesis(CALL, serde_json::to_value(&call)?);
        let _ = self.read(&call.prefix, is_occupied).await;
        Ok(call)
    }

    /// Scans a file's keys at the present, and records what it finds.
    async fn read(&self, prefix: &str, is_occupied: bool) -> Result<(), Error> {
        let began = self.recorder.now();
        let found = self.clients.rows(prefix).await?;
        let occupant = format!("{prefix}{OCCUPANT}");
        let rows = found.iter().filter(|(name, _)| *name != occupant).count();
        let wrong = found.iter().filter(|(name, stored)| *stored != value(name));
        let mut wrong: Vec<String> = wrong.map(|(name, _)| name.clone()).collect();
        if is_occupied && rows == found.len() {
            wrong.push(occupant);
        }
        let read = Read { prefix: prefix.to_owned(), began, rows, wrong };
        self.recorder.nemesis(READ, serde_json::to_value(read).expect("a read is plain data"));
        Ok(())
    }
}

/// Each value repeats its key's name.
fn value(name: &str) -> Bytes {
    name.repeat(VALUE_BYTES.div_ceil(name.len())).into()
}
