//! Lets messages from a leader or a candidate reach a replica only if both logs belong to the same timeline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::Replica;
use drover_guards::{self as guards, Guard};
use drover_raftgroup::Group;
use drover_raftlog::NodeLog;
use drover_rafttypes::{LogId, TypeConfig, Vote};
use drover_transport::{EndpointError, PeerPool};
use drover_types::{GroupId, NodeId};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;

use super::answer::{self, Answer, PORT, Question};
use super::excerpt::{Finding, Fingerprint};
use crate::node::trust::table::{self, Fork, ReplicaVerdict};
use crate::status::Nodes;

/// The prefix of the reason with which a forked replica stops.
pub const FORKED: &str = "its history has forked from the majority's: ";

const ASK_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a refusal holds before the node is asked again.
const REFUSAL_TTL: Duration = Duration::from_secs(1);
/// A peer needs no check if it had been connected for this long at the replica's last contact with a leader or quorum.
/// The group's leader has then already checked it.
const SETTLED: Duration = Duration::from_secs(5);
/// If a peer has been connected for this long and still cannot be queried, the replica checks only its log ids. The
/// link may work in one direction only, and the group may have no other leader.
const MAX_UNASKED: Duration = Duration::from_secs(10);

/// Checks the messages to one replica.
pub struct ForkCheck {
    group: Arc<Group>,
    log: Arc<NodeLog>,
    peers: Arc<PeerPool>,
    nodes: Arc<Nodes>,
    admissions: Mutex<BTreeMap<NodeId, Admission>>,
    /// Makes a leader's concurrent messages share one exchange.
    asking: tokio::sync::Mutex<()>,
    /// The evidence, once a majority has proven to have another timeline.
    forked: watch::Sender<Option<String>>,
}

/// The sender of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Sender {
    node: NodeId,
    term: u64,
    leads: bool,
}

/// The cached result of a comparison.
#[derive(Clone)]
struct Admission {
    about: Sender,
    at: Instant,
    result: Result<(), String>,
}

impl ForkCheck {
    pub fn new(group: Arc<Group>, log: Arc<NodeLog>, peers: Arc<PeerPool>, nodes: Arc<Nodes>) -> Self {
        Self {
            group,
            log,
            peers,
            nodes,
            admissions: Mutex::default(),
            asking: tokio::sync::Mutex::default(),
            forked: watch::Sender::new(None),
        }
    }

    /// Completes with the evidence once the replica must stop. It refuses every leader and candidate from then on.
    pub async fn forked(&self) -> String {
        let found = self.forked.subscribe().wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        found.expect("`self` keeps the channel open")
    }

    /// Decides what follows from `fork`, and stops the replica or reports the dispute. `why` describes the evidence.
    pub fn report(&self, fork: Fork, why: &str) -> ReplicaVerdict {
        let verdict = table::for_replica(fork);
        match verdict {
            ReplicaVerdict::Stop => _ = self.forked.send_replace(Some(why.to_owned())),
            ReplicaVerdict::Dispute => self.nodes.repairs.forks.dispute(self.group.id(), why),
            ReplicaVerdict::Refuse | ReplicaVerdict::CompareAgain => {}
        }
        verdict
    }

    /// Whether a replica on this node has stopped as forked, and has not been replaced yet.
    fn has_forked_sibling(&self) -> bool {
        let replicas = self.nodes.view().directory.replicas();
        replicas.iter().any(|(_, replica)| matches!(replica, Replica::Stopped(why) if why.starts_with(FORKED)))
    }

    /// Compares the log with that of the group's leader, unless a leader has just been admitted. Returns `None` if the
    /// caller must ask again: no leader has answered, or the replica has forked and is stopping.
    pub async fn compare_with_leader(&self, group_exists: bool) -> Option<Finding> {
        if self.forked.borrow().is_some() {
            return None;
        }
        let committed = answer::committed(&self.group);
        let needs_check = !is_in_contact(&self.group) && guards::on(Guard::ForkRefused);
        let Some(Fingerprint { index, .. }) = committed.filter(|_| needs_check) else { return Some(Finding::Agrees) };
        if !group_exists {
            return Some(Finding::Unproven);
        }
        // Ask every peer, because the members that this node knows may be those of a lost timeline.
        let connected = self.peers.nodes().into_iter().filter(|node| self.peers.is_connected(*node));
        let asked = Vec::from_iter(connected.map(|node| async move { (node, self.ask(node, index, true).await) }));
        let answers = futures::future::join_all(asked).await;
        let (leader, theirs) = answers.into_iter().find_map(|(node, answer)| {
            let Answer { log, proven_term, .. } = answer.ok()?;
            Some((Sender { node, term: proven_term?, leads: true }, log))
        })?;
        let mine = answer::read(&self.log, &self.group, committed, theirs.commit_index(), index).await;
        let why = match mine.compare(&theirs) {
            Finding::Contradicts(at) => differs(leader.node, at),
            Finding::Lacks(at) if self.must_have_committed(leader) => lacks(leader.node, at),
            Finding::Lacks(_) => return None,
            finding @ (Finding::Agrees | Finding::Unproven) => return Some(finding),
        };
        self.report(Fork::Proven { has_majority: true }, &why);
        None
    }

    pub async fn admit_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), EndpointError> {
        let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        let evidence = self.evidence_in(request.vote, ids);
        self.admit(sender(request.vote, true), evidence).await
    }

    pub async fn admit_snapshot(&self, vote: Vote, last: Option<LogId>) -> Result<(), EndpointError> {
        self.admit(sender(vote, true), self.evidence_in(vote, last.into_iter())).await
    }

    pub async fn admit_candidate(&self, request: &VoteRequest<TypeConfig>) -> Result<(), EndpointError> {
        // Raft refuses a candidate that is behind, and its response tells the candidate so.
        if request.last_log_id < self.group.raft().metrics().borrow_watched().local_committed {
            return Ok(());
        }
        self.admit(sender(request.vote, false), None).await
    }

    /// Returns evidence of a fork that the leader's message contains by itself, without a log comparison.
    fn evidence_in(&self, vote: Vote, mut ids: impl Iterator<Item = LogId>) -> Option<String> {
        let committed = answer::committed(&self.group);
        let mine = self.vote();
        let leader = vote.leader_id.voted_for;
        let term = vote.leader_id.term;
        if mine.committed && mine.leader_id.term == term && mine.leader_id.voted_for != leader {
            return Some(format!("nodes {} and {leader} have both led term {term}", mine.leader_id.voted_for));
        }
        let committed = committed.filter(|_| self.must_have_committed(sender(vote, true)))?;
        ids.any(|id| committed.excludes(Fingerprint::of_id(id))).then(|| lacks(NodeId(leader), committed.index))
    }

    /// Whether Raft promises that `sender` has every entry that this replica has committed.
    fn must_have_committed(&self, sender: Sender) -> bool {
        let committed_in = answer::committed(&self.group).map_or(0, |entry| entry.term);
        sender.leads && sender.term >= committed_in.max(self.vote().leader_id.term)
    }

    fn vote(&self) -> Vote {
        self.group.raft().server_metrics().borrow_watched().vote
    }

    async fn admit(&self, sender: Sender, evidence: Option<String>) -> Result<(), EndpointError> {
        if !guards::on(Guard::ForkRefused) {
            return Ok(());
        }
        let result = match self.recall(sender, evidence.is_some()) {
            Some(result) => result,
            None => Box::pin(self.examine_once(sender, evidence)).await,
        };
        result.map_err(|why| EndpointError(format!("{why}; nothing was changed")))
    }

    /// Returns the verdict if it is known without querying the sender. Timelines can fork only while the nodes are
    /// disconnected, so an admission stays valid for as long as the connection lasts.
    fn recall(&self, sender: Sender, has_evidence: bool) -> Option<Result<(), String>> {
        if let Some(evidence) = &*self.forked.borrow() {
            return Some(Err(evidence.clone()));
        }
        let connected = self.peers.inbound_age(sender.node).unwrap_or_default();
        let known = self.admissions.lock().get(&sender.node).cloned();
        let is_admitted = match known {
            Some(Admission { about, at, result: Err(why) }) => {
                return (about == sender && at.elapsed() < REFUSAL_TTL).then_some(Err(why));
            }
            Some(Admission { about, at, .. }) if about == sender && at.elapsed() <= connected => true,
            Some(_) | None => self.group.last_contact().is_some_and(|silence| silence + SETTLED < connected),
        };
        (is_admitted && !has_evidence).then_some(Ok(()))
    }

    async fn examine_once(&self, sender: Sender, evidence: Option<String>) -> Result<(), String> {
        // Only leaders take the lock, so that an unresponsive candidate cannot delay the leader's messages.
        let _alone = if sender.leads { Some(self.asking.lock().await) } else { None };
        if let Some(result) = self.recall(sender, evidence.is_some()) {
            return result;
        }
        let result = match self.examine(sender, evidence.clone()).await {
            Ok(result) => result,
            Err(error) if evidence.is_none() && self.peers.inbound_age(sender.node) > Some(MAX_UNASKED) => {
                let group = self.group.id();
                let node = sender.node;
                tracing::info!(%group, %node, error, "cannot compare the logs; checking only the ids of entries");
                Ok(())
            }
            Err(error) => return Err(format!("the logs cannot be compared yet: {error}")),
        };
        self.admissions
            .lock()
            .insert(sender.node, Admission { about: sender, at: Instant::now(), result: result.clone() });
        result
    }

    /// Compares the logs. The inner result is the verdict. The outer error means that there is none yet: the sender did
    /// not answer, or a fork is suspected but unproven.
    async fn examine(&self, sender: Sender, evidence: Option<String>) -> Result<Result<(), String>, String> {
        let node = sender.node;
        let committed = answer::committed(&self.group);
        let must_have_committed = self.must_have_committed(sender);
        let index = committed.map_or(0, |last| last.index);
        if self.group.raft().metrics().borrow_watched().last_log_index.is_none() && evidence.is_none() {
            // The log is empty, unless Raft has not published its metrics yet. In that case the store has applied entries.
            return if committed.is_none() { Ok(Ok(())) } else { Err("this replica is starting".to_owned()) };
        }
        let theirs = self.ask(node, index, false).await?.log;
        let mine = answer::read(&self.log, &self.group, committed, theirs.commit_index(), index).await;
        let finding = mine.compare(&theirs);
        let proof = evidence.or_else(|| match finding {
            Finding::Contradicts(at) => Some(differs(node, at)),
            Finding::Lacks(at) if must_have_committed => Some(lacks(node, at)),
            Finding::Agrees | Finding::Unproven | Finding::Lacks(_) => None,
        });
        let (fork, why) = match (proof, finding) {
            (Some(why), _) => (Fork::Proven { has_majority: self.has_majority(sender, index).await? }, why),
            (None, Finding::Lacks(at)) if !sender.leads => (Fork::CandidateLacksEntry, lacks(node, at)),
            (None, Finding::Unproven) if must_have_committed => {
                let Some(why) = self.doubt(node, index).await? else { return Ok(Ok(())) };
                (Fork::Suspected { has_majority: self.has_majority(sender, index).await? }, why)
            }
            (None, _) => return Ok(Ok(())),
        };
        match self.report(fork, &why) {
            ReplicaVerdict::Stop | ReplicaVerdict::Dispute | ReplicaVerdict::Refuse => Ok(Err(why)),
            // If the leader needs this replica for its majority, `MAX_UNASKED` ends the wait.
            ReplicaVerdict::CompareAgain => Err(format!("{why}, and has not proven a majority")),
        }
    }

    /// Asks `sender` to prove that a majority still follows it in the term of its message.
    async fn has_majority(&self, sender: Sender, committed: u64) -> Result<bool, String> {
        if !sender.leads {
            return Ok(false);
        }
        let answer = self.ask(sender.node, committed, true).await?;
        Ok(answer.proven_term == Some(sender.term))
    }

    /// Returns a reason to suspect a fork: a connected voter was restored from an old disk image, or another replica on
    /// this node has forked. The restored node's vote may have elected a leader that lacks acknowledged entries.
    ///
    /// # Errors
    /// While the local replica of the catalog awaits its own comparison. Its log grows all the time, so it shows a fork
    /// that an idle group's cannot.
    async fn doubt(&self, leader: NodeId, committed: u64) -> Result<Option<String>, String> {
        let is_catalog_unchecked = match self.nodes.view().directory.replica(GroupId::DEFAULT) {
            Some(Replica::Starting) => true,
            Some(Replica::Running(catalog)) => !is_in_contact(&catalog),
            Some(Replica::Stopped(_)) | None => false,
        };
        if self.has_forked_sibling() {
            return Ok(Some(format!("another replica on this node has forked, and node {leader} may lack entries")));
        }
        let voters = Vec::from_iter(self.group.raft().voter_ids().map(NodeId));
        let asked = voters.into_iter().filter(|node| self.peers.is_connected(*node)).map(|node| async move {
            self.ask(node, committed, false).await.ok().filter(|answer| answer.is_outdated).map(|_| node)
        });
        match futures::future::join_all(asked).await.into_iter().flatten().next() {
            Some(restored) => Ok(Some(format!(
                "node {restored} has voted from an older copy of its disk, and node {leader} may lack entries"
            ))),
            None if is_catalog_unchecked && self.group.id() != GroupId::DEFAULT => {
                Err("this node's replica of group 1 has not been compared".to_owned())
            }
            None => Ok(None),
        }
    }

    async fn ask(&self, node: NodeId, committed: u64, wants_proof: bool) -> Result<Answer, String> {
        let question = Question { group: self.group.id().0, committed, wants_proof }.encode_to_vec().into();
        let answer = self.peers.ask_port(node, PORT, question, tokio::time::Instant::now() + ASK_TIMEOUT).await;
        let answer = answer.map_err(|error| error.to_string())?.ok_or_else(|| format!("node {node} is starting"))?;
        Answer::decode(answer).map_err(|error| error.to_string())
    }
}

fn sender(vote: Vote, leads: bool) -> Sender {
    Sender { node: NodeId(vote.leader_id.voted_for), term: vote.leader_id.term, leads }
}

/// Whether the replica has just heard from an admitted leader, or from a majority.
fn is_in_contact(group: &Group) -> bool {
    group.last_contact().is_some_and(|silence| silence < SETTLED)
}

fn differs(node: NodeId, index: u64) -> String {
    format!("its log and that of node {node} differ at or before entry {index}")
}

fn lacks(node: NodeId, index: u64) -> String {
    format!("node {node} lacks entry {index}, which this replica has committed")
}
