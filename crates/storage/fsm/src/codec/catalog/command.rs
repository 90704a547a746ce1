//! `drover.storage.v1.CatalogCommand`.

use std::collections::BTreeSet;

use drover_catalog::{
    Audit, Bootstrap, BootstrapNode, CatalogCommand, CatalogCommandKind, Heartbeat, Planned, RegisterNode, RequestId,
};
use drover_types::{CatalogVersion, GroupId, NodeId, ReplicaId, RouteId, StoreId, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_lineage_command, encode_lineage_command};
use pb::catalog_command::Kind;
use prost::Message;

use super::parts::{
    bytes16, decode_group, decode_routes, decode_settings, decode_version, encode_group, encode_route, encode_settings,
    encode_version, map, missing, set, time,
};
use super::placement::{self, encode_nodes};
use super::standby;
use super::{access, hold, job, keyspace};

/// Encodes a catalog command.
pub fn encode(command: &CatalogCommand) -> pb::CatalogCommand {
    pb::CatalogCommand {
        request_id: command.request_id.0.to_vec().into(),
        actor: command.actor.clone(),
        now_ms: command.now.unix_ms(),
        follower_epoch: command.follower,
        hold_at: command.hold.map(Timestamp::raw),
        kind: Some(encode_kind(&command.kind)),
    }
}

/// Decodes a catalog command.
///
/// # Errors
/// If the encoder could not have produced the message.
pub fn decode(message: pb::CatalogCommand) -> Result<CatalogCommand, String> {
    Ok(CatalogCommand {
        request_id: RequestId(bytes16("the request id", &message.request_id)?),
        actor: message.actor,
        now: time(message.now_ms)?,
        follower: message.follower_epoch,
        hold: message.hold_at.map(Timestamp::from_raw),
        kind: decode_kind(message.kind.ok_or_else(missing("the kind of a catalog command"))?)?,
    })
}

fn encode_kind(kind: &CatalogCommandKind) -> Kind {
    match kind {
        CatalogCommandKind::Bootstrap(bootstrap) => Kind::Bootstrap(encode_bootstrap(bootstrap)),
        CatalogCommandKind::SplitRange { expected_version, route, key } => Kind::SplitRange(pb::SplitRange {
            expected_version: expected_version.0,
            route_id: route.0,
            key: key.clone(),
        }),
        CatalogCommandKind::RegisterNode(node) => Kind::RegisterNode(pb::RegisterNode {
            node_id: node.node.map_or(0, |id| id.0),
            store_id: node.store.0.to_vec().into(),
            address: node.address.clone(),
            admin_address: node.admin_address.clone(),
            version: Some(encode_version(node.version)),
            capabilities: node.capabilities.iter().cloned().collect(),
        }),
        CatalogCommandKind::Heartbeat(heartbeat) => Kind::Heartbeat(pb::NodeHeartbeat {
            node_id: heartbeat.node.0,
            store_id: heartbeat.store.0.to_vec().into(),
            version: Some(encode_version(heartbeat.version)),
            capabilities: heartbeat.capabilities.iter().cloned().collect(),
            serving: heartbeat.serving,
        }),
        CatalogCommandKind::DrainNode { node, on } => Kind::DrainNode(pb::DrainNode { node_id: node.0, on: *on }),
        CatalogCommandKind::RemoveNode { node } => Kind::RemoveNode(pb::RemoveNode { node_id: node.0 }),
        CatalogCommandKind::AddReplica { group, node } => {
            Kind::AddReplica(pb::AddReplica { group_id: group.0, node_id: node.0 })
        }
        CatalogCommandKind::RemoveReplicas { group, nodes } => {
            Kind::RemoveReplicas(pb::RemoveReplicas { group_id: group.0, node_ids: encode_nodes(nodes) })
        }
        CatalogCommandKind::PromoteReplica { group, node, replica } => {
            Kind::PromoteReplica(encode_step(*group, *node, *replica))
        }
        CatalogCommandKind::DropReplica { group, node, replica } => {
            Kind::DropReplica(encode_step(*group, *node, *replica))
        }
        CatalogCommandKind::Freeze => Kind::Freeze(pb::FreezeVersion {}),
        CatalogCommandKind::Unfreeze => Kind::Unfreeze(pb::UnfreezeVersion {}),
        CatalogCommandKind::ReadCompat => Kind::ReadCompat(pb::ReadCompat {}),
        CatalogCommandKind::StartJob(start) => Kind::StartJob(job::encode_start(start)),
        CatalogCommandKind::StartMerge { expected_version, route, neighbour, options } => {
            Kind::StartMerge(pb::StartMerge {
                expected_version: expected_version.0,
                route_id: route.0,
                neighbour_id: neighbour.0,
                options: Some(job::encode_options(options)),
            })
        }
        CatalogCommandKind::MergeRoutes { expected_version, left, right } => Kind::MergeRoutes(pb::MergeRoutes {
            expected_version: expected_version.0,
            left_id: left.0,
            right_id: right.0,
        }),
        CatalogCommandKind::JobEvent { job, epoch, event } => Kind::JobEvent(job::encode_event(*job, *epoch, event)),
        CatalogCommandKind::Found { bootstrap, version } => Kind::Found(pb::FoundCatalog {
            bootstrap: Some(encode_bootstrap(bootstrap)),
            version: Some(encode_version(*version)),
        }),
        CatalogCommandKind::Access(command) => Kind::Access(access::encode_command(command)),
        CatalogCommandKind::Hold(command) => hold::encode_command(command),
        CatalogCommandKind::Keyspace(command) => Kind::Keyspace(keyspace::encode_command(command)),
        CatalogCommandKind::Placement(command) => Kind::Placement(placement::encode_command(command)),
        CatalogCommandKind::Planned(planned) => Kind::Planned(Box::new(encode_planned(planned))),
        CatalogCommandKind::Audit(audit) => {
            let Audit { action, subject, details } = audit.clone();
            Kind::Audit(pb::AuditCommand { action, subject, details })
        }
        CatalogCommandKind::Standby(command) => Kind::Standby(standby::encode_command(command)),
        CatalogCommandKind::Lineage(command) => Kind::History(encode_lineage_command(command)),
        CatalogCommandKind::LeaderZones(zones) => Kind::LeaderZones(pb::LeaderZones { zones: zones.clone() }),
        CatalogCommandKind::StopWrites(stopped) => Kind::StopWrites(*stopped),
    }
}

fn decode_kind(kind: Kind) -> Result<CatalogCommandKind, String> {
    Ok(match kind {
        Kind::Bootstrap(bootstrap) => CatalogCommandKind::Bootstrap(Box::new(decode_bootstrap(bootstrap)?)),
        Kind::SplitRange(split) => CatalogCommandKind::SplitRange {
            expected_version: CatalogVersion(split.expected_version),
            route: RouteId(split.route_id),
            key: split.key,
        },
        Kind::RegisterNode(node) => CatalogCommandKind::RegisterNode(RegisterNode {
            node: (node.node_id > 0).then_some(NodeId(node.node_id)),
            store: StoreId(bytes16("the data directory's id", &node.store_id)?),
            address: node.address,
            admin_address: node.admin_address,
            version: decode_version(node.version)?,
            capabilities: set("the capabilities", node.capabilities)?,
        }),
        Kind::Heartbeat(heartbeat) => CatalogCommandKind::Heartbeat(Heartbeat {
            node: NodeId(heartbeat.node_id),
            store: StoreId(bytes16("the data directory's id", &heartbeat.store_id)?),
            version: decode_version(heartbeat.version)?,
            capabilities: set("the capabilities", heartbeat.capabilities)?,
            serving: heartbeat.serving,
        }),
        Kind::DrainNode(drain) => CatalogCommandKind::DrainNode { node: NodeId(drain.node_id), on: drain.on },
        Kind::RemoveNode(remove) => CatalogCommandKind::RemoveNode { node: NodeId(remove.node_id) },
        Kind::AddReplica(add) => {
            CatalogCommandKind::AddReplica { group: GroupId(add.group_id), node: NodeId(add.node_id) }
        }
        Kind::RemoveReplicas(remove) => CatalogCommandKind::RemoveReplicas {
            group: GroupId(remove.group_id),
            nodes: set("the nodes", remove.node_ids.into_iter().map(NodeId))?,
        },
        Kind::PromoteReplica(pb::ReplicaStep { group_id, node_id, replica_id }) => CatalogCommandKind::PromoteReplica {
            group: GroupId(group_id),
            node: NodeId(node_id),
            replica: ReplicaId(replica_id),
        },
        Kind::DropReplica(pb::ReplicaStep { group_id, node_id, replica_id }) => CatalogCommandKind::DropReplica {
            group: GroupId(group_id),
            node: NodeId(node_id),
            replica: ReplicaId(replica_id),
        },
        Kind::Freeze(pb::FreezeVersion {}) => CatalogCommandKind::Freeze,
        Kind::Unfreeze(pb::UnfreezeVersion {}) => CatalogCommandKind::Unfreeze,
        Kind::ReadCompat(pb::ReadCompat {}) => CatalogCommandKind::ReadCompat,
        Kind::StartJob(start) => CatalogCommandKind::StartJob(job::decode_start(start)?),
        Kind::StartMerge(start) => CatalogCommandKind::StartMerge {
            expected_version: CatalogVersion(start.expected_version),
            route: RouteId(start.route_id),
            neighbour: RouteId(start.neighbour_id),
            options: job::decode_options(start.options)?,
        },
        Kind::MergeRoutes(merge) => CatalogCommandKind::MergeRoutes {
            expected_version: CatalogVersion(merge.expected_version),
            left: RouteId(merge.left_id),
            right: RouteId(merge.right_id),
        },
        Kind::JobEvent(event) => job::decode_event(event)?,
        Kind::Found(found) => CatalogCommandKind::Found {
            bootstrap: Box::new(decode_bootstrap(found.bootstrap.ok_or_else(missing("the bootstrap"))?)?),
            version: decode_version(found.version)?,
        },
        Kind::Access(command) => CatalogCommandKind::Access(access::decode_command(command)?),
        Kind::Hold(command) => CatalogCommandKind::Hold(hold::decode_command(command)?),
        Kind::KeyspaceHold(command) => CatalogCommandKind::Hold(hold::decode_keyspace_hold(command)?),
        Kind::Keyspace(command) => CatalogCommandKind::Keyspace(keyspace::decode_command(command)?),
        Kind::Placement(command) => CatalogCommandKind::Placement(placement::decode_command(command)?),
        Kind::Planned(planned) => CatalogCommandKind::Planned(Box::new(decode_planned(*planned)?)),
        Kind::Audit(pb::AuditCommand { action, subject, details }) => {
            CatalogCommandKind::Audit(Audit { action, subject, details })
        }
        Kind::Standby(command) => CatalogCommandKind::Standby(standby::decode_command(command)?),
        Kind::History(command) => {
            CatalogCommandKind::Lineage(decode_lineage_command(command).map_err(|error| error.to_string())?)
        }
        Kind::LeaderZones(pb::LeaderZones { zones }) => CatalogCommandKind::LeaderZones(zones),
        Kind::StopWrites(stopped) => CatalogCommandKind::StopWrites(stopped),
    })
}

fn encode_step(group: GroupId, node: NodeId, replica: ReplicaId) -> pb::ReplicaStep {
    pb::ReplicaStep { group_id: group.0, node_id: node.0, replica_id: replica.0 }
}

fn encode_planned(planned: &Planned) -> pb::PlannedCommand {
    pb::PlannedCommand {
        term: planned.term,
        policy_revision: planned.policy_revision,
        groups: planned.groups.iter().map(|group| encode_group(group).encode_to_vec().into()).collect(),
        replaces: planned.replaces.map(|node| node.0),
        reason: planned.reason.clone(),
        command: Some(Box::new(pb::CatalogCommand { kind: Some(encode_kind(&planned.kind)), ..Default::default() })),
    }
}

fn decode_planned(message: pb::PlannedCommand) -> Result<Planned, String> {
    let kind = message.command.and_then(|command| command.kind).ok_or_else(missing("the planned command"))?;
    let group = |bytes| decode_group(pb::CatalogGroup::decode(bytes).map_err(|error| error.to_string())?);
    Ok(Planned {
        term: message.term,
        policy_revision: message.policy_revision,
        groups: message.groups.into_iter().map(group).collect::<Result<_, _>>()?,
        replaces: message.replaces.map(NodeId),
        reason: message.reason,
        kind: decode_kind(kind)?,
    })
}

fn encode_bootstrap(bootstrap: &Bootstrap) -> pb::BootstrapCatalog {
    let group = |(id, voters): (&GroupId, &BTreeSet<NodeId>)| pb::BootstrapGroup {
        group_id: id.0,
        voters: encode_nodes(voters),
    };
    let node = |(id, node): (&NodeId, &BootstrapNode)| pb::BootstrapNode {
        node_id: id.0,
        address: node.address.clone(),
        admin_address: node.admin_address.clone(),
    };
    pb::BootstrapCatalog {
        settings: Some(encode_settings(&bootstrap.settings)),
        routes: bootstrap.routes.iter().map(encode_route).collect(),
        groups: bootstrap.groups.iter().map(group).collect(),
        nodes: bootstrap.nodes.iter().map(node).collect(),
    }
}

fn decode_bootstrap(bootstrap: pb::BootstrapCatalog) -> Result<Bootstrap, String> {
    let group = |group: pb::BootstrapGroup| {
        Ok((GroupId(group.group_id), set("the voters of a group", group.voters.into_iter().map(NodeId))?))
    };
    let node = |node: pb::BootstrapNode| {
        let pb::BootstrapNode { node_id, address, admin_address } = node;
        Ok((NodeId(node_id), BootstrapNode { address, admin_address }))
    };
    Ok(Bootstrap {
        settings: decode_settings(bootstrap.settings)?,
        routes: decode_routes(bootstrap.routes)?,
        groups: map("the groups", bootstrap.groups.into_iter().map(group))?,
        nodes: map("the nodes", bootstrap.nodes.into_iter().map(node))?,
    })
}

#[cfg(test)]
mod tests {
    use drover_catalog::Version;
    use proptest::prelude::*;

    use super::super::golden::{SETTINGS, assert_command, route};
    use super::super::strategies::any_command;
    use super::*;

    #[test]
    fn golden_bytes_of_merges() {
        let expected_version = CatalogVersion(1);
        let left = RouteId(2);
        let right = RouteId(3);
        let options = drover_catalog::job::JobOptions { max_pause_ms: 4, max_bytes_per_second: 5 };
        let start = CatalogCommandKind::StartMerge { expected_version, route: left, neighbour: right, options };
        let merge = CatalogCommandKind::MergeRoutes { expected_version, left, right };
        assert_command(start, 30, &[8, 1, 16, 2, 24, 3, 34, 4, 8, 4, 16, 5]);
        assert_command(merge, 31, &[8, 1, 16, 2, 24, 3]);
    }

    #[test]
    fn golden_bytes_of_every_kind() {
        use CatalogCommandKind as Kind;
        let group = GroupId(1);
        let node = NodeId(2);
        let replica = ReplicaId(3);
        let store = StoreId([5; 16]);
        let nodes = BTreeSet::from([NodeId(2), NodeId(3)]);
        let version = Version::new(1, 2);
        let capabilities = BTreeSet::from(["x".to_owned()]);
        let address = "a".to_owned();
        let admin_address = "b".to_owned();
        let bootstrap_node = BootstrapNode { address: address.clone(), admin_address: admin_address.clone() };
        let bootstrap = Bootstrap {
            settings: SETTINGS,
            routes: vec![route()],
            groups: [(group, nodes.clone())].into(),
            nodes: [(node, bootstrap_node)].into(),
        };
        let bootstrap_bytes = [
            &[10, 12, 8, 1, 16, 2, 24, 3, 32, 4, 40, 5, 48, 6][..],
            &[18, 16, 8, 1, 18, 6, 10, 1, b'a', 18, 1, b'b', 24, 2, 32, 3, 42, 0],
            &[26, 6, 8, 1, 18, 2, 2, 3],
            &[34, 8, 8, 2, 18, 1, b'a', 26, 1, b'b'],
        ]
        .concat();
        let node_info = [&[8, 2, 18, 16][..], &[5; 16]].concat();
        let register = RegisterNode {
            node: Some(node),
            store,
            address,
            admin_address,
            version,
            capabilities: capabilities.clone(),
        };
        let heartbeat = Heartbeat { node, store, version, capabilities, serving: true };
        let split = Kind::SplitRange { expected_version: CatalogVersion(1), route: RouteId(2), key: "k".into() };
        let table: Vec<(Kind, u32, Vec<u8>)> = vec![
            (Kind::Bootstrap(Box::new(bootstrap)), 4, bootstrap_bytes),
            (split, 5, vec![8, 1, 16, 2, 26, 1, b'k']),
            (
                Kind::RegisterNode(register),
                6,
                [&node_info[..], &[26, 1, b'a', 34, 1, b'b', 42, 4, 8, 1, 16, 2, 50, 1, b'x']].concat(),
            ),
            (Kind::Heartbeat(heartbeat), 7, [&node_info[..], &[26, 4, 8, 1, 16, 2, 34, 1, b'x', 40, 1]].concat()),
            (Kind::DrainNode { node, on: true }, 8, vec![8, 2, 16, 1]),
            (Kind::RemoveNode { node }, 9, vec![8, 2]),
            (Kind::AddReplica { group, node }, 10, vec![8, 1, 16, 2]),
            (Kind::RemoveReplicas { group, nodes }, 11, vec![8, 1, 18, 2, 2, 3]),
            (Kind::PromoteReplica { group, node, replica }, 12, vec![8, 1, 16, 2, 24, 3]),
            (Kind::DropReplica { group, node, replica }, 13, vec![8, 1, 16, 2, 24, 3]),
            (Kind::Freeze, 14, vec![]),
            (Kind::Unfreeze, 15, vec![]),
            (Kind::ReadCompat, 16, vec![]),
        ];
        for (kind, field, content) in table {
            assert_command(kind, field, &content);
        }
    }

    #[test]
    fn a_history_and_its_commands_keep_their_bytes() {
        use drover_catalog::keyspace::Keyspaces;
        use drover_catalog::lineage::{Ancestor, Break, Descent, HistoryId, Lineage, LineageCommand};
        use drover_types::{ClusterId, Interval, KeyspaceId};

        let ts = crate::state::tests::ts;
        let id = HistoryId([0; 16]);
        let version = CatalogVersion(3);
        let ancestors =
            vec![Ancestor { cluster: ClusterId([0; 16]), id: None, descent: Descent::Restore, until: ts(5) }];
        let breaks = vec![Break {
            version,
            oldest: ts(6),
            ranges: vec![(KeyspaceId(1), Interval::all())],
            held: vec![ts(4)],
            readable_until: None,
        }];
        // `#` stands for an id.
        let bytes = |golden: &str| golden.replace('#', &"0".repeat(32)).into_bytes();
        let ancestor = "\x26\x0a\x20#\x18\x01\x20\x05";
        let one_break = "\x0d\x08\x03\x10\x06\x1a\x04\x08\x01\x12\x00\x22\x01\x04";

        let map = Keyspaces::default().with_breaks(breaks.clone());
        assert_eq!(drover_wire::encode_keyspaces(&map), bytes(&format!("\x7a{one_break}")));
        assert_eq!(drover_wire::decode_keyspaces(&drover_wire::encode_keyspaces(&map)).unwrap(), map);
        let lineage = Lineage {
            id: Some(id),
            upgraded_at: Some(ts(2)),
            ancestors: ancestors.clone(),
            breaks,
            ..Lineage::default()
        };
        let stored = drover_wire::encode_lineage(&lineage);
        assert_eq!(
            stored.as_ref().unwrap().encode_to_vec(),
            bytes(&format!("\x0a\x20#\x10\x02\x1a{ancestor}\x22{one_break}"))
        );
        assert_eq!(drover_wire::decode_lineage(stored).unwrap(), lineage);
        assert_eq!(drover_wire::encode_lineage(&Lineage::default()), None);

        let descend =
            LineageCommand::Descend { ancestors, ranges: vec![("k".into(), Interval::all())], follower: Some(7) };
        for (command, golden) in [
            (LineageCommand::Identify(id), "\x0a\x20#".to_owned()),
            (descend, format!("\x12\x31\x0a{ancestor}\x12\x05\x0a\x01k\x12\x00\x18\x07")),
            (LineageCommand::Enforced { version, at: ts(6) }, "\x1a\x04\x08\x03\x10\x06".to_owned()),
        ] {
            assert_command(CatalogCommandKind::Lineage(command), 110, &bytes(&golden));
        }
    }

    #[test]
    fn malformed_catalog_commands_are_rejected() {
        let good = encode(&CatalogCommand::new(RequestId([7; 16]), "a".to_owned(), CatalogCommandKind::Freeze));
        let remove = |node_ids| Some(Kind::RemoveReplicas(pb::RemoveReplicas { group_id: 1, node_ids }));
        let version = pb::SoftwareVersion { major: 1 << 16, minor: 0 };
        let node_info = |store_id: &'static [u8], version| {
            Some(Kind::Heartbeat(pb::NodeHeartbeat { store_id: store_id.into(), version, ..Default::default() }))
        };
        let table = [
            (pb::CatalogCommand { request_id: "short".into(), ..good.clone() }, "the request id has 5 bytes"),
            (pb::CatalogCommand { now_ms: 1 << 48, ..good.clone() }, "48 bits"),
            (pb::CatalogCommand { kind: None, ..good.clone() }, "the kind of a catalog command is missing"),
            (pb::CatalogCommand { kind: remove(vec![2, 1]), ..good.clone() }, "the nodes are not strictly ascending"),
            (pb::CatalogCommand { kind: remove(vec![2, 2]), ..good.clone() }, "the nodes are not strictly ascending"),
            (pb::CatalogCommand { kind: node_info(b"", Some(version)), ..good.clone() }, "id has 0 bytes"),
            (
                pb::CatalogCommand { kind: node_info(&[1; 16], Some(version)), ..good.clone() },
                "65536.0 is not a version",
            ),
            (pb::CatalogCommand { kind: node_info(&[1; 16], None), ..good }, "the version is missing"),
        ];
        for (message, words) in table {
            let error = decode(message.clone()).unwrap_err();
            assert!(error.contains(words), "{message:?}: {error}");
        }
    }

    proptest! {
        #[test]
        fn commands_round_trip(command in any_command()) {
            let bytes = encode(&command).encode_to_vec();
            prop_assert_eq!(decode(pb::CatalogCommand::decode(bytes.as_slice()).unwrap()).unwrap(), command);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            if let Ok(message) = pb::CatalogCommand::decode(bytes.as_slice()) {
                let _ = decode(message);
            }
        }
    }

    #[test]
    fn the_hold_that_a_command_depends_on_keeps_its_number() {
        let plain = CatalogCommand::new(RequestId([7; 16]), "a".to_owned(), CatalogCommandKind::Freeze);
        let conditional = CatalogCommand { hold: Some(Timestamp::from_raw(9)), ..plain };
        let message = encode(&conditional);
        assert!(message.encode_to_vec().windows(3).any(|field| field == b"\xf0\x05\x09"));
        assert_eq!(decode(message), Ok(conditional));
    }
}
