//! The commits of one job, whichever process made them.
//!
//! A receipt commits with its transaction, and lasts as long as the history of the rows. No two commits share a
//! timestamp, so a version is the job's own exactly if a receipt has its timestamp.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_client::{Error, Interval, Timestamp};
use drover_kv::receipt;
use futures::TryStreamExt;
use tokio::sync::Mutex;

use crate::{Cluster, Read, Row};

pub struct Receipts {
    prefix: Bytes,
    known: Mutex<Known>,
}

struct Known {
    commits: BTreeSet<Timestamp>,
    /// `commits` is complete up to here.
    through: Timestamp,
}

impl Receipts {
    /// Every run of the job must pass the same `first_key`, and be able to write beside it.
    pub fn new(first_key: &[u8], began: Timestamp) -> Self {
        let known = Mutex::new(Known { commits: BTreeSet::new(), through: began });
        Self { prefix: receipt::prefix(first_key, began), known }
    }

    /// The row to add to the job's transaction at `snapshot`.
    pub fn row(&self, snapshot: Timestamp) -> Row {
        Row { key: receipt::key(&self.prefix, snapshot), commit_ts: snapshot, value: None, expire_at: None }
    }

    /// Whether the job wrote a version that is visible at `snapshot`.
    pub async fn wrote(&self, cluster: &dyn Cluster, version: &Row, snapshot: Timestamp) -> Result<bool, Error> {
        let mut known = self.known.lock().await;
        if version.commit_ts > known.through {
            let interval = Interval::prefix(self.prefix.clone());
            let mut pages = cluster.read(Read { interval, at: snapshot, since: Some(known.through), after: None });
            while let Some(page) = pages.try_next().await? {
                known.commits.extend(page.iter().map(|receipt| receipt.commit_ts));
            }
            known.through = snapshot;
        }
        Ok(known.commits.contains(&version.commit_ts))
    }
}
