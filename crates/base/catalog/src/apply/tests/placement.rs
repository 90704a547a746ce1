use drover_types::{JobId, ReplicaId};

use super::jobs::{event, operator_event, start};
use super::*;
use crate::PlacementCommand::*;
use crate::job::JobEvent;
use crate::routes::strategies::interval;
use crate::{
    BalanceMode, GroupState, Holding, HostingStep, PlacementCommand, Planned, PolicySetting, hosting_steps, legacy,
};

const DATA: GroupId = GroupId(2);
const NEW: GroupId = GroupId(3);
const SPARE: NodeId = NodeId(4);
const FULL: PlacementCommand = SetPolicy { setting: PolicySetting::Mode, value: 2 };
const ADD: Kind = Kind::AddReplica { group: DATA, node: SPARE };

fn create() -> PlacementCommand {
    CreateGroup { founder: SPARE, nodes: nodes([4]), pinned: false }
}

impl World {
    fn place(&mut self, command: PlacementCommand) -> Result<CatalogReply, CatalogRefusal> {
        self.run(Kind::Placement(command))
    }

    fn planned(&self, kind: Kind) -> Planned {
        let groups = self.catalog.group(DATA).cloned().into_iter().collect();
        Planned { groups, ..Planned::new(1, self.catalog.policy().revision, "why".to_owned(), kind) }
    }

    fn run_planned(&mut self, planned: Planned) -> Result<CatalogReply, CatalogRefusal> {
        self.run(Kind::Planned(Box::new(planned)))
    }

    fn activate(&mut self) {
        self.run(Kind::PromoteReplica { group: NEW, node: SPARE, replica: ReplicaId(1) }).unwrap();
        self.place(ActivateGroup { group: NEW }).unwrap();
    }

    fn move_to(&self, target: GroupId) -> Kind {
        start(self.version().0, 1, interval("c", Some(b"m")), target.0)
    }

    fn abandon(&mut self, job: u64) {
        self.run(operator_event(job, JobEvent::Abandon)).unwrap();
        self.run(event(job, 2, JobEvent::Abandoned)).unwrap();
    }
}

#[test]
fn only_a_cluster_founded_the_new_way_balances_by_default() {
    assert_eq!(World::stable().catalog.policy().mode(), BalanceMode::Off);
    let mut world = World::default();
    world.run(Kind::Found { bootstrap: Box::new(bootstrap()), version: V1 }).unwrap();
    assert_eq!(world.catalog.policy().mode(), BalanceMode::Full);
    assert_matches!(world.run(register(1, legacy::MOVES)), Err(CatalogRefusal::VersionTooLow { .. }));
}

#[test]
fn nothing_new_is_logged_or_stored_at_version_0_2() {
    let mut world = World::new();
    world.register_all(1..=4, legacy::MOVES);
    for kind in [Kind::Placement(FULL), Kind::Placement(create()), Kind::Planned(Box::new(world.planned(ADD)))] {
        assert_eq!(Catalog::default().check_loggable(&unsent(kind.clone())), Err(CatalogRefusal::NotBootstrapped));
        world.assert_too_new(kind);
    }
    world.run(ADD).unwrap();
    world.run(world.move_to(GroupId::DEFAULT)).unwrap();
    assert_eq!(world.rows.keys().next_back(), Some(&RowKey::Job(JobId(1))));
}

#[test]
fn a_group_is_founded_once_and_destroyed_only_on_its_tombstone() {
    let mut world = World::stable();
    let before = world.catalog.topology();
    world.place(create()).unwrap();
    let founding = world.catalog.topology();
    assert!(world.run(Kind::AddReplica { group: NEW, node: NodeId(1) }).is_err());
    assert!(world.run(Kind::RemoveReplicas { group: NEW, nodes: nodes([4]) }).is_err());
    assert!(world.place(ActivateGroup { group: NEW }).is_err());
    world.activate();
    let running = world.catalog.topology();
    world.place(RetireGroup { group: NEW, on: true }).unwrap();
    world.place(RemoveGroup { group: NEW }).unwrap();
    let removed = world.catalog.topology();

    let group = NEW;
    let replica = ReplicaId(1);
    let steps = |holding: Option<Holding>| {
        let have = holding.map(|holding| (NEW, holding)).into_iter().collect();
        [&before, &founding, &running, &removed].map(|topology| hosting_steps(SPARE, &have, topology).pop())
    };
    let found = HostingStep::Found { group, replica };
    let lost = HostingStep::Lost { group, replica };
    assert_eq!(steps(None), [None, Some(found), Some(lost), None]);
    assert_eq!(steps(Some(Holding::Held(replica))), [None, None, None, Some(HostingStep::Destroy { group, replica })]);
    assert_eq!(steps(Some(Holding::Gone(replica))), [None; 4]);
    assert_matches!(world.place(create()), Ok(CatalogReply::Group(next)) if next.id == GroupId(4));
}

#[test]
fn a_group_is_removed_only_when_no_route_or_job_names_it() {
    let mut world = World::stable();
    assert_eq!(world.place(RetireGroup { group: GroupId::DEFAULT, on: true }), Err(CatalogRefusal::DefaultGroup));
    world.place(create()).unwrap();
    assert_eq!(world.place(RetireGroup { group: DATA, on: true }), Err(CatalogRefusal::LastGroup { group: DATA }));
    let not_active = |state| Err(CatalogRefusal::WrongGroupState { group: NEW, state, expected: GroupState::Active });
    assert_eq!(world.run(world.move_to(NEW)), not_active(GroupState::Creating));
    world.activate();
    let in_use = |group, by: &str| Err(CatalogRefusal::GroupInUse { group, by: by.to_owned() });
    world.place(RetireGroup { group: DATA, on: true }).unwrap();
    assert_eq!(world.place(RemoveGroup { group: DATA }), in_use(DATA, "route 1"));
    world.place(RetireGroup { group: DATA, on: false }).unwrap();

    world.run(world.move_to(NEW)).unwrap();
    world.place(RetireGroup { group: NEW, on: true }).unwrap();
    assert_eq!(world.place(RemoveGroup { group: NEW }), in_use(NEW, "job 1"));
    world.run(operator_event(1, JobEvent::Abandon)).unwrap();
    assert_eq!(world.place(RemoveGroup { group: NEW }), in_use(NEW, "job 1"));
    // The target may be lost for good, so its removal stands in for dropping the copy.
    world.run(event(1, 2, JobEvent::Freed)).unwrap();
    assert_eq!(world.run(world.move_to(NEW)), not_active(GroupState::Retiring));
    world.place(RemoveGroup { group: NEW }).unwrap();
    assert_eq!(world.catalog.job_horizon(), JobId(2));
    assert_eq!(world.run(world.move_to(NEW)), Err(CatalogRefusal::UnknownGroup { group: NEW }));
}

#[test]
fn a_stale_planned_command_is_refused() {
    let pause = |value| Kind::Placement(SetPolicy { setting: PolicySetting::Paused, value });
    let interleaved = [
        vec![pause(1)],
        vec![pause(1), pause(0)],
        vec![Kind::Placement(PinGroup { group: DATA, on: true })],
        vec![Kind::Placement(Decommission { node: NodeId(1), on: false })],
        vec![Kind::RemoveReplicas { group: DATA, nodes: nodes([1]) }],
    ];
    for commands in interleaved {
        let mut world = World::stable();
        let planned = world.planned(ADD);
        commands.iter().for_each(|kind| drop(world.run(kind.clone()).unwrap()));
        assert!(matches!(world.run_planned(planned), Err(CatalogRefusal::StalePlan { .. })), "{commands:?}");
    }
}

#[test]
fn a_replacement_is_recorded_until_one_of_its_replicas_leaves_and_an_operator_pins() {
    let mut world = World::stable();
    world.place(FULL).unwrap();
    world.run_planned(Planned { replaces: Some(NodeId(1)), ..world.planned(ADD) }).unwrap();
    assert_eq!(world.audited(), "admin add-replica group 2: replica 4 joins on node 4 (why)");
    world.run(Kind::PromoteReplica { group: DATA, node: SPARE, replica: ReplicaId(4) }).unwrap();
    let state = |world: &World| (world.catalog.placement(DATA).replacement, world.catalog.placement(DATA).pinned);
    assert_eq!(state(&world), (Some((SPARE, NodeId(1))), false));
    world.run(Kind::RemoveReplicas { group: DATA, nodes: nodes([1]) }).unwrap();
    assert_eq!(state(&world), (None, true));
}

#[test]
fn a_decommissioning_node_gets_no_replicas() {
    let mut world = World::stable();
    world.place(Decommission { node: SPARE, on: true }).unwrap();
    assert_eq!(world.run(ADD), Err(CatalogRefusal::NodeDecommissioning { node: SPARE }));
    assert_eq!(world.place(create()), Err(CatalogRefusal::NodeDecommissioning { node: SPARE }));
    world.run(Kind::RemoveNode { node: SPARE }).unwrap();
    assert!(!world.catalog.is_decommissioning(SPARE));
}

#[test]
fn a_boundary_belongs_to_the_planner_only_if_its_job_made_it() {
    let mut world = World::stable();
    world.run_planned(world.planned(world.move_to(GroupId::DEFAULT))).unwrap();
    assert_eq!([b"c", b"m"].map(|key| world.catalog.is_automatic_boundary(key)), [true, false]);
    world.abandon(1);
    for by_hand in [split(1, 1, "c"), world.move_to(GroupId::DEFAULT)] {
        let mut world = world.clone();
        world.run(by_hand).unwrap();
        assert!(!world.catalog.is_automatic_boundary(b"c"));
    }
}

#[test]
fn leader_zones_need_their_cluster_version_and_valid_names() {
    let set = |world: &mut World, zones: &[&str]| {
        let command = world.command(Kind::LeaderZones(zones.iter().map(ToString::to_string).collect()));
        let first = world.apply(&command);
        assert_eq!(world.apply(&command), first, "a retry");
        first
    };
    assert_matches!(set(&mut World::new(), &["a"]), Err(CatalogRefusal::ClusterVersionTooLow { .. }));
    let mut world = World::stable();
    for bad in [&["a", "a"][..], &["a", ""], &["a b"], &[&"z".repeat(64)]] {
        assert!(matches!(set(&mut world, bad), Err(CatalogRefusal::BadCommand { .. })), "{bad:?}");
    }
    for changed in [true, false] {
        assert_eq!(set(&mut world, &["b", "a"]), Ok(CatalogReply::Done { changed }));
    }
    assert_eq!(world.audited(), "admin set-policy leader_zones: b,a");
    assert_eq!(world.catalog.policy().leader_zones, ["b", "a"]);
}
