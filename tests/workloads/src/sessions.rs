//! Sessions that write through one node and read through another.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use drover_client::{Client, End, Interval};
use drover_testkit::ledger::{Outcome, outcome_of};
use drover_types::{Error, NodeId, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::check::SessionEvent;
use crate::number;

/// Concurrent sessions, each with its own keys.
#[derive(Debug, Clone)]
pub struct Sessions {
    /// Number of sessions.
    pub sessions: usize,
    /// The random seed.
    pub seed: u64,
}

impl Sessions {
    /// Runs until `stop` is cancelled, and returns each session's events. Each client must be pinned to its node.
    /// `reads` counts the reads, which never use the node of the preceding write.
    ///
    /// # Panics
    /// If a read returns a value that is not a number.
    pub async fn run(
        &self,
        nodes: Vec<(NodeId, Client)>,
        reads: &Arc<AtomicUsize>,
        stop: &CancellationToken,
    ) -> Vec<Vec<SessionEvent>> {
        let mut tasks = JoinSet::new();
        for number in 0..self.sessions {
            let session = Session {
                number,
                nodes: nodes.clone(),
                rng: StdRng::seed_from_u64(self.seed.wrapping_mul(1000).wrapping_add(number as u64)),
                keys: 0,
                events: Vec::new(),
            };
            tasks.spawn(session.run(Arc::clone(reads), stop.clone()));
        }
        super::join(tasks).await
    }

    /// Reads every key of every session once more.
    ///
    /// # Panics
    /// If a read returns a value that is not a number.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn final_read(&self, client: &Client, sessions: &mut [Vec<SessionEvent>]) -> Result<(), Error> {
        for session in sessions {
            let written = session.iter().filter_map(|event| match event {
                SessionEvent::Wrote { keys, .. } => Some(keys.clone()),
                SessionEvent::Read { .. } => None,
            });
            let keys: std::collections::BTreeSet<String> = written.flatten().collect();
            for key in keys {
                let value = client.get(key.clone()).await?.map(|version| number(&version.value));
                session.push(SessionEvent::Read { key, value, how: "the final read".to_owned() });
            }
        }
        Ok(())
    }
}

struct Session {
    number: usize,
    nodes: Vec<(NodeId, Client)>,
    rng: StdRng,
    /// The number of the current key pair. A write with an unknown outcome may apply later, so the session then
    /// switches to new keys.
    keys: u64,
    events: Vec<SessionEvent>,
}

const READS: [&str; 5] = ["a latest read", "a transaction", "a new snapshot", "a scan", "a snapshot at the write"];

impl Session {
    async fn run(mut self, reads: Arc<AtomicUsize>, stop: CancellationToken) -> Vec<SessionEvent> {
        for value in (1..).take_while(|_| !stop.is_cancelled()) {
            let writer = self.rng.random_range(0..self.nodes.len());
            let (outcome, written_at) = self.write(writer, value).await;
            for _ in 0..2 {
                let reader = (writer + self.rng.random_range(1..self.nodes.len())) % self.nodes.len();
                let kind = self.rng.random_range(0..READS.len());
                // Failed reads prove nothing, so ignore them.
                if let Ok(values) = self.read(reader, kind, written_at).await {
                    reads.fetch_add(1, Ordering::SeqCst);
                    let how = format!(
                        "{} through node {} after a write of {value} through node {}",
                        READS[kind], self.nodes[reader].0, self.nodes[writer].0
                    );
                    for (key, value) in self.pair().into_iter().zip(values) {
                        self.events.push(SessionEvent::Read { key, value, how: how.clone() });
                    }
                }
            }
            if outcome == Outcome::Unknown {
                self.keys += 1;
            }
        }
        self.events
    }

    /// Returns the current keys, which are in two groups.
    fn pair(&self) -> [String; 2] {
        ["c", "x"].map(|letter| format!("{letter}/session/{}/{}", self.number, self.keys))
    }

    /// Writes one key, or both in a transaction.
    async fn write(&mut self, writer: usize, value: u64) -> (Outcome, Option<Timestamp>) {
        let client = self.nodes[writer].1.clone();
        let [x, y] = self.pair();
        let (keys, result) = match self.rng.random_range(0..4) {
            0 => (vec![x.clone()], client.put(x, value.to_string()).await),
            1 => (vec![y.clone()], client.put(y, value.to_string()).await),
            _ => {
                let txn = client.begin();
                txn.put(x.clone(), value.to_string());
                txn.put(y.clone(), value.to_string());
                (vec![x, y], txn.commit().await)
            }
        };
        let outcome = result.as_ref().map_or_else(outcome_of, |_| Outcome::Acknowledged);
        self.events.push(SessionEvent::Wrote { keys, value, outcome });
        (outcome, result.ok())
    }

    async fn read(&self, reader: usize, kind: usize, written_at: Option<Timestamp>) -> Result<Vec<Option<u64>>, Error> {
        let client = &self.nodes[reader].1;
        let [x, y] = self.pair();
        let values = match kind {
            0 => {
                let x = client.get(x).await?;
                let y = client.get(y).await?;
                vec![x.map(|version| version.value), y.map(|version| version.value)]
            }
            1 => {
                let txn = client.begin();
                let values = vec![txn.get(x).await?, txn.get(y).await?];
                txn.commit().await?;
                values
            }
            2 => client.snapshot(None).batch_get([x, y]).await?,
            3 => {
                let snapshot = client.snapshot(None);
                let mut values = Vec::new();
                for key in [x, y] {
                    let end = End::Key(Bytes::from(format!("{key}\0")));
                    let part = Interval::new(key, end).expect("the end is after the start");
                    values.push(snapshot.scan(part, false, 0).await?.pop().map(|(_, value)| value));
                }
                values
            }
            _ => client.snapshot(written_at).batch_get([x, y]).await?,
        };
        Ok(values.into_iter().map(|value| value.map(|value| number(&value))).collect())
    }
}
