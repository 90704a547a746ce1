//! The client loop, and the keys that clients currently use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use drover_checkers::history::{ClientInfo, Recorder, Type};
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::cluster::RANGES;
use crate::workload::{CLEARED, Clients, Generator, Kind, perform, set_prefix};

/// One client of a workload.
pub(super) struct Worker {
    pub kind: Kind,
    pub process: u64,
    pub node: Option<u64>,
    pub generator: Generator,
    pub clients: Clients,
    pub recorder: Arc<Recorder>,
    /// The next unused process number.
    pub processes: Arc<AtomicU64>,
    pub keys: Arc<AtomicU64>,
    /// Held for reading during each operation.
    pub traffic: Arc<RwLock<()>>,
    /// Mean time from one operation to the next.
    pub pause: Duration,
}

impl Worker {
    /// Runs operations until `halt`.
    pub async fn run(mut self, halt: CancellationToken) {
        let mut next = Instant::now();
        let in_keyspace = self.clients.is_in_keyspace();
        loop {
            // Exponential delays keep clients from synchronizing.
            next += self.pause.mul_f64(-(1.0 - self.generator.pause()).ln());
            next = next.max(Instant::now().checked_sub(self.pause * 4).unwrap_or(next));
            let wait = next.saturating_duration_since(Instant::now());
            if halt.run_until_cancelled(tokio::time::sleep(wait)).await.is_none() {
                return;
            }
            let _running = self.traffic.read().await;
            let request = self.generator.next(self.keys.load(Ordering::Relaxed));
            self.keys.fetch_max(self.generator.keys(), Ordering::Relaxed);
            let who = ClientInfo { process: self.process, workload: self.kind.name(), node: self.node, in_keyspace };
            self.recorder.invoke(&who, request.f, request.value.clone());
            let ended = perform(self.kind, &self.clients, &request).await;
            self.clients.turn = self.clients.turn.wrapping_mul(5).wrapping_add(3);
            self.generator.saw(&ended.value);
            let kind = ended.kind;
            self.recorder.end(&who, request.f, ended);
            if kind == Type::Info {
                self.process = self.processes.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Returns keys in current use, as split points.
pub(super) fn hot_keys(keys: &[(Kind, Arc<AtomicU64>)]) -> Vec<String> {
    let of = |kind: &Kind, n: u64| -> Vec<String> {
        let all = |name: &str| RANGES.iter().map(|range| format!("{range}/{name}/{n:06}")).collect();
        match kind {
            Kind::Append => all("append"),
            Kind::Wr => all("wr"),
            Kind::Register => all("reg"),
            Kind::Delete => all("del"),
            Kind::Stale => all("stale"),
            Kind::Expiry => all("expiry"),
            Kind::Settle => all("settle"),
            Kind::Once => all("once"),
            Kind::Tally => all("tally"),
            Kind::Lease => all("lease"),
            Kind::Queue => all("queue"),
            Kind::Stream => all("stream"),
            Kind::Large => all("large"),
            // `Nemesis::sampled` has their keys.
            Kind::Index | Kind::Fifo | Kind::Swap | Kind::Create | Kind::Overwrite => Vec::new(),
            // Its routes have one key each.
            Kind::Sparse => Vec::new(),
            Kind::Clear => ["d", "k", "r"].map(|letter| format!("{CLEARED}{letter}")).to_vec(),
            Kind::Counter => all("count"),
            Kind::Monotonic => all("mono"),
            Kind::LongFork => all("fork"),
            Kind::Predicate => all("pred"),
            Kind::Bank => ["1", "3", "5", "7"].map(|n| format!("bank/{n}")).to_vec(),
            Kind::Set => ["c", "f", "m", "p", "u"].map(|letter| format!("{}{letter}", set_prefix(n))).to_vec(),
        }
    };
    keys.iter().flat_map(|(kind, n)| of(kind, n.load(Ordering::Relaxed))).collect()
}
