//! Transactions that increment counters. Each commit is resent under the same id through random coordinators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use drover_client::{Client, TransactionStatus};
use drover_testkit::ledger::Outcome;
use drover_types::{Error, Interval, Reason, Timestamp, TxnId};
use drover_wire::proto::v1 as pb;
use drover_wire::proto::v1::txn_client::TxnClient;
use drover_wire::{encode_txn_id, status_to_error};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};

use crate::check::Increment;
use crate::number;

/// The counter keys, in three different groups.
const COUNTERS: [&str; 3] = ["d/counter", "m/counter", "w/counter"];
const MARKER_PREFIX: &str = "e/mark/";
/// How long a client waits for a response, unless it gives up early on purpose.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A node that serves as the entry point for reads and commits.
#[derive(Debug, Clone)]
pub struct Gateway {
    /// A client that sends every request to this node.
    pub client: Client,
    /// The raw transaction service, for commits.
    pub txn: TxnClient<Channel>,
}

impl Gateway {
    /// Creates a gateway. `client` must send every request to the node at `address`.
    ///
    /// # Panics
    /// If the address is invalid.
    pub fn new(client: Client, address: &str) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("nodes have addresses");
        Self { client, txn: TxnClient::new(endpoint.connect_timeout(Duration::from_secs(1)).connect_lazy()) }
    }
}

/// Progress counters of the workload.
#[derive(Debug, Default)]
pub struct IncrementReport {
    acknowledged: AtomicUsize,
    repeated: AtomicUsize,
    unknown: AtomicUsize,
}

impl IncrementReport {
    /// Number of acknowledged increments.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Number of resent commits that received a response.
    pub fn repeated(&self) -> usize {
        self.repeated.load(Ordering::SeqCst)
    }

    /// Number of increments with an unknown outcome.
    pub fn unknown(&self) -> usize {
        self.unknown.load(Ordering::SeqCst)
    }
}

/// The increment workload. Each task runs one transaction at a time.
#[derive(Debug, Clone)]
pub struct Increments {
    /// Number of tasks.
    pub tasks: usize,
    /// The random seed.
    pub seed: u64,
}

/// An increment, with the details needed to query its status.
#[derive(Debug, Clone)]
pub struct SentIncrement {
    increment: Increment,
    id: TxnId,
    primary: String,
    start_ts: Timestamp,
}

impl Increments {
    /// Runs through all `gateways` until `stop` is cancelled, and returns the increments that were sent.
    ///
    /// # Panics
    /// If the responses to one commit contradict each other.
    pub async fn run(
        &self,
        gateways: Vec<Gateway>,
        report: &Arc<IncrementReport>,
        stop: &CancellationToken,
    ) -> Vec<SentIncrement> {
        let mut tasks = JoinSet::new();
        for task in 0..self.tasks {
            let rng = StdRng::seed_from_u64(self.seed.wrapping_mul(1000).wrapping_add(task as u64));
            let worker = Worker { gateways: gateways.clone(), rng, report: Arc::clone(report) };
            tasks.spawn(worker.run(stop.clone()));
        }
        super::join(tasks).await.into_iter().flatten().collect()
    }

    /// Determines the final outcome of each increment, aborting those that are undecided.
    ///
    /// # Errors
    /// If a request fails, or a status contradicts the outcome that the client saw.
    pub async fn settle(&self, client: &Client, tried: Vec<SentIncrement>) -> Result<Vec<Increment>, Error> {
        let mut settled = Vec::with_capacity(tried.len());
        for SentIncrement { mut increment, id, primary, start_ts } in tried {
            if increment.outcome == Outcome::Unknown {
                client.abort_transaction(id, primary.clone(), start_ts).await?;
            }
            // Query known outcomes too, as a cross-check.
            let status = client.transaction_status(id, primary).await?;
            increment.outcome = match (increment.outcome, status) {
                (Outcome::Unknown | Outcome::Acknowledged, TransactionStatus::Committed { .. }) => {
                    Outcome::Acknowledged
                }
                (Outcome::Unknown, TransactionStatus::RolledBack { settled: true }) => Outcome::Refused,
                (Outcome::Unknown | Outcome::Acknowledged, _)
                | (Outcome::Refused, TransactionStatus::Committed { .. }) => {
                    return Err(contradiction(&increment, status));
                }
                (Outcome::Refused, _) => Outcome::Refused,
            };
            settled.push(increment);
        }
        Ok(settled)
    }

    /// Reads all counters and markers from one snapshot.
    ///
    /// # Panics
    /// If a counter holds no number.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn final_read(&self, client: &Client) -> Result<(BTreeMap<String, u64>, BTreeSet<String>), Error> {
        let rows = client.snapshot(None).scan(Interval::all(), false, 0).await?;
        let mut counters = BTreeMap::new();
        let mut markers = BTreeSet::new();
        for (key, value) in rows {
            let key = String::from_utf8_lossy(&key).into_owned();
            if COUNTERS.contains(&key.as_str()) {
                counters.insert(key, number(&value));
            } else if let Some(marker) = key.strip_prefix(MARKER_PREFIX) {
                markers.insert(marker.to_owned());
            }
        }
        Ok((counters, markers))
    }
}

fn contradiction(increment: &Increment, status: TransactionStatus) -> Error {
    let message = format!("{} ended as {:?}, and its status is {status:?}", increment.marker, increment.outcome);
    Error::definite(Reason::Internal, message)
}

struct Worker {
    gateways: Vec<Gateway>,
    rng: StdRng,
    report: Arc<IncrementReport>,
}

impl Worker {
    async fn run(mut self, stop: CancellationToken) -> Vec<SentIncrement> {
        let mut tried = Vec::new();
        while !stop.is_cancelled() {
            let gateway = self.gateway();
            // If the read fails, no commit was sent, so there is nothing to record.
            let Ok((mut one, request)) = self.begin(&gateway).await else { continue };
            one.increment.outcome = self.send(&request).await;
            match one.increment.outcome {
                Outcome::Acknowledged => drop(self.report.acknowledged.fetch_add(1, Ordering::SeqCst)),
                Outcome::Unknown => drop(self.report.unknown.fetch_add(1, Ordering::SeqCst)),
                Outcome::Refused => {}
            }
            tried.push(one);
        }
        tried
    }

    fn gateway(&mut self) -> Gateway {
        self.gateways[self.rng.random_range(0..self.gateways.len())].clone()
    }

    async fn begin(&mut self, gateway: &Gateway) -> Result<(SentIncrement, pb::TxnCommitRequest), Error> {
        // Use one or more groups, with the primary in any of them.
        let first = self.rng.random_range(0..COUNTERS.len());
        let counters: Vec<String> = (0..self.rng.random_range(1..=COUNTERS.len()))
            .map(|n| COUNTERS[(first + n) % COUNTERS.len()].to_owned())
            .collect();
        let got = gateway.client.batch_get(counters.iter().map(|key| key.clone().into()).collect(), None).await?;
        let id = TxnId(self.rng.random());
        let put = |key: String, value: String| pb::Mutation {
            key: key.into(),
            update: Some(pb::mutation::Update::Put(pb::PutUpdate { value: value.into(), ttl_ms: 0 })),
        };
        let current = got.versions.iter().map(|version| version.as_ref().map_or(0, |version| number(&version.value)));
        let mut mutations: Vec<pb::Mutation> =
            counters.iter().zip(current).map(|(key, current)| put(key.clone(), (current + 1).to_string())).collect();
        mutations.push(put(format!("{MARKER_PREFIX}{id}"), String::new()));
        let request = pb::TxnCommitRequest {
            txn_id: encode_txn_id(id),
            attempt: 0,
            start_ts: got.read_ts.raw(),
            mutations,
            read_keys: counters.iter().map(|key| key.clone().into()).collect(),
            read_ranges: Vec::new(),
            timeout_ms: u32::try_from(TIMEOUT.as_millis()).unwrap_or(u32::MAX),
            ..Default::default()
        };
        let primary = counters[0].clone();
        let increment = Increment { marker: id.to_string(), counters, outcome: Outcome::Unknown };
        Ok((SentIncrement { increment, id, primary, start_ts: got.read_ts }, request))
    }

    /// Sends a commit up to three times through random nodes, with increasing attempt numbers. Later responses must
    /// agree with earlier ones.
    async fn send(&mut self, request: &pb::TxnCommitRequest) -> Outcome {
        let mut outcome = Outcome::Unknown;
        let mut committed_at = None;
        let mut unknown = false;
        for attempt in 1..=3 {
            let request = pb::TxnCommitRequest { attempt, ..request.clone() };
            // Drop some responses on purpose, by timing out while the coordinator is still working.
            let timeout = match self.rng.random_bool(0.4) {
                true => Duration::from_millis(self.rng.random_range(0..30)),
                false => TIMEOUT,
            };
            let mut gateway = self.gateway();
            let call = async move { gateway.txn.commit(request).await };
            let Ok(response) = tokio::time::timeout(timeout, call).await else {
                unknown = true;
                continue;
            };
            let response = response.map_err(|status| status_to_error(&status));
            self.report.repeated.fetch_add(usize::from(attempt > 1), Ordering::SeqCst);
            match response {
                Ok(response) => {
                    let commit_ts = response.into_inner().commit_ts;
                    assert_ne!(outcome, Outcome::Refused, "a definitely refused transaction committed at {commit_ts}");
                    assert!(committed_at.is_none_or(|at| at == commit_ts), "{committed_at:?} and {commit_ts}");
                    outcome = Outcome::Acknowledged;
                    committed_at = Some(commit_ts);
                }
                Err(error) if error.is_unknown() => unknown = true,
                Err(error) if outcome == Outcome::Acknowledged => {
                    let is_refused =
                        matches!(error.reason, Reason::TxnConflict | Reason::TxnAborted | Reason::TxnReused);
                    assert!(!is_refused, "a resend of an acknowledged commit was refused: {error}");
                }
                // A coordinator settles earlier attempts before it reports a conflict or an abort.
                Err(error) if !unknown || matches!(error.reason, Reason::TxnConflict | Reason::TxnAborted) => {
                    return Outcome::Refused;
                }
                Err(_) => {}
            }
            // Resend half of the acknowledged commits.
            if outcome == Outcome::Acknowledged && self.rng.random_bool(0.5) {
                break;
            }
        }
        outcome
    }
}
