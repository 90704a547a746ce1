//! One TCP proxy in front of each node. A proxy identifies the calling node and applies the faults between the two.
//! Traffic from clients always passes.
//!
//! A cut link drops no bytes: connections stay open and silent, and the held bytes arrive when the link heals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Duration;

use rand::RngExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::caller::{Caller, identify_caller};
use super::faults::{Cut, Faults, Noise, NoiseKind};

/// How often a blocked connection checks whether its link has healed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of chunks queued in each direction of a connection.
const MAX_QUEUED_CHUNKS: usize = 1024;
/// The delay that simulates the retransmission of a lost packet.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
struct Shared {
    faults: RwLock<Faults>,
    pids: Mutex<BTreeMap<u64, u32>>,
    hits: Mutex<Hits>,
    /// The nodes to which no other node can connect.
    firewalled: watch::Sender<BTreeSet<u64>>,
}

/// The faults that have affected traffic since the last [`Proxies::apply`].
#[derive(Debug, Default)]
struct Hits {
    cut: Cut,
    noise: Vec<Noise>,
}

impl Shared {
    fn hits(&self) -> MutexGuard<'_, Hits> {
        self.hits.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// The proxies of a cluster. Dropping them closes their ports and connections.
#[derive(Debug, Default)]
pub struct Proxies {
    shared: Arc<Shared>,
    stop: CancellationToken,
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Proxies {
    /// Starts forwarding connections from `advertised` to `node`, which listens on `target`. Needs a tokio runtime.
    ///
    /// # Errors
    /// If `advertised` cannot be bound.
    pub fn serve(&self, node: u64, advertised: &str, target: String) -> std::io::Result<()> {
        let listener = std::net::TcpListener::bind(advertised)?;
        listener.set_nonblocking(true)?;
        let accepting = accept(node, TcpListener::from_std(listener)?, target, Arc::clone(&self.shared));
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(accepting));
        Ok(())
    }

    /// Cuts these links, in addition to the faults already in place.
    pub fn cut(&self, links: Cut) {
        let mut faults = self.shared.faults.write().unwrap_or_else(std::sync::PoisonError::into_inner);
        faults.cut(&format!("{links:?}"), links);
    }

    /// Silences the connections that other nodes open to `node`, new and established. Its own connections still work.
    pub fn firewall(&self, node: u64) {
        self.shared.firewalled.send_modify(|nodes| _ = nodes.insert(node));
    }

    /// Delays the links of these nodes by `ms` in each direction. Replaces the previous call and keeps other faults.
    pub fn lag(&self, nodes: impl IntoIterator<Item = u64>, ms: u32) {
        let noise = nodes.into_iter().map(|node| Noise { node, kind: NoiseKind::Lag { ms }, permille: 1000 });
        self.shared.faults.write().unwrap_or_else(std::sync::PoisonError::into_inner).disturb("lag", noise.collect());
    }

    /// Records the process that a node runs as, so that its connections are recognized.
    pub fn runs_as(&self, node: u64, pid: Option<u32>) {
        let mut pids = self.shared.pids.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        match pid {
            Some(pid) => drop(pids.insert(node, pid)),
            None => drop(pids.remove(&node)),
        }
    }

    /// Replaces the faults in place.
    pub fn apply(&self, faults: &Faults) {
        let mut applied = self.shared.faults.write().unwrap_or_else(std::sync::PoisonError::into_inner);
        applied.clone_from(faults);
        self.shared.firewalled.send_modify(BTreeSet::clear);
        *self.shared.hits() = Hits::default();
    }

    /// Whether any of these faults has affected traffic since the last [`Proxies::apply`]. Faults never affect an
    /// unidentified sender.
    pub fn has_met_packets(&self, own: &Faults) -> bool {
        let hits = self.shared.hits();
        hits.cut.iter().any(|(from, to)| own.is_cut(*from, *to))
            || hits.noise.iter().any(|noise| own.noise_at(noise.node).contains(noise))
    }
}

async fn accept(node: u64, listener: TcpListener, target: String, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok((stream, peer)) = listener.accept().await else { continue };
        let target = target.clone();
        let shared = Arc::clone(&shared);
        connections.spawn(async move {
            let Ok(to) = stream.local_addr() else { return };
            let nodes = shared.pids.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clone();
            let from = match identify_caller(peer, to, nodes).expect("the tests need the kernel's sock_diag interface")
            {
                Caller::Node(node) => Some(node),
                Caller::Client => None,
                Caller::Gone => return,
            };
            // A new connection must not reach the node over a cut link.
            hold(&shared, from, Some(node)).await;
            // If the node is down, dropping the stream closes the caller's connection.
            let Ok(inner) = TcpStream::connect(&target).await else { return };
            let _ = (stream.set_nodelay(true), inner.set_nodelay(true));
            let (outer_read, outer_write) = stream.into_split();
            let (inner_read, inner_write) = inner.into_split();
            let inward = std::pin::pin!(pump(outer_read, inner_write, from, Some(node), &shared));
            let outward = std::pin::pin!(pump(inner_read, outer_write, Some(node), from, &shared));
            let mut firewalled = shared.firewalled.subscribe();
            let is_blocked = |nodes: &BTreeSet<u64>| from.is_some() && nodes.contains(&node);
            tokio::select! {
                _ = firewalled.wait_for(is_blocked) => {}
                () = inward => return,
                () = outward => return,
            }
            // The sockets stay open and silent while the firewall lasts.
            let _ = firewalled.wait_for(|nodes| !is_blocked(nodes)).await;
        });
    }
}

/// Waits while the link is cut.
async fn hold(shared: &Shared, from: Option<u64>, to: Option<u64>) {
    let (Some(from), Some(to)) = (from, to) else { return };
    let is_cut = || shared.faults.read().unwrap_or_else(std::sync::PoisonError::into_inner).is_cut(from, to);
    while is_cut() {
        shared.hits().cut.insert((from, to));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Forwards bytes until one side closes or the connection is reset. A delayed chunk blocks later ones, but delays do
/// not accumulate.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    source: Option<u64>,
    sink: Option<u64>,
    shared: &Shared,
) {
    let (queue, mut arriving) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_QUEUED_CHUNKS);
    let receive = async move {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(read) = from.read(&mut buffer).await
            && read > 0
        {
            let delay = match noise(shared, source, sink) {
                None => Duration::ZERO,
                Some(NoiseKind::Loss) => RETRANSMIT_DELAY,
                Some(NoiseKind::Reset) => return,
                Some(NoiseKind::Delay { max_ms }) => Duration::from_millis(rand::rng().random_range(0..=max_ms).into()),
                Some(NoiseKind::Lag { ms }) => Duration::from_millis(ms.into()),
            };
            if queue.send((Instant::now() + delay, buffer[..read].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let deliver = async move {
        while let Some((due, bytes)) = arriving.recv().await {
            // A timer rounds up to the next millisecond, which would slow down healthy links.
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            hold(shared, source, sink).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    // Deliver the queued bytes even after the sender has closed.
    tokio::select! {
        () = deliver => {}
        () = async { receive.await; std::future::pending().await } => {}
    }
}

fn noise(shared: &Shared, source: Option<u64>, sink: Option<u64>) -> Option<NoiseKind> {
    let (Some(source), Some(node)) = (source, sink) else { return None };
    let faults = shared.faults.read().unwrap_or_else(std::sync::PoisonError::into_inner);
    let lags = |noise: &Noise| matches!(noise.kind, NoiseKind::Lag { .. });
    let sent = faults.noise_at(source).into_iter().filter(lags);
    let all: Vec<Noise> = sent.chain(faults.noise_at(node)).collect();
    let noise = all.into_iter().find(|noise| rand::rng().random_range(0..1000) < noise.permille)?;
    let mut hits = shared.hits();
    if !hits.noise.contains(&noise) {
        hits.noise.push(noise);
    }
    Some(noise.kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::halves;

    #[tokio::test]
    async fn a_fault_counts_only_after_it_affects_node_traffic() {
        let proxies = Proxies::default();
        let mut faults = Faults::default();
        faults.cut("cut", halves(&[1], &[2]));
        faults.disturb("loss", vec![Noise { node: 3, kind: NoiseKind::Loss, permille: 1000 }]);
        proxies.apply(&faults);
        let hits = || ["cut", "loss"].map(|owner| proxies.has_met_packets(&faults.only(owner)));
        let send = async |from, to| {
            let _ = tokio::time::timeout(Duration::ZERO, hold(&proxies.shared, from, Some(to))).await;
            noise(&proxies.shared, from, Some(to));
            hits()
        };
        let table = [
            (None, 2, [false, false]),
            (None, 3, [false, false]),
            (Some(3), 2, [false, false]),
            (Some(1), 2, [true, false]),
            (Some(1), 3, [true, true]),
        ];
        for (from, to, expect) in table {
            assert_eq!(send(from, to).await, expect, "{from:?} to {to}");
        }
        proxies.apply(&faults);
        assert_eq!(hits(), [false, false]);
    }

    #[tokio::test]
    async fn a_cut_link_holds_bytes_until_it_heals() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let links = Proxies::default();
        let port = crate::cluster::Port::take().unwrap();
        let outer = port.address();
        links.serve(1, &outer, server.local_addr().unwrap().to_string()).unwrap();
        links.runs_as(2, Some(std::process::id()));
        let mut caller = TcpStream::connect(&outer).await.unwrap();
        let mut called = server.accept().await.unwrap().0;
        let mut got = [0; 3];
        caller.write_all(b"one").await.unwrap();
        called.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"one");

        links.cut(halves(&[2], &[1]));
        caller.write_all(b"two").await.unwrap();
        let quiet = std::time::Duration::from_millis(100);
        assert!(tokio::time::timeout(quiet, called.read_exact(&mut got)).await.is_err(), "the link is cut");
        let later = TcpStream::connect(&outer).await.unwrap();
        assert!(tokio::time::timeout(quiet, server.accept()).await.is_err(), "the link is cut");
        links.apply(&Faults::default());
        called.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"two");
        server.accept().await.unwrap();
        drop(later);
    }
}
