//! The commands and rows of `placement.proto`.

use std::collections::BTreeSet;

use drover_catalog::{CatalogRow, GroupPlacement, GroupState, PlacementCommand, Policy, PolicySetting};
use drover_types::{GroupId, NodeId};
use drover_wire::proto::storage::v1 as pb;
use pb::placement_command::Command;

use super::parts::{map, missing, set};

pub(super) fn encode_command(command: &PlacementCommand) -> pb::PlacementCommand {
    let flag = |id: u64, on: &bool| pb::PlacementFlag { id, on: *on };
    let command = match command {
        PlacementCommand::SetPolicy { setting, value } => Command::SetPolicy(encode_value((setting, value))),
        PlacementCommand::CreateGroup { founder, nodes, pinned } => {
            Command::CreateGroup(pb::CreateGroup { founder: founder.0, node_ids: encode_nodes(nodes), pinned: *pinned })
        }
        PlacementCommand::ActivateGroup { group } => Command::ActivateGroup(group.0),
        PlacementCommand::RetireGroup { group, on } => Command::RetireGroup(flag(group.0, on)),
        PlacementCommand::RemoveGroup { group } => Command::RemoveGroup(group.0),
        PlacementCommand::PinGroup { group, on } => Command::PinGroup(flag(group.0, on)),
        PlacementCommand::Decommission { node, on } => Command::Decommission(flag(node.0, on)),
        PlacementCommand::TransferLeader { group, to } => {
            Command::TransferLeader(pb::LeaderTransfer { group_id: group.0, to_node: to.0 })
        }
    };
    pb::PlacementCommand { command: Some(command) }
}

pub(super) fn decode_command(message: pb::PlacementCommand) -> Result<PlacementCommand, String> {
    Ok(match message.command.ok_or_else(missing("the kind of a placement command"))? {
        Command::SetPolicy(value) => {
            let (setting, value) = decode_value(&value)?;
            PlacementCommand::SetPolicy { setting, value }
        }
        Command::CreateGroup(pb::CreateGroup { founder, node_ids, pinned }) => {
            PlacementCommand::CreateGroup { founder: NodeId(founder), nodes: decode_nodes(node_ids)?, pinned }
        }
        Command::ActivateGroup(id) => PlacementCommand::ActivateGroup { group: GroupId(id) },
        Command::RetireGroup(flag) => PlacementCommand::RetireGroup { group: GroupId(flag.id), on: flag.on },
        Command::RemoveGroup(id) => PlacementCommand::RemoveGroup { group: GroupId(id) },
        Command::PinGroup(flag) => PlacementCommand::PinGroup { group: GroupId(flag.id), on: flag.on },
        Command::Decommission(flag) => PlacementCommand::Decommission { node: NodeId(flag.id), on: flag.on },
        Command::TransferLeader(pb::LeaderTransfer { group_id, to_node }) => {
            PlacementCommand::TransferLeader { group: GroupId(group_id), to: NodeId(to_node) }
        }
    })
}

pub(super) fn encode_policy(policy: &Policy) -> pb::CatalogPolicy {
    let values = policy.values.iter().map(encode_value).collect();
    pb::CatalogPolicy { revision: policy.revision, values, leader_zones: policy.leader_zones.clone() }
}

pub(super) fn decode_policy(message: &pb::CatalogPolicy) -> Result<CatalogRow, String> {
    let values = map("the policy's settings", message.values.iter().map(decode_value))?;
    Ok(CatalogRow::Policy(Policy { revision: message.revision, values, leader_zones: message.leader_zones.clone() }))
}

pub(super) fn encode_placement(group: GroupId, placement: &GroupPlacement) -> pb::GroupPlacement {
    pb::GroupPlacement {
        group_id: group.0,
        state: placement.state.name().to_owned(),
        first_nodes: encode_nodes(&placement.first_nodes),
        pinned: placement.pinned,
        automatic: placement.automatic,
        replacement: placement
            .replacement
            .map(|(new, old)| pb::ReplicaReplacement { new_node: new.0, old_node: old.0 }),
    }
}

pub(super) fn decode_placement(message: pb::GroupPlacement) -> Result<CatalogRow, String> {
    let mut states = [GroupState::Creating, GroupState::Active, GroupState::Retiring].into_iter();
    let placement = GroupPlacement {
        state: states.find(|state| state.name() == message.state).ok_or_else(missing("the group's state"))?,
        first_nodes: decode_nodes(message.first_nodes)?,
        pinned: message.pinned,
        automatic: message.automatic,
        replacement: message.replacement.map(|pair| (NodeId(pair.new_node), NodeId(pair.old_node))),
    };
    Ok(CatalogRow::Placement(GroupId(message.group_id), placement))
}

fn encode_value((setting, value): (&PolicySetting, &u64)) -> pb::PolicyValue {
    pb::PolicyValue { name: setting.name().to_owned(), value: *value }
}

fn decode_value(message: &pb::PolicyValue) -> Result<(PolicySetting, u64), String> {
    let setting = PolicySetting::by_name(&message.name).ok_or_else(|| format!("unknown setting {:?}", message.name))?;
    Ok((setting, message.value))
}

pub(super) fn encode_nodes(nodes: &BTreeSet<NodeId>) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

fn decode_nodes(ids: Vec<u64>) -> Result<BTreeSet<NodeId>, String> {
    set("the nodes", ids.into_iter().map(NodeId))
}

#[cfg(test)]
mod tests {
    use drover_catalog::{CatalogCommandKind as Kind, GroupDescriptor, Planned, Version};
    use prost::Message;

    use super::super::golden::{assert_command, assert_row};
    use super::*;

    const GROUP: GroupId = GroupId(3);
    const NODE: NodeId = NodeId(4);

    #[test]
    fn commands_have_golden_bytes() {
        use PlacementCommand::*;
        let mut planned = Planned::new(5, 6, "r".to_owned(), Kind::Freeze);
        planned.groups = vec![GroupDescriptor::founding(GROUP, NODE)];
        planned.replaces = Some(NODE);
        let settings = [8, 176, 234, 1, 16, 144, 78, 24, 128, 32, 32, 128, 32, 40, 144, 78, 48, 128, 8];
        let group = [8, 3, 18, 8, 8, 4, 16, 1, 24, 2, 32, 1, 24, 2];
        let found = Kind::Found { bootstrap: Box::default(), version: Version::new(0, 3) };
        assert_command(found, 19, &[&[10, 21, 10, 19][..], &settings, &[18, 2, 16, 3]].concat());
        let placement = |command, content: &[u8]| assert_command(Kind::Placement(command), 20, content);
        placement(SetPolicy { setting: PolicySetting::Mode, value: 2 }, b"\x0a\x08\x0a\x04mode\x10\x02");
        placement(CreateGroup { founder: NODE, nodes: [NODE].into(), pinned: true }, &[18, 7, 8, 4, 18, 1, 4, 24, 1]);
        placement(ActivateGroup { group: GROUP }, &[24, 3]);
        placement(RetireGroup { group: GROUP, on: true }, &[34, 4, 8, 3, 16, 1]);
        placement(RemoveGroup { group: GROUP }, &[40, 3]);
        placement(PinGroup { group: GROUP, on: true }, &[50, 4, 8, 3, 16, 1]);
        placement(Decommission { node: NODE, on: false }, &[58, 2, 8, 4]);
        placement(TransferLeader { group: GROUP, to: NODE }, &[66, 4, 8, 3, 16, 4]);
        let content = [&[8, 5, 16, 6, 26, 14][..], &group, &[32, 4, 42, 1, b'r', 50, 2, 114, 0]].concat();
        assert_command(Kind::Planned(Box::new(planned)), 21, &content);
    }

    #[test]
    fn leader_zones_have_golden_bytes() {
        let policy = Policy { leader_zones: vec!["b".to_owned(), "a".to_owned()], ..Policy::default() };
        assert_eq!(encode_policy(&policy).encode_to_vec(), b"\x1a\x01b\x1a\x01a");
        assert_command(Kind::LeaderZones(policy.leader_zones.clone()), 95, b"\x0a\x01b\x0a\x01a");
        assert_eq!(decode_policy(&encode_policy(&policy)), Ok(CatalogRow::Policy(policy)));
    }

    #[test]
    fn rows_have_golden_bytes() {
        let mut policy = Policy::default().with(PolicySetting::Mode, 2);
        policy.revision = 1;
        let placement = GroupPlacement {
            state: GroupState::Retiring,
            first_nodes: [NODE].into(),
            pinned: true,
            automatic: true,
            replacement: Some((NODE, NodeId(5))),
        };
        let placed = [&[90, 25, 8, 3, 18, 8][..], b"retiring", &[26, 1, 4, 32, 1, 40, 1, 50, 4, 8, 4, 16, 5]].concat();
        assert_row(CatalogRow::Policy(policy), &[10], b"\x52\x0c\x08\x01\x12\x08\x0a\x04mode\x10\x02");
        assert_row(CatalogRow::Placement(GROUP, placement), &[11, 0, 0, 0, 0, 0, 0, 0, 3], &placed);
        assert_row(CatalogRow::RemovedGroup(GROUP), &[12, 0, 0, 0, 0, 0, 0, 0, 3], &[96, 3]);
        assert_row(CatalogRow::Decommission(NODE), &[13, 0, 0, 0, 0, 0, 0, 0, 4], &[104, 4]);
        assert_row(CatalogRow::Boundary("k".into()), &[14, b'k'], &[114, 1, b'k']);
    }
}
