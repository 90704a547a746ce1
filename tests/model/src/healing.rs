//! A specification of what the nodes of one group do about their Raft logs (`docs/internals/design/0046-healing.md`). The
//! production function [`decide`] chooses each action.
//!
//! Any of three nodes may meet a fault, restart, or fall behind at any time. A fault passes before it has been observed
//! [`PASSING_CHECKS`] times, or it lasts.

use std::time::Duration;

use drover_types::healing::{Action, Finding, Grade, Subject, decide};
use stateright::{Model, Property};

/// A node whose faults all passed, or touched only entries that it no longer needed, keeps its log.
pub const SOUND_LOG_KEPT: &str = "no sound log is distrusted or given up";
/// A node gives up its log only after the two others could commit.
pub const MAJORITY_STAYS: &str = "no group loses the majority that it had";
/// Once a node has found that it lost an entry, it never votes with that log again.
pub const PROOF_HOLDS: &str = "no node votes with a log that it has distrusted";

/// Checks are five seconds apart.
const PASSING_CHECKS: u8 = 3;
const MAX_CHECKS: u8 = 4;
/// How many faults a run has.
const FAULTS: u8 = 3;

/// A rule that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// An error or an absent file is not proof.
    Graded,
    /// A running node rewrites a log whose damaged entries it no longer needs.
    Rewritten,
    /// A node examines its log again after the others have answered.
    Rechecked,
    /// A follower counts only if it appends entries, and not if it just answers heartbeats.
    OthersAppend,
    /// Proof is saved, because the next start may not find it.
    ProofSaved,
}

/// What is wrong with a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fault {
    /// Its directory is away.
    Away {
        /// Whether it comes back before the suspicion persists.
        is_short: bool,
    },
    /// A file has wrong bytes in entries that are flushed.
    FlushedEntry,
    /// A file has wrong bytes in an entry that the node needs. A later read may not meet them.
    LiveEntry,
}

/// What happens next to the node at an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Fail(Fault),
    /// The directory returns.
    Pass,
    /// The node examines its log, and acts.
    Check,
    /// The node asks whether the others can commit without it.
    Survey,
    Restart,
    /// The node starts or stops waiting for a snapshot.
    ToggleLag,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Node {
    fault: Option<Fault>,
    /// How many checks in a row have failed.
    checks: u8,
    is_waiting: bool,
    is_lagging: bool,
    /// The file `REVERTED`.
    is_distrusted: bool,
    is_dispensable: bool,
    has_given_up: bool,
    /// Only for the properties: whether its log could not be used again, and whether the node has found that out.
    is_lost: bool,
    knows_loss: bool,
    /// Only for the properties: whether the others could commit at its last survey.
    was_dispensable: bool,
}

impl Node {
    fn votes(&self) -> bool {
        !self.is_waiting && !self.has_given_up
    }
}

/// The three nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    nodes: [Node; 3],
    faults: u8,
}

/// The model of healing.
#[derive(Debug, Clone, Copy)]
pub struct HealingModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl HealingModel {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }

    fn action(&self, node: &Node, subject: Subject) -> Action {
        let is_away = matches!(node.fault, Some(Fault::Away { .. })) && !node.is_distrusted;
        let grade = if is_away && self.has(Safeguard::Graded) { Grade::Suspicion } else { Grade::Proof };
        let mut finding = Finding::default();
        (0..node.checks).for_each(|check| finding.observe(grade, Duration::from_secs(5 * u64::from(check))));
        decide(subject, &finding)
    }

    fn check(&self, node: &mut Node) {
        if node.fault.is_none() && !node.is_distrusted {
            node.has_given_up = node.is_dispensable && !self.has(Safeguard::Rechecked);
            node.is_waiting = false;
            node.is_dispensable = false;
            node.checks = 0;
            return;
        }
        node.checks = MAX_CHECKS.min(node.checks + 1);
        let subject = match node.fault {
            _ if node.is_waiting => Subject::ClosedLog { is_dispensable: node.is_dispensable },
            Some(Fault::Away { .. }) => Subject::LogDirectory,
            Some(Fault::FlushedEntry) if self.has(Safeguard::Rewritten) => Subject::LogFile,
            _ => Subject::LiveEntries,
        };
        match self.action(node, subject) {
            Action::Retry | Action::Replace => {}
            Action::RewriteLog => {
                node.fault = None;
                node.checks = 0;
            }
            Action::Restart => {
                node.is_waiting = true;
                node.checks = 0;
            }
            Action::DistrustLog => {
                node.knows_loss = node.is_lost;
                node.is_distrusted = self.has(Safeguard::ProofSaved);
                node.fault = None;
                node.is_waiting = true;
                node.checks = 0;
            }
            Action::GiveUpLog => node.has_given_up = true,
        }
    }
}

impl Model for HealingModel {
    type State = World;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, actions: &mut Vec<(usize, Step)>) {
        use Step::*;
        let away = [true, false].map(|is_short| Fail(Fault::Away { is_short }));
        let others = [Fail(Fault::FlushedEntry), Fail(Fault::LiveEntry), Pass, Check, Survey, Restart, ToggleLag];
        actions.extend((0..3).flat_map(|at| away.into_iter().chain(others).map(move |step| (at, step))));
    }

    fn next_state(&self, world: &World, (at, step): (usize, Step)) -> Option<World> {
        let mut next = world.clone();
        let others = || world.nodes.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, node)| node);
        let node = &mut next.nodes[at];
        let must_pass = node.fault == Some(Fault::Away { is_short: true }) && node.checks >= PASSING_CHECKS;
        match step {
            _ if node.has_given_up => return None,
            Step::Fail(fault) if node.fault.is_none() && !node.is_waiting && world.faults < FAULTS => {
                next.faults += 1;
                node.fault = Some(fault);
                node.checks = 0;
                node.is_lost |= fault == Fault::LiveEntry;
            }
            Step::Pass if matches!(node.fault, Some(Fault::Away { .. })) => node.fault = None,
            Step::Check if !must_pass => {
                self.check(node);
                // A directory that is still away when the node decides may be gone for good.
                node.is_lost |= node.has_given_up && node.fault == Some(Fault::Away { is_short: false });
            }
            Step::Survey if node.is_waiting => {
                node.was_dispensable = others().all(|other| other.votes() && !other.is_lagging);
                let answer = others().all(Node::votes) && !self.has(Safeguard::OthersAppend);
                node.is_dispensable = node.was_dispensable || answer;
            }
            Step::Restart => {
                // Only a running node can rewrite its log.
                node.is_lost |= node.fault == Some(Fault::FlushedEntry);
                node.is_waiting = true;
                node.is_dispensable = false;
                node.checks = 0;
            }
            // One node that lags is enough, since the three are alike.
            Step::ToggleLag if at == 2 => node.is_lagging = !node.is_lagging,
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SOUND_LOG_KEPT, |_, world: &World| {
                world.nodes.iter().all(|node| node.is_lost || !(node.is_distrusted || node.has_given_up))
            }),
            Property::always(MAJORITY_STAYS, |_, world: &World| {
                let gone: Vec<&Node> = world.nodes.iter().filter(|node| node.has_given_up).collect();
                gone.len() <= 1 && gone.iter().all(|node| node.was_dispensable)
            }),
            Property::always(PROOF_HOLDS, |_, world: &World| {
                world.nodes.iter().all(|node| !(node.knows_loss && node.votes()))
            }),
            Property::sometimes("a node gives up a log that it has lost", |_, world: &World| {
                world.nodes.iter().any(|node| node.has_given_up)
            }),
        ]
    }
}
