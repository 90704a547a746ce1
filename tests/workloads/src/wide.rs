//! Transactions that write keys of several groups without reading any.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use drover_client::Client;
use drover_testkit::ledger::{Outcome, outcome_of};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::check::MultiKeyWrite;

/// Each transaction writes one key per initial letter. Every key is written once.
#[derive(Debug, Clone)]
pub struct Wide {
    /// The initial letters of the keys. The primary key rotates among them.
    pub letters: Vec<char>,
    /// Distinguishes the keys from those of other runs.
    pub name: String,
}

impl Wide {
    /// Runs one task per client until `stop` is cancelled, and returns all writes. Counts commits in `acknowledged`.
    ///
    /// # Panics
    /// If a task panics.
    pub async fn run(
        &self,
        clients: Vec<Client>,
        acknowledged: &Arc<AtomicUsize>,
        stop: &CancellationToken,
    ) -> Vec<MultiKeyWrite> {
        let mut tasks = JoinSet::new();
        for (task, client) in clients.into_iter().enumerate() {
            let this = self.clone();
            let stop = stop.clone();
            let acknowledged = Arc::clone(acknowledged);
            tasks.spawn(async move {
                let mut written = Vec::new();
                for n in (0..).take_while(|_| !stop.is_cancelled()) {
                    let write = this.write(&client, task, n).await;
                    if write.outcome == Outcome::Acknowledged {
                        acknowledged.fetch_add(1, Ordering::SeqCst);
                    }
                    written.push(write);
                }
                written
            });
        }
        super::join(tasks).await.into_iter().flatten().collect()
    }

    async fn write(&self, client: &Client, task: usize, n: usize) -> MultiKeyWrite {
        let value = format!("{}/{task}/{n}", self.name);
        let letters = self.letters.iter().cycle().skip(n % self.letters.len()).take(self.letters.len());
        let keys: Vec<String> = letters.map(|letter| format!("{letter}/wide/{value}")).collect();
        let txn = client.begin();
        keys.iter().for_each(|key| txn.put(key.clone(), value.clone()));
        let outcome = txn.commit().await.map_or_else(|error| outcome_of(&error), |_| Outcome::Acknowledged);
        MultiKeyWrite { keys, value, outcome }
    }
}
