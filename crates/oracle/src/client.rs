use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use drover_keys::NodeId;
use drover_kv::{Error, Reason};
use drover_raftgroup::TimestampSource;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use rand::Rng;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::Oracle;
use crate::core::OracleCore;

/// Maximum remote requests in flight per node. More than one, so that a lost response does not stall the node.
const REQUESTS_IN_FLIGHT: usize = 4;

/// Timeout for one attempt. It applies to the local oracle too, which may be deposed without knowing it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

fn attempt_deadline(deadline: Instant) -> Instant {
    deadline.min(Instant::now() + ATTEMPT_TIMEOUT)
}

/// Reaches the oracle on other nodes.
pub trait OracleNetwork: Send + Sync + 'static {
    /// Returns the other nodes that may host the oracle, most likely first.
    fn candidates(&self) -> Vec<NodeId>;

    /// Requests timestamps from one node. An error may carry a leader hint.
    fn ask(&self, node: NodeId, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>>;
}

struct Waiting {
    count: u32,
    deadline: Instant,
    reply: oneshot::Sender<Result<Timestamp, Error>>,
}

/// The oracle on this node, if the node has a replica of the default group. The reference is weak to avoid a cycle: the
/// oracle's group gets its own timestamps from this client.
type Local = RwLock<Weak<Oracle>>;

fn leading(local: &Local) -> Option<Arc<Oracle>> {
    local.read().upgrade().filter(|oracle| oracle.is_leader())
}

/// Timestamps prefetched for later callers. They would be older than reads and commits that have completed since, so
/// this is always empty unless a test disables the guard.
#[derive(Default)]
struct Prefetched(Mutex<Option<(Timestamp, u32)>>);

impl Prefetched {
    /// The number of timestamps to prefetch.
    const MORE: u32 = 1_000;

    fn more() -> u32 {
        if guards::on(Guard::TimestampsNotKept) { 0 } else { Self::MORE }
    }

    /// Stores `left` timestamps, starting at `first`.
    fn put(&self, first: Option<Timestamp>, left: u32) {
        *self.0.lock() = first.filter(|_| left > 0).map(|first| (first, left));
    }

    fn take(&self, count: u32) -> Option<Timestamp> {
        let mut prefetched = self.0.lock();
        let (first, left) = (*prefetched)?;
        let rest = first.checked_add(u64::from(count)).zip(left.checked_sub(count));
        *prefetched = rest;
        rest.map(|_| first)
    }
}

/// The node's timestamp source. It calls the local oracle if this node leads the default group, and otherwise batches
/// callers into network requests.
///
/// A caller never joins a request that has already been sent, so its timestamps are always issued after its call.
pub struct OracleClient {
    local: Arc<Local>,
    queue: mpsc::UnboundedSender<Waiting>,
    prefetched: Arc<Prefetched>,
}

impl OracleClient {
    /// Starts a client that uses `network` until a local oracle is attached. Requires a tokio runtime.
    pub fn start(network: Arc<dyn OracleNetwork>) -> Arc<Self> {
        let (queue, incoming) = mpsc::unbounded_channel();
        let (local, prefetched) = (Arc::<Local>::default(), Arc::<Prefetched>::default());
        tokio::spawn(gather(incoming, network, Arc::clone(&local), Arc::clone(&prefetched)));
        Arc::new(Self { local, queue, prefetched })
    }

    /// Attaches this node's oracle.
    pub fn attach(&self, oracle: &Arc<Oracle>) {
        *self.local.write() = Arc::downgrade(oracle);
    }

    /// Detaches the local oracle when this node's replica of the default group goes away.
    pub fn detach(&self) {
        *self.local.write() = Weak::new();
    }
}

impl TimestampSource for OracleClient {
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        let local = leading(&self.local);
        let (queue, prefetched) = (self.queue.clone(), Arc::clone(&self.prefetched));
        async move {
            if !guards::on(Guard::TimestampsNotKept)
                && let Some(first) = prefetched.take(count)
            {
                return Ok(first);
            }
            if let Some(oracle) = local {
                match oracle.timestamps(count, attempt_deadline(deadline)).await {
                    Err(error) if error.reason == Reason::NotLeader => {}
                    Err(error) if error.reason == Reason::Timeout && Instant::now() < deadline => {}
                    response => return response,
                }
            }
            let (reply, response) = oneshot::channel();
            let gone = || Error::definite(Reason::ShuttingDown, "this node is stopping; nothing happened");
            queue.send(Waiting { count, deadline, reply }).map_err(|_| gone())?;
            match tokio::time::timeout_at(deadline.into(), response).await {
                Ok(Ok(response)) => response,
                Ok(Err(_)) => Err(gone()),
                Err(_) => Err(no_oracle("the deadline passed")),
            }
        }
        .boxed()
    }
}

fn no_oracle(why: &str) -> Error {
    let message = format!("cannot get a timestamp from the leader of the default group: {why}; nothing happened");
    Error::definite(Reason::Unavailable, message)
}

async fn gather(
    mut incoming: mpsc::UnboundedReceiver<Waiting>,
    network: Arc<dyn OracleNetwork>,
    local: Arc<Local>,
    prefetched: Arc<Prefetched>,
) {
    let in_flight = Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT));
    // The last node that responded: a hint for nodes that do not know the default group's leader.
    let last_responder = Arc::new(Mutex::new(None));
    while let Some(first) = incoming.recv().await {
        let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
        let mut count = first.count;
        let mut callers = vec![first];
        while count < OracleCore::MAX_COUNT / 2 {
            let Ok(next) = incoming.try_recv() else { break };
            count += next.count;
            callers.push(next);
        }
        let (network, local, last_responder) = (Arc::clone(&network), Arc::clone(&local), Arc::clone(&last_responder));
        let prefetched = Arc::clone(&prefetched);
        tokio::spawn(async move {
            let deadline = callers.iter().map(|caller| caller.deadline).max().expect("there is a caller");
            let response =
                request_with_retry(&*network, &local, &last_responder, count + Prefetched::more(), deadline).await;
            drop(permit);
            if let Ok(first) = &response {
                prefetched.put(first.checked_add(u64::from(count)), Prefetched::more());
            }
            distribute(callers, &response);
        });
    }
}

/// Gives each caller its share of consecutive timestamps, in call order.
fn distribute(callers: Vec<Waiting>, response: &Result<Timestamp, Error>) {
    let mut offset = 0;
    for caller in callers {
        let share = response
            .clone()
            .map(|first| first.checked_add(offset).expect("the oracle issued all of them, so they exist"));
        offset += u64::from(caller.count);
        // If the caller has gone, its timestamps are discarded and never reused.
        let _ = caller.reply.send(share);
    }
}

/// Tries the nodes that may host the oracle until one responds or the deadline passes.
async fn request_with_retry(
    network: &dyn OracleNetwork,
    local: &Local,
    last_responder: &Mutex<Option<NodeId>>,
    count: u32,
    deadline: Instant,
) -> Result<Timestamp, Error> {
    let mut hint: Option<NodeId> = *last_responder.lock();
    let mut round = 0u32;
    let mut last = String::from("no candidate node is known");
    loop {
        if let Some(oracle) = leading(local) {
            match oracle.timestamps(count, attempt_deadline(deadline)).await {
                Ok(first) => return Ok(first),
                Err(error) => last = error.message,
            }
        }
        let mut nodes = network.candidates();
        if let Some(hint) = hint.take() {
            nodes.retain(|node| *node != hint);
            nodes.insert(0, hint);
        }
        // Try the most likely node first, then the others in turn.
        let node = nodes.get(round as usize % nodes.len().max(1)).copied();
        if let Some(node) = node {
            match network.ask(node, count, attempt_deadline(deadline)).await {
                Ok(first) => {
                    *last_responder.lock() = Some(node);
                    return Ok(first);
                }
                Err(error) => {
                    *last_responder.lock() = None;
                    last = format!("node {node}: {}", error.message);
                    if let Some(leader) = error.leader_hint.filter(|leader| *leader != node) {
                        hint = Some(leader);
                        round = 0;
                        back_off(deadline, 1).await.map_err(|_| no_oracle(&last))?;
                        continue;
                    }
                }
            }
        }
        round += 1;
        if Instant::now() >= deadline {
            return Err(no_oracle(&last));
        }
        back_off(deadline, 10).await.map_err(|_| no_oracle(&last))?;
    }
}

/// Sleeps for about `ms` milliseconds, with jitter so that callers do not retry in lockstep.
async fn back_off(deadline: Instant, ms: u64) -> Result<(), Error> {
    let jitter = Duration::from_micros(rand::rng().random_range(ms * 500..=ms * 1_500));
    let wake = Instant::now() + jitter;
    if wake >= deadline {
        return Err(no_oracle("the deadline passed"));
    }
    tokio::time::sleep_until(wake.into()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// An oracle on another node that also serves other clients.
    struct RemoteOracle(AtomicU64);

    impl RemoteOracle {
        fn issue(&self, count: u32) -> Timestamp {
            Timestamp::from_raw(self.0.fetch_add(u64::from(count), Ordering::SeqCst))
        }
    }

    impl OracleNetwork for RemoteOracle {
        fn candidates(&self) -> Vec<NodeId> {
            vec![NodeId(1)]
        }

        fn ask(&self, _: NodeId, count: u32, _: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
            std::future::ready(Ok(self.issue(count))).boxed()
        }
    }

    #[tokio::test]
    async fn a_timestamp_is_above_all_issued_before_its_request() {
        let oracle = Arc::new(RemoteOracle(AtomicU64::new(1)));
        let client = OracleClient::start(Arc::clone(&oracle) as Arc<dyn OracleNetwork>);
        for count in [1, 3, 1] {
            let elsewhere = oracle.issue(1);
            let here = client.timestamps(count, Instant::now() + Duration::from_secs(30)).await.unwrap();
            assert!(here > elsewhere, "{here} is not above {elsewhere}, which was issued before the request");
        }
    }
}
