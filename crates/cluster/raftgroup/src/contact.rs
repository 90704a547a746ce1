//! Sends a leader's heartbeats, and stops them when the leader cannot serve.
//!
//! Every heartbeat makes its receiver refuse other candidates for a lease. A leader that reaches only a minority could
//! thus keep a connected majority from electing a successor. After two leases without timely responses from a quorum,
//! the leader *probes* instead: it sends pre-vote requests, which change nothing on the receiver. Heartbeats resume as
//! soon as a quorum responds. openraft's `quorum_loss_probe_interval` is not used, because it stays silent for a whole
//! election after one slow sync on the followers.
//!
//! openraft uses its heartbeat interval as the response timeout too. It is therefore given the timeout, and this module
//! triggers heartbeats at the shorter, configured interval. Each response still counts only for its own request.
//!
//! Entries and heartbeats stand in for each other. An acknowledged entry renews the lease, so a heartbeat is due only
//! an interval after the last one was sent. In turn, a commit gets no message of its own. Clients read only from
//! leaders, so followers can wait for the next entry or heartbeat, which both carry the commit index.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use drover_raftlog::GroupLogReader;
use drover_rafttypes::{LogId, TypeConfig};
use drover_types::{GroupId, NodeId};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::GroupOptions;
use crate::fair::Sharing;
use crate::group::{Group, GroupRaft};

/// How often waiting work checks whether the replica has withdrawn or returned.
pub(crate) const WITHDRAWAL_POLL: Duration = Duration::from_millis(250);
/// How many leaders of a node send heartbeats at the configured interval. With hundreds of groups awake, heartbeats
/// would cost as much as the requests.
pub(crate) const FREQUENT_LEADERS: usize = 8;
/// A paused replication stream cannot see that openraft has closed it, so the pause must end by itself.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A replica that has not responded for this long is away, and its next response is its return.
const AWAY_AFTER: Duration = Duration::from_secs(2);
const RETURN_POLL: Duration = Duration::from_millis(100);

/// The state that a replica shares with its network links. It works even while the Raft task is blocked on the disk.
#[derive(Default)]
pub(crate) struct Contact {
    /// When each replica last responded in time to a heartbeat, an entry, a probe or a notice.
    responses: Mutex<BTreeMap<u64, Instant>>,
    probing: AtomicBool,
    withdrawn: AtomicBool,
    metrics: OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>,
    sharing: OnceLock<Arc<Sharing>>,
    /// Set if commits wait for the next message.
    log: OnceLock<GroupLogReader>,
    announce: Notify,
    /// The round trip to the nearest quorum. Zero for a sole voter, or without a quorum.
    pub round_trip: Mutex<Duration>,
    /// The followers in that quorum.
    pub nearest: Mutex<Vec<NodeId>>,
}

impl Contact {
    pub fn attach(&self, raft: &GroupRaft, sharing: &Arc<Sharing>) {
        self.metrics.get_or_init(|| raft.metrics());
        self.sharing.get_or_init(|| Arc::clone(sharing));
    }

    pub fn defer_commits(&self, log: GroupLogReader) {
        self.log.get_or_init(|| log);
    }

    /// Pauses a replication stream that has sent the entry `sent` until there is another. openraft would otherwise
    /// announce the commit.
    pub async fn pause_after(&self, sent: u64) {
        let Some(log) = self.log.get() else { return };
        tokio::select! {
            biased;
            () = log.wait_for_entry_after(sent) => {}
            () = self.announce.notified() => {}
            () = tokio::time::sleep(MAX_PAUSE) => {}
        }
    }

    /// Tells the followers of the commits so far. A move reads from them after each of its steps.
    pub fn announce_commit(&self) {
        self.announce.notify_waiters();
    }

    pub fn record_round_trip(&self, to: NodeId, sent: Instant) {
        if let Some(sharing) = self.sharing.get() {
            sharing.round_trips.lock().record(to, sent, Instant::now());
        }
    }

    pub fn record_response(&self, from: u64) {
        self.responses.lock().insert(from, Instant::now());
    }

    /// Sleeps for `delay`. If `target` is away, wakes up as soon as it responds, and then returns true.
    pub async fn sleep_unless_returning(&self, target: u64, delay: Duration) -> bool {
        let last_response = || self.responses.lock().get(&target).copied();
        let before = last_response();
        if before.is_some_and(|at| at.elapsed() < AWAY_AFTER) {
            tokio::time::sleep(delay).await;
            return false;
        }
        let returned = async {
            while last_response() == before {
                tokio::time::sleep(RETURN_POLL).await;
            }
        };
        tokio::time::timeout(delay, returned).await.is_ok()
    }

    pub fn is_probing(&self) -> bool {
        self.probing.load(Ordering::Relaxed)
    }

    pub fn stop_probing(&self) {
        self.probing.store(false, Ordering::Relaxed);
    }

    pub fn is_withdrawn(&self) -> bool {
        self.withdrawn.load(Ordering::Relaxed)
    }

    /// Waits for `work`, but returns `None` once `deadline` passes or the replica withdraws. Polling costs a short wait
    /// nothing, unlike a notification.
    pub async fn wait<T>(&self, deadline: Instant, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            let until = deadline.min(Instant::now() + WITHDRAWAL_POLL);
            match tokio::time::timeout_at(until.into(), &mut work).await {
                Err(_) if until < deadline && !self.is_withdrawn() => {}
                done => return done.ok(),
            }
        }
    }

    /// Whether `target` has acknowledged the entry `log_id` to this leader.
    pub fn has_acknowledged(&self, target: u64, log_id: LogId) -> bool {
        let matched = || *self.metrics.get()?.borrow_watched().replication.as_ref()?.get(&target)?;
        matched().is_some_and(|matched| matched.index >= log_id.index)
    }
}

/// The configured interval, and that of the leaders beyond [`FREQUENT_LEADERS`]. The longer one keeps at least half of
/// the margin before an election timeout. Every write needs the default group, so that group keeps all of it.
fn heartbeat_intervals(group: GroupId, options: &GroupOptions) -> [Duration; 2] {
    let short = options.heartbeat_ms;
    let long = if group == GroupId::DEFAULT { short } else { short.midpoint(options.election_min_ms).min(2 * short) };
    [short, long].map(Duration::from_millis)
}

impl Group {
    /// Triggers heartbeats whenever this replica leads and is awake, until it stops or is dropped.
    pub(crate) fn start_heartbeats(self: &Arc<Self>) {
        let group = Arc::downgrade(self);
        let metrics = self.raft.server_metrics();
        let sharing = Arc::clone(&self.sharing);
        let [short, long] = heartbeat_intervals(self.id, &self.options);
        let mut led = self.led.subscribe();
        let leadership = Arc::clone(&self.leadership);
        tokio::spawn(self.closed.clone().run_until_cancelled_owned(async move {
            let mut leading = None;
            let mut silent_for = Duration::ZERO;
            while led.wait_for(Option::is_some).await.is_ok() {
                let permit = sharing.frequent_heartbeats.try_acquire();
                let interval = if permit.is_ok() { short } else { long };
                tokio::time::sleep(interval.saturating_sub(std::mem::take(&mut silent_for))).await;
                drop(permit);
                if let Some(leadership) = leadership.load_full() {
                    leadership.awake().await;
                }
                let Some(group) = group.upgrade() else { return };
                let (state, vote) = {
                    let seen = metrics.borrow_watched();
                    (seen.state, seen.vote)
                };
                if state != ServerState::Leader {
                    continue;
                }
                leading.take_if(|(led, _)| *led != vote);
                let (_, elected) = *leading.get_or_insert((vote, Instant::now()));
                // The margin keeps the previous heartbeat from counting.
                let followers = group.recent_acknowledgements(interval / 8 * 7);
                group.check_quorum(elected);
                let is_measured = group.measure_round_trip(followers.keys().copied());
                let oldest = followers.into_values().try_fold(None, |oldest, age| Some(oldest.max(Some(age?))));
                match oldest.flatten().filter(|_| is_measured) {
                    Some(age) => silent_for = age,
                    None if group.raft.trigger().heartbeat().await.is_err() => return,
                    None => {}
                }
            }
        }));
    }

    /// Returns how long ago each follower was sent the last message that it has acknowledged, if that is under `limit`.
    /// Such an acknowledgement counts as a timely response.
    fn recent_acknowledgements(&self, limit: Duration) -> BTreeMap<NodeId, Option<Duration>> {
        let sent = self.raft.metrics().borrow_watched().heartbeat.clone().unwrap_or_default();
        let mut responses = self.contact.responses.lock();
        let now = Instant::now();
        let followers = sent.into_iter().filter(|(node, _)| *node != self.node.0).map(|(node, sent)| {
            let age = sent.map(|sent| sent.into_inner().elapsed()).filter(|age| *age < limit);
            if let Some(sent) = age.and_then(|age| now.checked_sub(age)) {
                responses.entry(node).and_modify(|at| *at = sent.max(*at)).or_insert(sent);
            }
            (NodeId(node), age)
        });
        followers.collect()
    }

    /// Updates the round trip to a quorum. Returns false if the node needs a heartbeat to measure it again.
    fn measure_round_trip(&self, mut followers: impl Iterator<Item = NodeId> + Clone) -> bool {
        let is_quorum = |others: &[NodeId]| self.is_quorum(|node| node == self.node || others.contains(&node));
        let round_trips = self.sharing.round_trips.lock();
        let now = Instant::now();
        let (round_trip, nearest) = round_trips.to_quorum(followers.clone(), now, is_quorum);
        *self.contact.round_trip.lock() = round_trip;
        *self.contact.nearest.lock() = nearest;
        followers.all(|node| round_trips.is_fresh(node, now))
    }

    /// Passes `each` the followers' wall clocks that have arrived with heartbeats and proofs of leadership since the last
    /// call, in Unix milliseconds.
    pub fn take_follower_clocks(&self, each: impl FnMut(NodeId, u64)) {
        if let Some(counts) = &self.vote_counts {
            counts.acknowledgements.take_clocks(each);
        }
    }

    /// The time within which a quorum has responded to this replica.
    pub(crate) fn quorum_silence(&self) -> Option<Duration> {
        let mut responses = self.contact.responses.lock().clone();
        let now = Instant::now();
        responses.insert(self.node.0, now);
        let has_quorum = |since: &Instant| self.is_quorum(|node| responses.get(&node.0).is_some_and(|at| at >= since));
        responses.values().copied().filter(has_quorum).max().map(|since| now - since)
    }

    /// Switches between heartbeats and probes.
    fn check_quorum(&self, elected: Instant) {
        let timeout = Duration::from_millis(self.options.election_max_ms) * 2;
        let responded = |node: NodeId| self.contact.responses.lock().get(&node.0).copied();
        let in_contact = |node| node == self.node || responded(node).is_some_and(|at| at.elapsed() < timeout);
        let probing = elected.elapsed() >= timeout && !self.is_quorum(in_contact);
        if self.contact.probing.swap(probing, Ordering::Relaxed) != probing {
            match probing {
                true => tracing::info!(group = %self.id, "no quorum responds; this leader allows an election"),
                false => tracing::info!(group = %self.id, "a quorum responds again"),
            }
        }
    }

    /// Whether the nodes that satisfy `includes` are a majority of the voters; during a membership change, of both the
    /// old and the new voters.
    pub fn is_quorum(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let configs = membership.membership().get_joint_config();
        !configs.is_empty()
            && configs.iter().all(|voters| voters.iter().filter(|id| includes(NodeId(**id))).count() > voters.len() / 2)
    }

    /// Withdraws the replica from its group while its disk is stalled, so that the other voters elect a leader among
    /// themselves. A sole voter has no successor and carries on.
    ///
    /// The [`crate::Leadership`] is hidden rather than ended: if the disk recovers before an election, the same term
    /// continues and needs its pending writes.
    pub fn set_disk_stalled(&self, stalled: bool) {
        let withdrawn = stalled && !self.is_sole_voter();
        if self.contact.withdrawn.swap(withdrawn, Ordering::Relaxed) != withdrawn {
            self.update_candidacy();
        }
    }

    /// Whether the replica has withdrawn because its disk is stalled. It then serves no requests and sends no
    /// heartbeats or entries, and the caller should deliver no messages to it.
    pub fn is_withdrawn(&self) -> bool {
        self.contact.is_withdrawn()
    }

    /// Records that a message from the group's leader arrived.
    pub fn heard_from_leader(&self) {
        *self.last_leader_message.lock() = Some(Instant::now());
    }

    /// Returns the time since this replica's last contact with a quorum (as leader) or with the leader (as follower),
    /// or `None` if it has had none since startup. A stored vote does not count: the leader that it names may be long
    /// gone.
    pub fn last_contact(&self) -> Option<Duration> {
        // A sole voter is its own quorum. It receives no acknowledgements, so openraft never advances that time.
        if self.is_leader() && self.is_sole_voter() {
            return Some(Duration::ZERO);
        }
        let quorum = self.raft.metrics().borrow_watched().last_quorum_acked.map(|acked| acked.into_inner().elapsed());
        let last_leader_message = self.last_leader_message.lock().map(|at| at.elapsed());
        quorum.into_iter().chain(last_leader_message).chain(self.silence_in_sleep()).min()
    }

    /// Returns how long this replica has led, or `None` if it does not lead.
    pub fn leading_for(&self) -> Option<Duration> {
        self.require_leader().ok().map(|leadership| leadership.began.elapsed())
    }

    /// Returns the time since each other voter or learner last responded, omitting those that have not responded to
    /// this leadership. Empty unless this replica leads.
    pub fn follower_silence(&self) -> BTreeMap<NodeId, Duration> {
        let Ok(leadership) = self.require_leader() else { return BTreeMap::new() };
        // openraft sees responses to entries, but not to probes.
        let acknowledged = self.raft.metrics().borrow_watched().heartbeat.clone();
        let responses = self.contact.responses.lock();
        let others = acknowledged.into_iter().flatten().filter(|(node, _)| *node != self.node.0);
        let silences = others.filter_map(|(node, acknowledged)| {
            let responded = responses.get(&node).filter(|at| **at >= leadership.began).map(Instant::elapsed);
            let acknowledged = acknowledged.map(|at| at.into_inner().elapsed());
            Some((NodeId(node), responded.into_iter().chain(acknowledged).min()?))
        });
        silences.collect()
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.is_quorum(|node| node == self.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_return_of_a_replica_that_was_away_ends_a_backoff() {
        let contact = Contact::default();
        let respond = async |from: u64| contact.record_response(from);
        let short = 3 * RETURN_POLL;
        // The responder, the delay, and whether replica 2 has returned. Its second response is no return.
        for (from, delay, expect) in [(3, short, false), (2, Duration::from_secs(3_600), true), (2, short, false)] {
            let (has_returned, ()) = tokio::join!(contact.sleep_unless_returning(2, delay), respond(from));
            assert_eq!(has_returned, expect, "{from}, {delay:?}");
        }
    }

    #[test]
    fn the_longer_heartbeat_interval_stays_well_below_the_election_timeout() {
        for (group, election_min_ms, long_ms) in [(2, 300, 200), (2, 200, 150), (2, 5_000, 200), (1, 300, 100)] {
            let options = GroupOptions { heartbeat_ms: 100, election_min_ms, ..GroupOptions::default() };
            assert_eq!(heartbeat_intervals(GroupId(group), &options), [100, long_ms].map(Duration::from_millis));
        }
    }
}
