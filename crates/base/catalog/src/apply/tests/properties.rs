use drover_types::{JobEpoch, JobId, ReplicaId};
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::job::all_events;
use crate::{PlacementCommand, PolicySetting};

/// A generated action. Ids are small so that most refer to existing objects.
#[derive(Debug, Clone)]
enum Action {
    Split {
        behind: u64,
        route: u64,
        key: Vec<u8>,
    },
    SplitAtKey {
        key: Vec<u8>,
    },
    Command(Kind),
    /// Moves the clock, possibly backwards.
    Tick(i64),
    /// Resends an earlier command.
    Retry(prop::sample::Index),
}

fn any_key() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(prop_oneof![Just(b'a'), Just(b'm'), Just(b't')], 0..5)
}

fn any_version() -> impl Strategy<Value = Version> + Clone {
    (1u16..3).prop_map(|minor| Version::new(1, minor))
}

fn any_placement() -> impl Strategy<Value = PlacementCommand> {
    (0..7, (1u64..5).prop_map(GroupId), (1u64..5).prop_map(NodeId), any::<bool>()).prop_map(|(n, group, node, on)| {
        match n {
            0 => PlacementCommand::SetPolicy { setting: PolicySetting::Mode, value: node.0 },
            1 => PlacementCommand::CreateGroup { founder: node, nodes: [node].into(), pinned: on },
            2 => PlacementCommand::ActivateGroup { group },
            3 => PlacementCommand::RetireGroup { group, on },
            4 => PlacementCommand::RemoveGroup { group },
            5 => PlacementCommand::PinGroup { group, on },
            _ => PlacementCommand::Decommission { node, on },
        }
    })
}

fn any_kind() -> impl Strategy<Value = Kind> {
    let group = 1u64..4;
    let id = 1u64..7;
    let replica = 1u64..8;
    let of_node = (id.clone(), any_version(), any::<bool>());
    let in_group = (group, id.clone(), replica);
    prop_oneof![
        4 => (of_node.clone(), 1u64..8, any::<bool>()).prop_map(|((n, version, own), other, named)| {
            let store = if own { store(n) } else { store(other) };
            let named = named.then_some(NodeId(n));
            Kind::RegisterNode(RegisterNode { node: named, store, ..node(n, version) })
        }),
        12 => of_node.prop_map(|(n, version, serving)| {
            Kind::Heartbeat(Heartbeat { serving, ..heartbeat_of(n, version) })
        }),
        1 => (id.clone(), any::<bool>()).prop_map(|(n, on)| Kind::DrainNode { node: NodeId(n), on }),
        1 => id.clone().prop_map(|n| Kind::RemoveNode { node: NodeId(n) }),
        4 => in_group.clone().prop_map(|(g, n, _)| Kind::AddReplica { group: GroupId(g), node: NodeId(n) }),
        3 => (in_group.clone(), proptest::option::of(id)).prop_map(|((g, a, _), b)| {
            let nodes = [Some(a), b].into_iter().flatten().map(NodeId).collect();
            Kind::RemoveReplicas { group: GroupId(g), nodes }
        }),
        4 => in_group.clone().prop_map(|(g, n, r)| {
            Kind::PromoteReplica { group: GroupId(g), node: NodeId(n), replica: ReplicaId(r) }
        }),
        4 => in_group.prop_map(|(g, n, r)| {
            Kind::DropReplica { group: GroupId(g), node: NodeId(n), replica: ReplicaId(r) }
        }),
        8 => any_placement().prop_map(Kind::Placement),
        8 => super::access::any_access(),
        8 => holds::any_command().prop_map(Kind::Hold),
        1 => Just(Kind::Freeze),
        1 => Just(Kind::Unfreeze),
        1 => Just(Kind::ReadCompat),
        3 => (1u64..4, 1u64..5, 1u64..5).prop_map(|(version, left, right)| merge::merge(version, left, right)),
        1 => (1u64..4, 1u64..5, 1u64..5).prop_map(|(version, route, into)| merge::start_merge(version, route, into)),
        3 => (any_key(), any_key(), 1u64..4, 1u64..4, 1u64..8).prop_map(|(start, end, group, route, version)| {
            jobs::start(version, route, jobs::some_interval(start, end), group)
        }),
        16 => (1u64..4, proptest::option::of(1u64..4), select(all_events())).prop_map(|(job, epoch, event)| {
            Kind::JobEvent { job: JobId(job), epoch: epoch.map(JobEpoch), event }
        }),
        1 => Just(Kind::Bootstrap(Box::new(bootstrap()))),
    ]
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        1 => (0u64..2, 1u64..9, any_key()).prop_map(|(behind, route, key)| Action::Split { behind, route, key }),
        4 => any_key().prop_map(|key| Action::SplitAtKey { key }),
        20 => any_kind().prop_map(Action::Command),
        3 => (-1_000i64..20_000).prop_map(Action::Tick),
        1 => any::<prop::sample::Index>().prop_map(Action::Retry),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any commands, the rows match the catalog, refusals change nothing, and monotonic values never decrease.
    /// [`World::apply`] checks rows, refusals, revision and clock after each command.
    #[test]
    fn invariants_hold_for_any_command_sequence(actions in proptest::collection::vec(any_action(), 1..120)) {
        let small = CatalogSettings { delta_log: 4, audit_log: 6, request_log: 5, ..CatalogSettings::default() };
        let mut world = World::with(small);
        let mut sent: Vec<CatalogCommand> = Vec::new();
        let mut replica = world.catalog.clone();
        for action in actions {
            let version = world.version();
            let split = |expected, route, key: Vec<u8>| Kind::SplitRange {
                expected_version: drover_types::CatalogVersion(expected), route, key: key.into(),
            };
            let command = match action {
                Action::Tick(ms) => {
                    world.now = world.now.saturating_add_signed(ms);
                    continue;
                }
                Action::Split { behind, route, key } => world.command(split(version.0 - behind, RouteId(route), key)),
                Action::SplitAtKey { key } => {
                    let route = world.catalog.routes().unwrap().route_of(&key).id;
                    world.command(split(version.0, route, key))
                }
                Action::Command(kind) => world.command(kind),
                Action::Retry(_) if sent.is_empty() => continue,
                Action::Retry(index) => index.get(&sent).clone(),
            };
            let before = world.catalog.clone();
            let predicted = world.catalog.dry_run(&command);
            let outcome = world.apply(&command);
            // The dry run predicts the real result.
            let (predicted_outcome, would_change) = match predicted {
                Ok((reply, changes)) => (Ok(reply), changes),
                Err(refusal) => (Err(refusal), false),
            };
            prop_assert_eq!(&predicted_outcome, &outcome);
            prop_assert!(would_change || world.catalog == before);
            let changes_map = matches!(command.kind, Kind::SplitRange { .. } | Kind::MergeRoutes { .. });
            let changed = world.catalog != before;
            prop_assert_eq!(world.version().0 - version.0, u64::from(changes_map && changed));
            prop_assert!(!changes_map || !changed || outcome.is_ok());
            let compat = |catalog: &Catalog| {
                let state = catalog.compat().unwrap();
                (state.cluster_version, state.high_water)
            };
            prop_assert!(compat(&world.catalog) >= compat(&before));
            // Another replica that applies the same entry reaches the same state.
            let other = replica.apply(&command).map(|(reply, _)| reply);
            prop_assert_eq!((&other, &replica), (&outcome, &world.catalog));
            // An immediate retry gets the same reply and changes nothing. Periodic commands are not deduplicated.
            if outcome.is_ok() && command.kind.is_recorded() {
                let after = world.catalog.clone();
                prop_assert_eq!(world.apply(&command), outcome);
                prop_assert_eq!(&world.catalog, &after);
            }
            sent.push(command);
        }
    }
}
