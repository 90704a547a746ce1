use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use drover_fsm::{Command, FsmHandle, FsmStateMachine};
use drover_guards::{self as guards, Guard, Place};
use drover_raftlog::{GroupLog, GroupLogReader};
use drover_rafttypes::{CommandBytes, ControlReply, Node, TypeConfig};
use drover_types::advice::REPLACE_NODE;
use drover_types::{Error, GroupId, NodeId, Reason};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::linearizable_read::Linearizer;
use openraft::{Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::catch_up::Sending;
use crate::checksum::Checksums;
use crate::contact::Contact;
use crate::fair::{Sharing, Tenant};
use crate::leader_watch::LeaderWatch;
use crate::leadership::Leadership;
use crate::network::{AnyNetwork, LeaseCheck, Streams};
use crate::options::GroupOptions;
use crate::proof::VoteCounts;
use crate::proposer::{Proposer, ProposerParts};
use crate::shared_proof::SharedProof;
use crate::stats::GroupStats;
use crate::step::reached;
use crate::suspend::{ClockLead, SuspendWatch};
use crate::timestamps::SharedTimestamps;
use crate::{incomplete, proposal};

/// The Raft node of one replica.
pub type GroupRaft = Raft<TypeConfig, FsmStateMachine>;
/// The leadership of this replica, while it leads.
pub type LeadershipCell = Arc<ArcSwapOption<Leadership>>;

/// The components needed to open a replica.
pub struct GroupParts {
    /// The group's id.
    pub group: GroupId,
    /// This node.
    pub node: NodeId,
    /// The group's part of the node's log.
    pub log: GroupLog,
    /// The state machine, for Raft.
    pub state_machine: FsmStateMachine,
    /// The state machine, for readers.
    pub fsm: FsmHandle,
    /// The network to the other replicas.
    pub network: AnyNetwork,
    /// The timestamp source.
    pub timestamps: SharedTimestamps,
    /// Detects machine suspension. This is [`crate::clock_lead`], except in tests.
    pub clock_lead: ClockLead,
    /// Settings.
    pub options: GroupOptions,
}

/// One replica of one group.
pub struct Group {
    pub(crate) id: GroupId,
    pub(crate) node: NodeId,
    pub(crate) raft: GroupRaft,
    pub(crate) fsm: FsmHandle,
    pub(crate) leadership: LeadershipCell,
    pub(crate) timestamps: SharedTimestamps,
    pub(crate) options: Arc<GroupOptions>,
    pub(crate) stats: Arc<GroupStats>,
    /// Snapshots being sent to other replicas.
    pub(crate) sending: Sending,
    /// Replication streams to other replicas.
    pub(crate) streams: Streams,
    pub(crate) contact: Arc<Contact>,
    pub(crate) log: GroupLogReader,
    /// Limits the number of requests that wait for a range to be activated here.
    pub(crate) held_requests: Semaphore,
    /// The indexes of the logged entries that lack their table files.
    pub(crate) incomplete: Mutex<Vec<u64>>,
    pub(crate) history_source: tokio::sync::Mutex<Option<crate::HistorySource>>,
    pub(crate) proposer: Proposer,
    pub(crate) sharing: Arc<Sharing>,
    pub(crate) proofs: SharedProof<Result<Linearizer<TypeConfig>, String>>,
    pub(crate) vote_counts: Option<VoteCounts>,
    pub(crate) suspend: SuspendWatch,
    pub(crate) lease_check: Option<LeaseCheck>,
    has_raft_state: bool,
    /// Term that this replica leads in, set after `leadership`.
    pub(crate) led: watch::Sender<Option<u64>>,
    /// Tracks leadership changes until it is dropped.
    watch: Mutex<Option<AbortOnDropHandle<()>>>,
    /// When the last message of the group's leader arrived.
    pub(crate) last_leader_message: Mutex<Option<Instant>>,
    /// When the last notice of a sleeping leader expires. The replica does not campaign while this is set.
    pub(crate) notice_until: Mutex<Option<Instant>>,
    /// Cancelled when the replica stops, to release callers that would otherwise wait forever for an entry to apply.
    pub(crate) closed: CancellationToken,
    /// The running and finished checksums of outgoing ranges.
    pub(crate) checksums: Mutex<Checksums>,
}

impl Group {
    /// Recovers a replica from its log and state machine. It takes no part in the group before [`Group::run`].
    /// A node's replicas have one `sharing`.
    ///
    /// # Errors
    /// If the log or the state machine cannot be read or contradict each other.
    pub fn open(parts: GroupParts, sharing: Arc<Sharing>) -> BoxFuture<'static, Result<Arc<Self>, OpenError>> {
        Self::open_now(parts, sharing).boxed()
    }

    async fn open_now(mut parts: GroupParts, sharing: Arc<Sharing>) -> Result<Arc<Self>, OpenError> {
        use openraft::storage::RaftLogStorage;
        let config = Arc::new(raft_config(parts.group, &parts.options)?);
        let (has_raft_state, has_lost_vote) = inspect_log(&mut parts.log).await.map_err(OpenError::Log)?;
        let applied = parts.fsm.applied_log_id().borrow().map_or(0, |log_id| log_id.index);
        if (has_lost_vote || (!has_raft_state && applied > 0)) && guards::on(Guard::VotesNotLost) {
            return Err(OpenError::LogMissing { applied });
        }
        let incomplete = incomplete::find(&mut parts).await.map_err(OpenError::Log)?;
        let sending = parts.network.sending.clone();
        let streams = parts.network.streams.clone();
        let contact = Arc::clone(&parts.network.contact);
        let lease_check = parts.network.lease_check.take();
        let vote_counts = parts.network.vote_counts.take();
        let log = parts.log.get_log_reader().await;
        parts.log.omit_large_commands();
        parts.state_machine.read_omitted_commands_from(log.clone());
        let observer = Arc::clone(&sharing);
        let timestamps = Arc::clone(&parts.timestamps);
        parts.state_machine.observe_writes(move |writes| {
            let routes = timestamps.routes();
            let tenants = writes.iter().map(|write| Tenant::of_write(&write.op.kind, routes.as_deref()));
            observer.record_writes(tenants, Instant::now());
        });
        let raft = Raft::build(parts.node.0, config, parts.network, parts.log, parts.state_machine)
            .await
            .map_err(|error| OpenError::Raft(error.to_string()))?;
        contact.attach(&raft, &sharing);
        if !incomplete.is_empty() {
            raft.runtime_config().elect(false);
        }
        // Followers of the default group must learn of a cutover at once, because writes wait for the new routes.
        if parts.group != GroupId::DEFAULT {
            contact.defer_commits(log.clone());
        }
        let options = Arc::new(parts.options);
        let leadership: LeadershipCell = Arc::default();
        let stats = Arc::new(GroupStats::default());
        let proposer = Proposer::start(ProposerParts {
            contact: Arc::clone(&contact),
            raft: raft.clone(),
            leadership: Arc::clone(&leadership),
            timestamps: Arc::clone(&parts.timestamps),
            options: Arc::clone(&options),
            stats: Arc::clone(&stats),
            sharing: Arc::clone(&sharing),
        });
        let held_requests = Semaphore::new(options.max_held_requests);
        let suspend = SuspendWatch::new(options.silence_after_restart(), parts.clock_lead);
        Ok(Arc::new(Self {
            id: parts.group,
            node: parts.node,
            raft,
            fsm: parts.fsm,
            leadership,
            timestamps: parts.timestamps,
            options,
            stats,
            sending,
            history_source: tokio::sync::Mutex::default(),
            streams,
            contact,
            log,
            held_requests,
            incomplete: Mutex::new(incomplete),
            proposer,
            sharing,
            proofs: SharedProof::new(),
            vote_counts,
            suspend,
            lease_check,
            has_raft_state,
            led: watch::Sender::new(None),
            watch: Mutex::new(None),
            last_leader_message: Mutex::new(None),
            notice_until: Mutex::new(None),
            closed: CancellationToken::new(),
            checksums: Mutex::default(),
        }))
    }

    /// Starts participating in the group, and returns once the replica does.
    ///
    /// A restarted voter may have granted a lease. openraft honours it for `election_max_ms` from the moment that it
    /// runs, so a replica with Raft state first waits for the rest of [`GroupOptions::silence_after_restart`]. The caller
    /// must not deliver messages to the replica before this returns.
    pub async fn run(self: &Arc<Self>) {
        if self.has_raft_state && guards::on(Guard::SilentAfterRestart) {
            let honoured = Duration::from_millis(self.options.election_max_ms);
            tokio::time::sleep(self.options.silence_after_restart() - honoured).await;
        }
        let current = Arc::clone(&self.leadership);
        let led = self.led.clone();
        let group = self.id;
        let load_window = self.options.load_window;
        let contact = Arc::clone(&self.contact);
        self.raft.run();
        self.start_heartbeats();
        let mut role = LeaderWatch::new(self.node, &self.raft);
        let watch = tokio::spawn(async move {
            let mut is_running = true;
            // A request admitted under one leadership sees it end before it can see the next.
            while is_running && let Some(leader) = role.elected().await {
                contact.stop_probing();
                tracing::info!(%group, term = leader.term, "this replica leads the group");
                current.store(Some(Leadership::begin(leader, load_window)));
                led.send_replace(Some(leader.term));

                is_running = role.deposed(leader).await;
                reached(Place::LeadershipLost).await;
                tracing::info!(%group, term = leader.term, "this replica no longer leads the group");
                if let Some(ended) = current.swap(None) {
                    ended.over.cancel();
                }
                led.send_replace(None);
            }
        });
        *self.watch.lock() = Some(AbortOnDropHandle::new(watch));
    }

    /// Initializes the group with these voters. Idempotent: an initialized group is left unchanged.
    ///
    /// # Errors
    /// If the replica has stopped.
    pub async fn initialize_voters(&self, voters: BTreeMap<u64, Node>) -> Result<(), Error> {
        use openraft::errors::{InitializeError, RaftError};
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(Error::definite(Reason::FailedPrecondition, error.to_string())),
            Err(RaftError::Fatal(error)) => Err(Error::definite(Reason::ReplicaStopped, error.to_string())),
        }
    }

    /// Whether the replica had voted or logged anything before this start.
    pub fn has_raft_state(&self) -> bool {
        self.has_raft_state
    }

    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// The Raft node, for the network and for status.
    pub fn raft(&self) -> &GroupRaft {
        &self.raft
    }

    /// The state machine, for status and digests.
    pub fn fsm(&self) -> &FsmHandle {
        &self.fsm
    }

    /// Counters.
    pub fn stats(&self) -> &GroupStats {
        &self.stats
    }

    /// Settings.
    pub fn options(&self) -> &GroupOptions {
        &self.options
    }

    /// The node that leads, as far as this replica knows.
    pub fn known_leader(&self) -> Option<NodeId> {
        self.raft.server_metrics().borrow_watched().current_leader.map(NodeId).filter(|_| !self.is_withdrawn())
    }

    /// Whether this replica believes that it leads. It may be wrong: see [`Group::confirm_leadership`].
    pub fn is_leader(&self) -> bool {
        self.leadership.load().is_some() && !self.is_withdrawn()
    }

    /// The leadership of this replica.
    ///
    /// # Errors
    /// [`Reason::NotLeader`] with a hint, definite.
    pub fn require_leader(&self) -> Result<Arc<Leadership>, Error> {
        self.leadership.load_full().filter(|_| !self.is_withdrawn()).ok_or_else(|| self.not_leader())
    }

    /// Waits until this replica leads.
    pub async fn led(&self) -> Arc<Leadership> {
        let mut led = self.led.subscribe();
        loop {
            if let Some(leadership) = self.leadership.load_full() {
                return leadership;
            }
            // The sender lives as long as `self`.
            let _ = led.wait_for(Option::is_some).await;
            tokio::task::yield_now().await;
        }
    }

    pub(crate) fn not_leader(&self) -> Error {
        let leader = self.known_leader().filter(|leader| *leader != self.node);
        let message = format!("node {} does not lead group {}; nothing happened", self.node, self.id);
        Error::definite(Reason::NotLeader, message).leader_hint(leader)
    }

    /// Proposes a command that needs no timestamp, in the term of `leadership`, and waits until it is applied.
    ///
    /// # Errors
    /// The error is definite if the command was not and will not be proposed, and unknown otherwise.
    pub async fn propose_control(
        &self,
        leadership: &Leadership,
        command: CommandBytes,
        deadline: Instant,
    ) -> Result<ControlReply, Error> {
        proposal::propose_control(self, leadership, command, deadline, || ()).await.map(|(_, reply)| reply)
    }

    /// Waits for this replica's digest at log index `index`, and returns the index, the hash and the row count. On the
    /// leader, index zero makes every replica take a new digest.
    ///
    /// # Errors
    /// [`Reason::Timeout`] if the index is not applied in time; otherwise as for writes.
    pub async fn digest_at(&self, index: u64, deadline: Instant) -> Result<(u64, u128, u64), Error> {
        let index = match index {
            0 => self.take_digest(&Command::TakeDigest { request_id: 0 }, deadline).await?,
            index => index,
        };
        let digest = self.closed.run_until_cancelled(self.fsm.digest(index));
        let taken = tokio::time::timeout_at(deadline.into(), digest).await;
        let digest = taken.map_err(|_| {
            let message = format!(
                "timed out waiting for the replica's digest at index {index}; nothing was changed; a digest reads all \
                 rows, so a large group needs a longer timeout"
            );
            Error::definite(Reason::Timeout, message)
        })?;
        let digest = digest.ok_or_else(|| {
            let message = format!("the replica was stopped before it took its digest at index {index}");
            Error::definite(Reason::ReplicaStopped, message)
        })??;
        Ok((index, digest.hash, digest.rows))
    }

    /// Proposes a command that takes a digest, and returns its log index once it is applied. Fails as a write does.
    pub async fn take_digest(&self, command: &Command, deadline: Instant) -> Result<u64, Error> {
        let leadership = self.require_leader()?;
        let command = command.encode(leadership.term)?;
        let (index, _) = proposal::propose_control(self, &leadership, command, deadline, || ()).await?;
        Ok(index)
    }

    /// Stops the replica, or cleans up after one that has failed. Leaves its log and state machine unchanged.
    pub async fn shutdown(&self) {
        // Wait for the watching task first, so that it cannot begin another leadership after this one has ended.
        let watch = self.watch.lock().take();
        if let Some(watch) = watch {
            watch.abort();
            drop(watch.await);
        }
        if let Some(leadership) = self.leadership.swap(None) {
            leadership.over.cancel();
        }
        self.led.send_replace(None);
        self.closed.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(group = %self.id, %error, "the Raft task did not shut down cleanly");
        }
    }
}

/// Why a replica cannot be opened. Nothing was changed on disk.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Settings contradict each other.
    #[error("invalid Raft settings: {0}")]
    Config(String),
    /// The log cannot be read.
    #[error("the log cannot be read: {0}")]
    Log(#[source] std::io::Error),
    /// The state machine has applied entries, and there is neither log nor vote: a replica that forgot its votes could
    /// vote twice.
    #[error(
        "the Raft log of this replica is missing, but its state has applied up to index {applied}; put the log back \
         if it was only moved. {REPLACE_NODE}"
    )]
    LogMissing { applied: u64 },
    /// Recovery failed.
    #[error("the replica cannot be recovered: {0}")]
    Raft(String),
}

/// Whether the log has a vote or an entry, and whether it has lost its vote. A replica saves a term's vote before its
/// entries, so the vote can be all that was still needed of a deleted file.
async fn inspect_log(log: &mut GroupLog) -> std::io::Result<(bool, bool)> {
    use openraft::storage::{RaftLogReader, RaftLogStorage};
    let state = log.get_log_state().await?;
    let vote = log.get_log_reader().await.read_vote().await?;
    let has_lost_vote = vote.map_or(0, |vote| vote.leader_id.term) < state.last_log_id.map_or(0, |id| *id.leader_id);
    Ok((vote.is_some() || state.last_log_id.is_some(), has_lost_vote))
}

/// Maximum number of commit notifications waiting for apply.
const APPLY_BACKLOG: u64 = 1 << 18;

fn raft_config(group: GroupId, options: &GroupOptions) -> Result<openraft::Config, OpenError> {
    if options.lease_margin_ms >= options.election_max_ms {
        return Err(OpenError::Config("the lease margin must be shorter than the longest election timeout".to_owned()));
    }
    openraft::Config {
        cluster_name: format!("group-{group}"),
        // This is only the response timeout, as long as openraft allows. See `contact.rs`.
        heartbeat_interval: options.election_min_ms.saturating_sub(1).max(options.heartbeat_ms),
        enable_heartbeat: false,
        election_timeout_min: options.election_min_ms,
        election_timeout_max: options.election_max_ms,
        enable_pre_vote: Some(true),
        enable_local_lease_read: Some(true),
        // A restarted leader would otherwise campaign at once, without a pre-vote and even while it holds back.
        enable_leader_restore: Some(false),
        // `link.rs` passes on only the conflicts of a follower that knows that it has lost entries.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::Never,
        // The log is purged by `Group::purge`.
        max_in_snapshot_log_to_keep: u64::MAX,
        // Each commit notification occupies a channel slot until it is applied. With a full channel the replica stops
        // responding, even to heartbeats, so the channel must be large enough to outlast a RocksDB write stall.
        state_machine_channel_size: Some(APPLY_BACKLOG),
        ..Default::default()
    }
    .validate()
    .map_err(|error| OpenError::Config(error.to_string()))
}
