use drover_types::{GroupId, ReplicaId};
use proptest::prelude::*;

use super::*;
use crate::apply::tests::{V1, World, nodes};
use crate::{Replica, ReplicaRole};

const GROUP: GroupId = GroupId(2);
const MAX_LAG: u64 = 10;

/// A descriptor for group 2 in which node n holds replica n.
fn descriptor(replicas: &[(u64, ReplicaState)]) -> GroupDescriptor {
    let replica = |&(n, state): &(u64, ReplicaState)| {
        let role = if state == ReplicaState::Joining { ReplicaRole::Learner } else { ReplicaRole::Voter };
        (NodeId(n), Replica { id: ReplicaId(n), role, state })
    };
    GroupDescriptor { id: GROUP, replicas: replicas.iter().map(replica).collect(), next_replica: ReplicaId(9) }
}

fn raft(voters: &[&[u64]], learners: &[(u64, Option<u64>)]) -> RaftMembership {
    RaftMembership {
        voters: voters.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect(),
        learners: learners.iter().map(|(n, lag)| (NodeId(*n), *lag)).collect(),
    }
}

#[test]
fn every_difference_has_a_step() {
    use MembershipStep as Step;
    use ReplicaState::{Active, Joining, Leaving};
    let group = GROUP;
    let promoted = ReplicaId(4);
    let dropped = ReplicaId(3);
    let promote = Step::Command(CatalogCommandKind::PromoteReplica { group, node: NodeId(4), replica: promoted });
    let drop = Step::Command(CatalogCommandKind::DropReplica { group, node: NodeId(3), replica: dropped });
    let wait = |lag| Step::WaitForLearner { node: NodeId(4), lag };
    let three = [(1, Active), (2, Active), (3, Active)];
    let joins = [(1, Active), (2, Active), (3, Active), (4, Joining)];
    let leaves = [(1, Active), (2, Active), (3, Leaving)];
    let replaces = [(1, Active), (2, Active), (3, Leaving), (4, Joining)];
    let two_leave = [(1, Active), (2, Active), (3, Leaving), (4, Leaving), (5, Active)];
    type Row<'a> = (&'a [(u64, ReplicaState)], RaftMembership, MembershipStep);
    let table: Vec<Row<'_>> = vec![
        (&three, raft(&[&[1, 2, 3]], &[]), Step::None),
        (&three, raft(&[], &[]), Step::None),
        // A joint configuration is always completed first.
        (&three, raft(&[&[1, 2, 3], &[1, 2]], &[]), Step::LeaveJoint),
        (&joins, raft(&[&[1, 2, 3], &[1, 2, 3, 4]], &[(5, None)]), Step::LeaveJoint),
        // Joining.
        (&joins, raft(&[&[1, 2, 3]], &[]), Step::AddLearner(NodeId(4))),
        (&joins, raft(&[&[1, 2, 3]], &[(4, None)]), wait(None)),
        (&joins, raft(&[&[1, 2, 3]], &[(4, Some(11))]), wait(Some(11))),
        (&joins, raft(&[&[1, 2, 3]], &[(4, Some(10))]), Step::ChangeVoters(nodes([1, 2, 3, 4]))),
        (&joins, raft(&[&[1, 2, 3, 4]], &[]), promote),
        // Leaving voters are removed in one change.
        (&leaves, raft(&[&[1, 2, 3]], &[]), Step::ChangeVoters(nodes([1, 2]))),
        (&leaves, raft(&[&[1, 2]], &[(3, Some(0))]), Step::RemoveLearner(NodeId(3))),
        (&leaves, raft(&[&[1, 2]], &[]), drop),
        // A join goes first, but a lagging learner does not block a removal.
        (&replaces, raft(&[&[1, 2, 3]], &[]), Step::AddLearner(NodeId(4))),
        (&replaces, raft(&[&[1, 2, 3]], &[(4, None)]), Step::ChangeVoters(nodes([1, 2]))),
        (&replaces, raft(&[&[1, 2, 3]], &[(4, Some(0))]), Step::ChangeVoters(nodes([1, 2, 3, 4]))),
        (&two_leave, raft(&[&[1, 2, 3, 4, 5]], &[]), Step::ChangeVoters(nodes([1, 2, 5]))),
        (&two_leave, raft(&[&[1, 2, 4, 5]], &[(3, None)]), Step::RemoveLearner(NodeId(3))),
        (
            &[(1, Active), (3, Leaving)],
            raft(&[&[3]], &[(1, None)]),
            Step::WaitForLearner { node: NodeId(1), lag: None },
        ),
        // Members that the catalog does not know.
        (&three, raft(&[&[1, 2, 3, 7]], &[]), Step::ChangeVoters(nodes([1, 2, 3]))),
        (&three, raft(&[&[1, 2, 3]], &[(7, Some(0))]), Step::RemoveLearner(NodeId(7))),
        // Replicas missing from the Raft membership are restored before any removal.
        (&leaves, raft(&[&[1, 3]], &[]), Step::AddLearner(NodeId(2))),
        (&leaves, raft(&[&[1, 3]], &[(2, Some(0))]), Step::ChangeVoters(nodes([1, 2, 3]))),
        // Waiting for one learner does not block other steps.
        (&joins, raft(&[&[1, 2, 3]], &[(4, None), (7, None)]), Step::RemoveLearner(NodeId(7))),
    ];
    for (replicas, observed, expect) in table {
        let step = next_membership_step(&descriptor(replicas), &observed, MAX_LAG);
        assert_eq!(step, expect, "{replicas:?} {observed:?}");
    }
}

/// A catalog, a Raft group, and a driver between them.
struct Sim {
    world: World,
    raft: RaftMembership,
    reported: Vec<CatalogCommandKind>,
}

#[derive(Debug, Clone)]
enum Event {
    Add(u64),
    Remove(Vec<u64>),
    /// The driver executes one step.
    Step,
    /// The driver executes the same step twice.
    StepTwice,
    /// The driver crashes during a voter change.
    Crash,
    /// An old command reaches the catalog again.
    Late(prop::sample::Index),
    /// A learner catches up.
    CatchUp(u64),
    /// A learner falls behind.
    FallBehind(u64),
}

fn any_event() -> impl Strategy<Value = Event> {
    let node = 1u64..7;
    prop_oneof![
        3 => node.clone().prop_map(Event::Add),
        3 => proptest::collection::vec(node.clone(), 1..3).prop_map(Event::Remove),
        10 => Just(Event::Step),
        3 => Just(Event::StepTwice),
        3 => Just(Event::Crash),
        2 => any::<prop::sample::Index>().prop_map(Event::Late),
        3 => node.clone().prop_map(Event::CatchUp),
        1 => node.prop_map(Event::FallBehind),
    ]
}

impl Sim {
    fn new() -> Self {
        let mut world = World::stable();
        world.register_all(5..=6, V1);
        Self { world, raft: raft(&[&[1, 2, 3]], &[]), reported: Vec::new() }
    }

    fn descriptor(&self) -> GroupDescriptor {
        self.world.catalog.group(GROUP).unwrap().clone()
    }

    fn step(&self) -> MembershipStep {
        next_membership_step(&self.descriptor(), &self.raft, MAX_LAG)
    }

    fn handle(&mut self, event: Event) {
        let group = GROUP;
        match event {
            Event::Add(n) => drop(self.world.run(CatalogCommandKind::AddReplica { group, node: NodeId(n) })),
            Event::Remove(ids) => {
                let nodes = ids.into_iter().map(NodeId).collect();
                drop(self.world.run(CatalogCommandKind::RemoveReplicas { group, nodes }));
            }
            Event::Step => self.act(self.step(), false),
            Event::StepTwice => {
                let step = self.step();
                self.act(step.clone(), false);
                if !matches!(step, MembershipStep::ChangeVoters(_)) || self.raft.voters.len() == 1 {
                    self.act_again(step);
                }
            }
            Event::Crash => self.act(self.step(), true),
            Event::Late(_) if self.reported.is_empty() => {}
            Event::Late(index) => {
                let before = self.world.catalog.group(GROUP).cloned();
                let kind = index.get(&self.reported).clone();
                let _ = self.world.run(kind.clone());
                assert_eq!(self.world.catalog.group(GROUP).cloned(), before, "{kind:?} came late");
            }
            Event::CatchUp(n) => self.set_lag(n, Some(MAX_LAG)),
            Event::FallBehind(n) => self.set_lag(n, Some(MAX_LAG + 1)),
        }
    }

    fn set_lag(&mut self, n: u64, lag: Option<u64>) {
        self.raft.learners.entry(NodeId(n)).and_modify(|have| *have = lag);
    }

    /// Executes a step. With `dies`, a voter change stops in joint consensus.
    fn act(&mut self, step: MembershipStep, dies: bool) {
        match step {
            MembershipStep::ChangeVoters(next) => {
                self.check_voters(&next);
                self.raft.voters.push(next);
                if !dies {
                    self.leave_joint();
                }
            }
            MembershipStep::LeaveJoint => self.leave_joint(),
            step => self.act_again(step),
        }
    }

    /// Executes an idempotent step, or models how Raft handles a repeated voter change.
    fn act_again(&mut self, step: MembershipStep) {
        match step {
            MembershipStep::None | MembershipStep::WaitForLearner { .. } | MembershipStep::LeaveJoint => {}
            MembershipStep::AddLearner(node) if self.raft.voters.iter().any(|set| set.contains(&node)) => {}
            MembershipStep::AddLearner(node) => drop(self.raft.learners.entry(node).or_insert(None)),
            MembershipStep::RemoveLearner(node) => drop(self.raft.learners.remove(&node)),
            MembershipStep::ChangeVoters(voters) => assert_eq!(self.raft.voters, [voters]),
            MembershipStep::Command(kind) => {
                self.world.run(kind.clone()).unwrap();
                self.reported.push(kind);
            }
        }
    }

    /// Leaves joint consensus. Demoted voters become learners, which is Raft's default.
    fn leave_joint(&mut self) {
        let old = self.raft.voters[0].clone();
        let new = self.raft.voters.last().unwrap().clone();
        self.raft.learners.extend(old.difference(&new).map(|node| (*node, Some(0))));
        self.raft.learners.retain(|node, _| !new.contains(node));
        self.raft.voters = vec![new];
    }

    /// Checks the invariants of a voter change.
    fn check_voters(&self, next: &BTreeSet<NodeId>) {
        assert_eq!(self.raft.voters.len(), 1, "no second change before the first has ended");
        let now = &self.raft.voters[0];
        let added = next.difference(now).count();
        let removed = now.difference(next).count();
        assert!((added, removed) == (1, 0) || (added == 0 && removed > 0), "{now:?} to {next:?}");
        for node in next.difference(now) {
            assert!(self.raft.learners[node].is_some_and(|lag| lag <= MAX_LAG), "{node} votes before it has the log");
        }
        let descriptor = self.descriptor();
        for node in now.difference(next) {
            let state = descriptor.replicas.get(node).map(|replica| replica.state);
            assert!(matches!(state, None | Some(ReplicaState::Leaving)), "{node} lost its vote but is not leaving");
        }
    }

    /// Runs the driver to convergence, with no new commands and with learners catching up.
    fn stabilize(&mut self) {
        for _ in 0..100 {
            match self.step() {
                MembershipStep::None => return,
                MembershipStep::WaitForLearner { node, .. } => self.set_lag(node.0, Some(0)),
                step => self.act(step, false),
            }
        }
        panic!("did not converge: {:?} {:?}", self.descriptor(), self.raft);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn membership_converges_despite_crashes_and_repeats(
        events in proptest::collection::vec(any_event(), 0..80),
    ) {
        let mut sim = Sim::new();
        for event in events {
            sim.handle(event);
        }
        sim.stabilize();
        let descriptor = sim.descriptor();
        prop_assert_eq!(descriptor.in_change(), None);
        prop_assert_eq!(&sim.raft.voters, &[descriptor.active()]);
        prop_assert!(sim.raft.learners.is_empty());
    }

    #[test]
    fn membership_converges_from_any_state(
        voters in proptest::collection::btree_set(1u64..7, 1..5),
        learners in proptest::collection::btree_map(1u64..7, proptest::option::of(0u64..20), 0..3),
        joint in proptest::option::of(proptest::collection::btree_set(1u64..7, 1..5)),
        change in proptest::option::of(any_event()),
    ) {
        let mut sim = Sim::new();
        let set = |ids: BTreeSet<u64>| -> BTreeSet<NodeId> { ids.into_iter().map(NodeId).collect() };
        sim.raft.voters = [Some(voters), joint].into_iter().flatten().map(set).collect();
        let votes = |node: &NodeId| sim.raft.voters.iter().any(|set| set.contains(node));
        let learners = learners.into_iter().map(|(n, lag)| (NodeId(n), lag));
        sim.raft.learners = learners.filter(|(node, _)| !votes(node)).collect();
        if let Some(Event::Add(n)) = change {
            sim.handle(Event::Add(n));
        }
        sim.stabilize();
        prop_assert_eq!(&sim.raft.voters, &[sim.descriptor().active()]);
        prop_assert!(sim.raft.learners.is_empty());
    }
}
