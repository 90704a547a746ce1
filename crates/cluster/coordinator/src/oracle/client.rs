use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use drover_guards::{self as guards, Guard};
use drover_types::{Error, Issued, NodeId, Reason};
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use rand::RngExt;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::oracle::Oracle;
use crate::oracle::core::OracleCore;
use crate::oracle::service::Spacing;

/// Maximum remote requests in flight per lane. More than one, so that a lost response does not stall the node.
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

    /// Calls [`Oracle::issue_spaced`] on another node. An error may carry a leader hint.
    fn issue(
        &self,
        node: NodeId,
        count: u32,
        spacing: Spacing,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Issued, Error>>;
}

struct Waiting {
    count: u32,
    deadline: Instant,
    reply: oneshot::Sender<Result<Issued, Error>>,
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
struct Prefetched(Mutex<Option<(Issued, u32)>>);

impl Prefetched {
    /// The number of timestamps to prefetch.
    const MORE: u32 = 1_000;

    fn more() -> u32 {
        if guards::on(Guard::TimestampsNotKept) { 0 } else { Self::MORE }
    }

    /// Stores `left` timestamps, starting at `first`.
    fn put(&self, first: Issued, left: u32) {
        *self.0.lock() = (left > 0).then_some((first, left));
    }

    fn take(&self, count: u32) -> Option<Issued> {
        let mut prefetched = self.0.lock();
        let (first, left) = (*prefetched)?;
        let rest = left.checked_sub(count).map(|left| (first.skip(count), left));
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
    multiples: Lane,
    consecutive: Lane,
}

/// The callers of one spacing. They share no request with the others, so that the step's rate limit delays only its own.
struct Lane {
    queue: mpsc::UnboundedSender<Waiting>,
    prefetched: Arc<Prefetched>,
}

impl OracleClient {
    /// Starts a client that uses `network` until a local oracle is attached. Requires a tokio runtime.
    pub fn spawn(network: Arc<dyn OracleNetwork>) -> Arc<Self> {
        let local = Arc::<Local>::default();
        let [multiples, consecutive] = [Spacing::Multiples, Spacing::Consecutive].map(|spacing| {
            let (queue, incoming) = mpsc::unbounded_channel();
            let prefetched = Arc::<Prefetched>::default();
            tokio::spawn(gather(incoming, spacing, Arc::clone(&network), Arc::clone(&local), Arc::clone(&prefetched)));
            Lane { queue, prefetched }
        });
        Arc::new(Self { local, multiples, consecutive })
    }

    /// Attaches this node's oracle.
    pub fn attach(&self, oracle: &Arc<Oracle>) {
        *self.local.write() = Arc::downgrade(oracle);
    }

    /// Detaches the local oracle when this node's replica of the default group goes away.
    pub fn detach(&self) {
        *self.local.write() = Weak::new();
    }

    /// Calls [`Oracle::issue_spaced`] wherever the oracle is, and retries until `deadline`.
    pub fn request(
        &self,
        count: u32,
        spacing: Spacing,
        deadline: Instant,
    ) -> impl Future<Output = Result<Issued, Error>> + use<> {
        let lane = if spacing == Spacing::Multiples { &self.multiples } else { &self.consecutive };
        let local = leading(&self.local);
        let queue = lane.queue.clone();
        let prefetched = Arc::clone(&lane.prefetched);
        async move {
            if !guards::on(Guard::TimestampsNotKept)
                && let Some(first) = prefetched.take(count)
            {
                return Ok(first);
            }
            if let Some(oracle) = local {
                match oracle.issue_spaced(count, spacing, None, attempt_deadline(deadline)).await {
                    Err(error) if error.reason == Reason::NotLeader => {}
                    Err(error) if error.reason == Reason::Timeout && Instant::now() < deadline => {}
                    response => return response,
                }
            }
            let (reply, response) = oneshot::channel();
            let gone = || Error::definite(Reason::ShuttingDown, "this node is stopping; nothing happened");
            queue.send(Waiting { count, deadline, reply }).map_err(|_| gone())?;
            let response = tokio::time::timeout_at(deadline.into(), response).await;
            response.map_err(|_| no_oracle("the deadline passed"))?.map_err(|_| gone())?
        }
    }
}

fn no_oracle(why: &str) -> Error {
    let message = format!("cannot get a timestamp from the leader of the default group: {why}; nothing happened");
    Error::definite(Reason::Unavailable, message)
}

async fn gather(
    mut incoming: mpsc::UnboundedReceiver<Waiting>,
    spacing: Spacing,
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
        let network = Arc::clone(&network);
        let local = Arc::clone(&local);
        let last_responder = Arc::clone(&last_responder);
        let prefetched = Arc::clone(&prefetched);
        tokio::spawn(async move {
            let deadline = callers.iter().map(|caller| caller.deadline).max().expect("there is a caller");
            let response =
                request_with_retry(&*network, &local, &last_responder, count + Prefetched::more(), spacing, deadline)
                    .await;
            drop(permit);
            if let Ok(issued) = &response {
                prefetched.put(issued.skip(count), Prefetched::more());
            }
            distribute(callers, &response);
        });
    }
}

/// Gives each caller its share of the timestamps, in call order. Those that asked for none share the first.
fn distribute(callers: Vec<Waiting>, response: &Result<Issued, Error>) {
    let mut offset = 0;
    for caller in callers {
        let share = response.clone().map(|issued| if caller.count == 0 { issued } else { issued.skip(offset) });
        offset += caller.count;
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
    spacing: Spacing,
    deadline: Instant,
) -> Result<Issued, Error> {
    let mut hint: Option<NodeId> = *last_responder.lock();
    let mut round = 0u32;
    let mut last = String::from("no candidate node is known");
    loop {
        if let Some(oracle) = leading(local) {
            match oracle.issue_spaced(count, spacing, None, attempt_deadline(deadline)).await {
                Ok(issued) => return Ok(issued),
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
            match network.issue(node, count, spacing, attempt_deadline(deadline)).await {
                Ok(issued) => {
                    *last_responder.lock() = Some(node);
                    return Ok(issued);
                }
                Err(error) => {
                    *last_responder.lock() = None;
                    last = format!("node {node}: {}", error.message);
                    if let Some(leader) = error.leader_hint.filter(|leader| *leader != node) {
                        hint = Some(leader);
                        round = 0;
                        back_off(deadline, 1, &last).await?;
                        continue;
                    }
                }
            }
        }
        round += 1;
        back_off(deadline, 10, &last).await?;
    }
}

/// Sleeps for about `ms` milliseconds, with jitter so that callers do not retry in lockstep. Fails with the `last`
/// error instead if the sleep would reach the deadline.
async fn back_off(deadline: Instant, ms: u64, last: &str) -> Result<(), Error> {
    let jitter = Duration::from_micros(rand::rng().random_range(ms * 500..=ms * 1_500));
    let wake = Instant::now() + jitter;
    if wake >= deadline {
        return Err(no_oracle(last));
    }
    tokio::time::sleep_until(wake.into()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use drover_types::{Step, Timestamp};

    use super::*;

    /// An oracle on another node that also serves other clients.
    struct RemoteOracle {
        last: AtomicU64,
        step: Step,
    }

    impl RemoteOracle {
        fn with_client(step: u64) -> (Arc<Self>, Arc<OracleClient>) {
            let oracle = Arc::new(Self { last: AtomicU64::new(0), step: Step::new(step).unwrap() });
            (Arc::clone(&oracle), OracleClient::spawn(oracle))
        }

        fn take(&self, count: u32) -> Timestamp {
            let last = self.last.fetch_add(u64::from(count) * self.step.get(), Ordering::SeqCst);
            Timestamp::from_raw(last + u64::from(count.min(1)) * self.step.get())
        }
    }

    impl OracleNetwork for RemoteOracle {
        fn candidates(&self) -> Vec<NodeId> {
            vec![NodeId(1)]
        }

        fn issue(&self, _: NodeId, count: u32, _: Spacing, _: Instant) -> BoxFuture<'_, Result<Issued, Error>> {
            Box::pin(std::future::ready(Ok(Issued::new(self.take(count), self.step))))
        }
    }

    async fn first(client: &OracleClient, count: u32) -> u64 {
        client.request(count, Spacing::Multiples, Instant::now() + Duration::from_secs(30)).await.unwrap().first.raw()
    }

    #[tokio::test]
    async fn a_timestamp_is_above_all_issued_before_its_request() {
        let (oracle, client) = RemoteOracle::with_client(1);
        for count in [1, 3, 1] {
            let elsewhere = oracle.take(1).raw();
            let here = first(&client, count).await;
            assert!(here > elsewhere, "{here} is not above {elsewhere}, which was issued before the request");
        }
    }

    /// Hazard H29.
    #[tokio::test]
    async fn callers_that_share_a_request_are_whole_steps_apart() {
        let (_, client) = RemoteOracle::with_client(16);
        let firsts = futures::future::join_all([1, 3, 0, 1, 0].map(|count| first(&client, count))).await;
        assert_eq!(firsts, [16, 32, 16, 80, 16]);
    }

    #[tokio::test]
    async fn a_request_for_no_timestamp_consumes_none() {
        let (_, client) = RemoteOracle::with_client(16);
        assert_eq!([first(&client, 1).await, first(&client, 0).await, first(&client, 0).await], [16; 3]);
    }
}
