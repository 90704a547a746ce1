//! Fingerprints that distinguish a retry from reuse of a request id, and one bootstrap from another.
//!
//! ```text
//! xxh3-128 of: field of the actor | tag (1) | number (8, BE) | field | …        field = length (8, BE) | bytes
//! ```
//!
//! The hash excludes the command's time, because a retry is a new entry with a new time. Hashes are persisted, so tags
//! must never be reused.

use std::collections::BTreeSet;

use drover_types::{End, Interval, NodeId};
use xxhash_rust::xxh3::xxh3_128;

use crate::access::{AccessCommand, Edit};
use crate::feed::{FeedCommand, FeedName};
use crate::job::{HandoverTerms, JobEvent};
use crate::keyspace::{KeyspaceCommand, ServedCommand};
use crate::lineage::LineageCommand;
use crate::{
    Bootstrap, CatalogCommand, CatalogCommandKind as Kind, HoldCommand, PlacementCommand, Route, RouteState, Version,
};

/// Hashes a command's operation and actor.
pub(crate) fn of_command(command: &CatalogCommand) -> u128 {
    xxh3_128(&Canonical::default().text(&command.actor).kind(&command.kind).0)
}

/// Hashes a cluster's initial configuration.
pub(crate) fn of_bootstrap(bootstrap: &Bootstrap) -> u128 {
    xxh3_128(&Canonical::default().bootstrap(bootstrap).0)
}

/// A canonical encoding: different values produce different bytes.
#[derive(Default)]
struct Canonical(Vec<u8>);

impl Canonical {
    fn kind(&mut self, kind: &Kind) -> &mut Self {
        match kind {
            Kind::Bootstrap(bootstrap) => self.tag(1).bootstrap(bootstrap),
            Kind::SplitRange { expected_version, route, key } => {
                self.tagged(2, [expected_version.0, route.0]).field(key)
            }
            Kind::RegisterNode(node) => {
                self.tagged(3, [node.node.map_or(0, |id| id.0)]).field(&node.store.0).text(&node.address);
                self.text(&node.admin_address).version(node.version).names(&node.capabilities)
            }
            Kind::Heartbeat(heartbeat) => {
                self.tagged(4, [heartbeat.node.0, heartbeat.serving.into()]).field(&heartbeat.store.0);
                self.version(heartbeat.version).names(&heartbeat.capabilities)
            }
            Kind::DrainNode { node, on } => self.tagged(5, [node.0, (*on).into()]),
            Kind::RemoveNode { node } => self.tagged(6, [node.0]),
            Kind::AddReplica { group, node } => self.tagged(7, [group.0, node.0]),
            Kind::RemoveReplicas { group, nodes } => self.tagged(8, [group.0]).nodes(nodes),
            Kind::PromoteReplica { group, node, replica } => self.tagged(9, [group.0, node.0, replica.0]),
            Kind::DropReplica { group, node, replica } => self.tagged(10, [group.0, node.0, replica.0]),
            Kind::Freeze => self.tag(11),
            Kind::Unfreeze => self.tag(12),
            Kind::ReadCompat => self.tag(13),
            // Exclude the options. The gateway node fills in defaults, and a retry may reach a node with different ones.
            Kind::StartJob(start) => {
                self.tagged(14, [start.expected_version.0, start.route.0, start.target.0]).interval(&start.interval)
            }
            Kind::StartMerge { expected_version, route, neighbour, options: _ } => {
                self.tagged(30, [expected_version.0, route.0, neighbour.0])
            }
            Kind::MergeRoutes { expected_version, left, right } => {
                self.tagged(31, [expected_version.0, left.0, right.0])
            }
            Kind::JobEvent { job, epoch, event } => {
                self.tagged(15, [job.0, epoch.is_some().into(), epoch.map_or(0, |epoch| epoch.0)]).event(event)
            }
            Kind::Found { bootstrap, .. } => self.tag(16).bootstrap(bootstrap),
            Kind::Keyspace(command) => self.tag(80).keyspace(command),
            Kind::Hold(command) => {
                self.tag(if command.keyspaces().is_empty() { 50 } else { 91 }).hold(command);
                self.each(command.keyspaces(), |out, name| out.text(name))
            }
            Kind::Access(AccessCommand::User(name, edit)) => self.edit(40, name, edit),
            Kind::Access(AccessCommand::Role(name, edit)) => self.edit(41, name, edit),
            Kind::Access(AccessCommand::CreateToken(token)) => self.tag(42).field(&token.hash.0),
            Kind::Access(AccessCommand::RevokeToken(id)) => self.tagged(43, [id.0]),
            Kind::Access(AccessCommand::ExtendToken { id, ttl_ms }) => {
                self.tagged(44, [id.0, ttl_ms.unwrap_or(u64::MAX)])
            }
            Kind::Access(AccessCommand::ImportTokens(tokens)) => {
                self.tag(45).each(tokens, |out, token| out.field(&token.hash.0))
            }
            Kind::Placement(command) => self.tag(17).placement(command),
            Kind::Planned(planned) => self.tagged(18, [planned.term, planned.policy_revision]).kind(&planned.kind),
            Kind::Lineage(LineageCommand::Descend { ancestors, ranges, .. }) => {
                self.tagged(110, [ancestors.len() as u64]);
                self.each(ancestors, |out, one| out.named([one.until.raw()], &one.cluster.to_string()));
                self.each(ranges, |out, (name, keys)| out.text(name).interval(keys))
            }
            Kind::LeaderZones(zones) => self.tag(95).each(zones, |out, zone| out.text(zone)),
            Kind::StopWrites(true) => self.tag(99),
            Kind::StopWrites(false) => self.tag(98),
            // Their replies are not recorded.
            Kind::Audit(_)
            | Kind::Standby(_)
            | Kind::Lineage(
                LineageCommand::Identify(_) | LineageCommand::DrawSecret(_) | LineageCommand::Enforced { .. },
            ) => self.tag(90),
        }
    }

    fn edit(&mut self, tag: u8, name: &str, edit: &Edit<impl ToString>) -> &mut Self {
        self.tag(tag).text(name).text(edit.name()).each(edit.items(), |out, item| out.text(&item.to_string()))
    }

    fn placement(&mut self, command: &PlacementCommand) -> &mut Self {
        match command {
            PlacementCommand::SetPolicy { setting, value } => self.named([1, *value], setting.name()),
            // The leader chooses the nodes of an unpinned group, and may choose others for a retry.
            PlacementCommand::CreateGroup { pinned: false, .. } => self.numbers([2]),
            PlacementCommand::CreateGroup { pinned: true, nodes, .. } => self.numbers([3]).nodes(nodes),
            PlacementCommand::ActivateGroup { group } => self.numbers([4, group.0]),
            PlacementCommand::RetireGroup { group, on } => self.numbers([5, group.0, (*on).into()]),
            PlacementCommand::RemoveGroup { group } => self.numbers([6, group.0]),
            PlacementCommand::PinGroup { group, on } => self.numbers([7, group.0, (*on).into()]),
            PlacementCommand::Decommission { node, on } => self.numbers([8, node.0, (*on).into()]),
            PlacementCommand::TransferLeader { group, to } => self.numbers([9, group.0, to.0]),
        }
    }

    fn hold(&mut self, command: &HoldCommand) -> &mut Self {
        match command {
            // The gateway node chose the timestamp, and chooses another for a retry.
            HoldCommand::Set { name, or_later: true, lease_ms, .. } => self.named([1, *lease_ms], name),
            HoldCommand::Set { name, at, or_later: false, lease_ms, .. } => self.named([2, at.raw(), *lease_ms], name),
            HoldCommand::Release { name } => self.named([3], name),
            HoldCommand::RetireRepository(label) => self.named([4], label),
            HoldCommand::Feed(FeedCommand::Create(feed)) => self.numbers([5, feed.id]),
            HoldCommand::Feed(FeedCommand::Drop(FeedName { owner, name })) => self.named([6], owner).text(name),
            // Their replies are not recorded.
            HoldCommand::RecordBackup(_)
            | HoldCommand::Renew { .. }
            | HoldCommand::AdvanceFloor { .. }
            | HoldCommand::Feed(FeedCommand::Update(_) | FeedCommand::Inherit(_)) => self,
        }
    }

    fn keyspace(&mut self, command: &KeyspaceCommand) -> &mut Self {
        match command {
            KeyspaceCommand::Create { name, prefix, adopt } => {
                self.named([1, adopt.map_or(2, u64::from)], name).field(prefix.as_deref().unwrap_or_default())
            }
            KeyspaceCommand::Adopt { name, max_pause_ms, max_bytes_per_second: rate } => {
                self.named([2, max_pause_ms.unwrap_or(0), rate.is_some().into(), rate.unwrap_or(0)], name)
            }
            KeyspaceCommand::SetLegacy { name, refuse } => self.named([3, (*refuse).into()], name),
            KeyspaceCommand::Drop { name } => self.named([4], name),
            KeyspaceCommand::SetPolicy { adopt } => self.numbers([5, (*adopt).into()]),
            KeyspaceCommand::Served(command) => self.served(command),
            KeyspaceCommand::If { expected, command } => {
                let state = expected.state.as_deref().unwrap_or_default();
                self.named([11, expected.id.map_or(u64::MAX, u64::from)], state).keyspace(command)
            }
            // Their replies are not recorded.
            KeyspaceCommand::DrawMarker { .. }
            | KeyspaceCommand::MarkerReserved { .. }
            | KeyspaceCommand::SetTimestampStep(_)
            | KeyspaceCommand::Advance { .. }
            | KeyspaceCommand::Tried { .. }
            | KeyspaceCommand::CompleteBootstrap => self,
        }
    }

    /// Omits timestamps, because each retry takes a fresh one.
    fn served(&mut self, command: &ServedCommand) -> &mut Self {
        match command {
            ServedCommand::Create { name, protocol, clock: _, importing, history_ms } => {
                self.named([6, (*importing).into(), *history_ms], name).text(protocol)
            }
            ServedCommand::Attach { name, restart, force } => {
                self.named([7, restart.map_or(u64::MAX, |(last, _)| last.cast_unsigned()), (*force).into()], name)
            }
            ServedCommand::Detach { name } => self.named([8], name),
            ServedCommand::SetHistory { name, history_ms } => self.named([9, *history_ms], name),
            ServedCommand::SetQuota { name, bytes } => self.named([10, bytes.unwrap_or(0)], name),
            ServedCommand::Compacted { .. } | ServedCommand::Measured { .. } => self,
        }
    }

    fn event(&mut self, event: &JobEvent) -> &mut Self {
        match event {
            JobEvent::Begin => self.tag(1),
            JobEvent::Scanned(base) => {
                self.tagged(2, [base.armed_at, (base.hash >> 64) as u64, base.hash as u64, base.rows])
            }
            JobEvent::Carve => self.tag(3),
            // Without a copy time, the encoding is the same as before the field existed.
            JobEvent::Fence { copied: None } => self.tag(4),
            JobEvent::Fence { copied: Some(copied) } => self.tagged(4, [copied.bytes, copied.ms]),
            JobEvent::Sealed => self.tag(5),
            JobEvent::CutOver => self.tag(6),
            JobEvent::HandOver(HandoverTerms { floor_ts, history_start, txn_horizon, record_horizon }) => {
                self.tagged(7, [floor_ts, history_start, txn_horizon, record_horizon].map(|at| at.raw()))
            }
            JobEvent::Activated => self.tag(8),
            JobEvent::Finish => self.tag(9),
            JobEvent::Unfence => self.tag(10),
            JobEvent::StartOver => self.tag(11),
            JobEvent::Fail { why } => self.tag(12).text(why),
            JobEvent::Retry => self.tag(13),
            JobEvent::Abandon => self.tag(14),
            JobEvent::Abandoned => self.tag(15),
            JobEvent::Pause => self.tag(16),
            JobEvent::Resume => self.tag(17),
            JobEvent::Freed => self.tag(20),
            JobEvent::Linked => self.tag(21),
            JobEvent::Held(pause) => self.tagged(18, [pause.fence.into(), pause.write_us, pause.read_us]),
            JobEvent::Adjust(to) => {
                let options = [to.max_pause_ms.map(u64::from), to.max_bytes_per_second];
                self.tagged(19, options.map(|option| option.is_some().into()));
                self.numbers(options.map(Option::unwrap_or_default))
            }
        }
    }

    fn bootstrap(&mut self, bootstrap: &Bootstrap) -> &mut Self {
        let settings = &bootstrap.settings;
        self.numbers([settings.node_ttl_ms, settings.settle_ms, settings.max_key_bytes.into()]);
        self.numbers([settings.delta_log.into(), settings.audit_log.into(), settings.request_log.into()]);
        let mut routes: Vec<&Route> = bootstrap.routes.iter().collect();
        routes.sort_by(|a, b| a.interval.start().cmp(b.interval.start()));
        self.list(routes, Self::route);
        self.list(&bootstrap.groups, |out, (group, voters)| out.numbers([group.0]).nodes(voters));
        self.list(&bootstrap.nodes, |out, (id, node)| out.named([id.0], &node.address).text(&node.admin_address))
    }

    fn route(&mut self, route: &Route) -> &mut Self {
        let state = match route.state {
            RouteState::Active => [0, 0],
            RouteState::WriteFenced { job } => [1, job.0],
        };
        self.numbers([route.id.0, route.group.0, route.shard.0]).numbers(state).interval(&route.interval)
    }

    fn interval(&mut self, interval: &Interval) -> &mut Self {
        match interval.end() {
            End::Unbounded => self.field(interval.start()).tag(0),
            End::Key(end) => self.field(interval.start()).tag(1).field(end),
        }
    }

    fn version(&mut self, version: Version) -> &mut Self {
        self.numbers([version.major.into(), version.minor.into()])
    }

    fn nodes(&mut self, nodes: &BTreeSet<NodeId>) -> &mut Self {
        self.list(nodes, |out, node| out.numbers([node.0]))
    }

    fn names(&mut self, names: &BTreeSet<String>) -> &mut Self {
        self.list(names, |out, name| out.text(name))
    }

    /// Appends the number of items, and then each of them.
    fn list<I>(&mut self, items: I, append: impl Fn(&mut Self, I::Item) -> &mut Self) -> &mut Self
    where
        I: IntoIterator<IntoIter: ExactSizeIterator>,
    {
        let items = items.into_iter();
        self.numbers([items.len() as u64]).each(items, append)
    }

    fn each<I: IntoIterator>(&mut self, items: I, append: impl Fn(&mut Self, I::Item) -> &mut Self) -> &mut Self {
        items.into_iter().fold(self, append)
    }

    fn tag(&mut self, tag: u8) -> &mut Self {
        self.bytes(&[tag])
    }

    fn tagged<const N: usize>(&mut self, tag: u8, numbers: [u64; N]) -> &mut Self {
        self.tag(tag).numbers(numbers)
    }

    fn named<const N: usize>(&mut self, numbers: [u64; N], name: &str) -> &mut Self {
        self.numbers(numbers).text(name)
    }

    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) -> &mut Self {
        self.each(numbers, |out, number| out.bytes(&number.to_be_bytes()))
    }

    fn text(&mut self, text: &str) -> &mut Self {
        self.field(text.as_bytes())
    }

    fn field(&mut self, bytes: &[u8]) -> &mut Self {
        self.numbers([bytes.len() as u64]).bytes(bytes)
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{GroupId, PhysicalMs, ReplicaId};

    use super::*;
    use crate::RegisterNode;
    use crate::apply::tests::jobs::{event, operator_event, start};
    use crate::apply::tests::merge::{merge, start_merge};
    use crate::apply::tests::{V1, bootstrap, heartbeat, node, split, unsent};
    use crate::routes::strategies::interval;

    const GOLDEN_SPLIT: u128 = 291983828524259218121951429557858014185;
    const GOLDEN_BOOTSTRAP: u128 = 32216265561760014576271282920181547553;

    /// One command of each kind, plus variants that differ in one field, and every job event.
    fn kinds() -> Vec<Kind> {
        let register = RegisterNode { address: "a".into(), admin_address: "b".into(), ..node(2, V1) };
        let group = GroupId(1);
        let node = NodeId(2);
        let replica = ReplicaId(3);
        let mut kinds = vec![
            Kind::Bootstrap(Box::default()),
            Kind::Bootstrap(Box::new(Bootstrap { nodes: bootstrap().nodes, ..Bootstrap::default() })),
            split(1, 1, "k"),
            split(1, 2, "k"),
            split(1, 1, "l"),
            Kind::RegisterNode(RegisterNode { node: None, ..register.clone() }),
            Kind::RegisterNode(RegisterNode { address: "ab".into(), admin_address: "".into(), ..register.clone() }),
            Kind::RegisterNode(register),
            heartbeat(2, V1),
            Kind::DrainNode { node, on: true },
            Kind::DrainNode { node, on: false },
            Kind::RemoveNode { node },
            Kind::AddReplica { group, node },
            Kind::RemoveReplicas { group, nodes: BTreeSet::from([node]) },
            Kind::PromoteReplica { group, node, replica },
            Kind::DropReplica { group, node, replica },
            Kind::Freeze,
            Kind::Unfreeze,
            Kind::ReadCompat,
            event(1, 0, JobEvent::Begin),
            operator_event(1, JobEvent::fail("another reason")),
        ];
        kinds.extend([(b"b", 2), (b"b", 3), (b"c", 2)].map(|(end, to)| start(1, 1, interval("a", Some(end)), to)));
        kinds.extend([start_merge(1, 1, 2), start_merge(1, 2, 1), merge(1, 1, 2), merge(1, 2, 1)]);
        kinds.extend(crate::job::all_events().into_iter().map(|one| operator_event(1, one)));
        kinds
    }

    #[test]
    fn golden_fingerprints() {
        let split = unsent(split(1, 1, "k"));
        let mut bytes = vec![0, 0, 0, 0, 0, 0, 0, 5];
        bytes.extend_from_slice(b"admin");
        bytes.extend_from_slice(&[2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, b'k']);
        assert_eq!(of_command(&split), xxh3_128(&bytes));
        assert_eq!(of_command(&split), GOLDEN_SPLIT);
        assert_eq!(of_bootstrap(&Bootstrap::default()), GOLDEN_BOOTSTRAP);
    }

    #[test]
    fn a_holds_tag_tells_whether_it_names_keyspaces() {
        let field = |byte: u8| [0, 0, 0, 0, 0, 0, 0, 1, byte];
        let hold = [&1_u64.to_be_bytes()[..], &7_u64.to_be_bytes(), &field(b'h')].concat();
        for (keyspaces, tag, end) in [(Vec::new(), 50, &[][..]), (vec!["k".to_owned()], 91, &field(b'k')[..])] {
            let set =
                HoldCommand::Set { name: "h".into(), at: Default::default(), or_later: true, lease_ms: 7, keyspaces };
            assert_eq!(Canonical::default().kind(&Kind::Hold(set)).0, [&[tag][..], &hold, end].concat());
        }
    }

    #[test]
    fn fingerprints_distinguish_requests_and_ignore_time() {
        let kinds = kinds();
        let distinct: BTreeSet<u128> = kinds.iter().cloned().map(|kind| of_command(&unsent(kind))).collect();
        assert_eq!(distinct.len(), kinds.len());
        let freeze = unsent(Kind::Freeze);
        let later = CatalogCommand { now: PhysicalMs::MAX, ..freeze.clone() };
        let other = CatalogCommand { actor: "eve".to_owned(), ..freeze.clone() };
        assert_eq!(of_command(&later), of_command(&freeze));
        assert_ne!(of_command(&other), of_command(&freeze));
    }
}
