//! A specification of the proof of leadership by vote counts (`docs/internals/design/0054-leadership-proofs.md`). It shares
//! no code with the product.
//!
//! Node 0 leads, and serves one read. Any node may vote for a successor at any moment, because the model has no timers.
//! That covers a leadership transfer, in which the leader votes too, and a paused clock. No step is ever forced, so an
//! acknowledgement may be as old as a sleeping group's.

use stateright::{Model, Property};

/// A read that passes its proof began, and took its timestamp, before any successor was elected.
pub const NO_STALE_READ: &str = "no read is stale";

const NODES: usize = 4;
/// The memberships through which the leader replaces node 1 with node 3. The first and the last have disjoint quorums.
const MEMBERSHIPS: [&[[usize; 3]]; 3] = [&[[0, 1, 2]], &[[0, 1, 2], [0, 2, 3]], &[[0, 2, 3]]];

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A node counts a vote before a candidate can use it.
    CountedBeforeSaved,
    /// A follower reads its count before Raft sees the heartbeat.
    ReadBeforeHeartbeat,
    /// The counts of two processes differ.
    ProcessNamed,
    /// A poll begins after its read has arrived.
    PollFollowsRead,
    /// The leader checks that it has not voted itself.
    OwnVoteChecked,
    /// A timestamp that the leader takes needs new counts.
    CountsFollowTimestamp,
    /// The leader counts a quorum only once its view of the membership includes what is committed.
    MembershipApplied,
}

/// What happens next. A number selects a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A heartbeat arrives, and the follower reads its count.
    Receive(usize),
    /// Raft accepts the heartbeat.
    Accept(usize),
    /// The response reaches the leader.
    Acknowledge(usize),
    /// The node's vote for a successor is saved.
    Vote(usize),
    /// The node counts a vote that it is about to cast, in this group or in another.
    Count(usize),
    Restart(usize),
    /// The leader appends the next membership.
    Propose,
    Replicate(usize),
    Commit,
    /// The leader's view catches up with its log.
    Publish,
    /// The client begins its read.
    Begin,
    /// The follower reads its count, to answer a poll or to forward the read.
    Poll(usize),
    /// The leader starts the read over at a new timestamp.
    TakeTimestamp,
    /// The leader reads its own role and commit index.
    CheckRole,
    Serve,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Count {
    process: u8,
    votes: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Heartbeat {
    #[default]
    None,
    Received(Count),
    Accepted(Count),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Node {
    has_voted: bool,
    /// The last membership in its log.
    logged: usize,
    count: Count,
    heartbeat: Heartbeat,
    /// What the leader has received from this node.
    acknowledged: Option<Count>,
    polled: Option<Count>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Read {
    /// Only for the property: whether a successor existed when the read began or took its timestamp.
    is_late: bool,
    /// The committed membership when the leader checked its role.
    committed: Option<usize>,
    is_served: bool,
}

/// The state of the group and the read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    nodes: [Node; NODES],
    committed: usize,
    published: usize,
    read: Option<Read>,
}

fn is_quorum(membership: usize, includes: impl Fn(usize) -> bool) -> bool {
    MEMBERSHIPS[membership].iter().all(|voters| voters.iter().filter(|node| includes(**node)).count() >= 2)
}

impl World {
    /// Whether a candidate has the votes of a quorum of its own membership. No voter's log may be longer than its own.
    fn has_successor(&self) -> bool {
        let elects = |voter: usize, logged| self.nodes[voter].has_voted && self.nodes[voter].logged <= logged;
        self.nodes[1..].iter().any(|node| node.has_voted && is_quorum(node.logged, |voter| elects(voter, node.logged)))
    }
}

/// The model of vote counts.
#[derive(Debug, Clone, Copy)]
pub struct VoteCountModel {
    /// Explores a change of membership with instant heartbeats, instead of restarts and slow heartbeats.
    pub changes_members: bool,
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl VoteCountModel {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }

    fn confirms(&self, node: &Node) -> bool {
        node.acknowledged.zip(node.polled).is_some_and(|(acknowledged, polled)| {
            polled.votes <= acknowledged.votes
                && (polled.process == acknowledged.process || !self.has(Safeguard::ProcessNamed))
        })
    }

    fn vote(&self, node: &mut Node) {
        node.has_voted = true;
        node.count.votes += u8::from(self.has(Safeguard::CountedBeforeSaved));
    }

    fn follower_step(&self, world: &World, at: usize, step: Step) -> Option<Node> {
        let mut node = world.nodes[at];
        match (step, node.heartbeat) {
            (Step::Receive(_), Heartbeat::None) => node.heartbeat = Heartbeat::Received(node.count),
            (Step::Accept(_), Heartbeat::Received(count)) if !node.has_voted => {
                node.heartbeat = Heartbeat::Accepted(count);
            }
            (Step::Acknowledge(_), Heartbeat::Accepted(count)) => {
                node.acknowledged = Some(if self.has(Safeguard::ReadBeforeHeartbeat) { count } else { node.count });
                node.heartbeat = Heartbeat::None;
            }
            (Step::Vote(_), _) if !node.has_voted => self.vote(&mut node),
            (Step::Count(_), _) if node.count.votes == 0 => node.count.votes += 1,
            (Step::Restart(1), _) if node.count.process == 0 => {
                node.count = Count { process: 1, votes: 0 };
                node.heartbeat = Heartbeat::None;
            }
            (Step::Replicate(_), _) if !node.has_voted => {
                node.logged = world.nodes[0].logged;
                node.acknowledged = Some(node.count);
            }
            (Step::Poll(_), _) if world.read.is_some() || !self.has(Safeguard::PollFollowsRead) => {
                node.polled = Some(node.count);
            }
            _ => return None,
        }
        Some(node)
    }
}

impl Model for VoteCountModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Step>) {
        use Step::*;
        if world.read.is_some_and(|read| read.is_served) {
            return;
        }
        actions.extend([Vote(0), Begin, TakeTimestamp, CheckRole, Serve]);
        if self.changes_members {
            actions.extend([Propose, Commit, Publish]);
            actions.extend((1..NODES).flat_map(|node| [Replicate(node), Vote(node), Poll(node)]));
        } else {
            for node in 1..3 {
                actions.extend([Receive(node), Accept(node), Acknowledge(node), Poll(node)]);
                actions.extend([Vote(node), Count(node), Restart(node)]);
            }
        }
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        use Safeguard::*;
        use Step::*;
        let mut next = world.clone();
        let leader = world.nodes[0];
        let begin = || Read { is_late: world.has_successor(), committed: None, is_served: false };
        match step {
            Receive(at) | Accept(at) | Acknowledge(at) | Vote(at) | Count(at) | Restart(at) | Replicate(at)
            | Poll(at) => {
                next.nodes[at] = self.follower_step(world, at, step)?;
            }
            Propose if !leader.has_voted && world.committed == leader.logged && leader.logged < 2 => {
                next.nodes[0].logged += 1;
            }
            Commit if !leader.has_voted && is_quorum(leader.logged, |at| world.nodes[at].logged == leader.logged) => {
                next.committed = leader.logged;
            }
            Publish => next.published = leader.logged,
            Begin if world.read.is_none() => next.read = Some(begin()),
            TakeTimestamp if world.read.is_some() => {
                next.read = Some(begin());
                if self.has(CountsFollowTimestamp) {
                    next.nodes.iter_mut().for_each(|node| node.polled = None);
                }
            }
            CheckRole if !leader.has_voted || !self.has(OwnVoteChecked) => {
                next.read.as_mut()?.committed = Some(world.committed);
            }
            Serve => {
                let is_applied = world.published >= world.read?.committed? || !self.has(MembershipApplied);
                let is_confirmed = is_quorum(world.published, |at| at == 0 || self.confirms(&world.nodes[at]));
                next.read.as_mut()?.is_served = is_applied && is_confirmed;
            }
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_STALE_READ, |_, world: &World| {
                world.read.is_none_or(|read| !(read.is_served && read.is_late))
            }),
            Property::sometimes("a read is served under the last membership", |model: &Self, world: &World| {
                world.read.is_some_and(|read| read.is_served)
                    && world.committed == 2 * usize::from(model.changes_members)
            }),
            Property::sometimes("a successor is elected", |_, world: &World| world.has_successor()),
        ]
    }
}
