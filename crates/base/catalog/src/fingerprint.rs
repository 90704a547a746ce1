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
use crate::history::HistoryCommand;
use crate::job::{HandoverTerms, JobEvent};
use crate::keyspace::{KeyspaceCommand, ServedCommand};
use crate::{
    Bootstrap, CatalogCommand, CatalogCommandKind as Kind, HoldCommand, PlacementCommand, Route, RouteState, Version,
};

/// Hashes a command's operation and actor.
pub(crate) fn of_command(command: &CatalogCommand) -> u128 {
    let mut out = Canonical(Vec::new());
    out.field(command.actor.as_bytes());
    out.kind(&command.kind);
    xxh3_128(&out.0)
}

/// Hashes a cluster's initial configuration.
pub(crate) fn of_bootstrap(bootstrap: &Bootstrap) -> u128 {
    let mut out = Canonical(Vec::new());
    out.bootstrap(bootstrap);
    xxh3_128(&out.0)
}

/// A canonical encoding: different values produce different bytes.
struct Canonical(Vec<u8>);

impl Canonical {
    fn kind(&mut self, kind: &Kind) {
        match kind {
            Kind::Bootstrap(bootstrap) => {
                self.tag(1);
                self.bootstrap(bootstrap);
            }
            Kind::SplitRange { expected_version, route, key } => {
                self.tagged(2, [expected_version.0, route.0]);
                self.field(key);
            }
            Kind::RegisterNode(node) => {
                self.tagged(3, [node.node.map_or(0, |id| id.0)]);
                self.field(&node.store.0);
                self.field(node.address.as_bytes());
                self.field(node.admin_address.as_bytes());
                self.version(node.version);
                self.names(&node.capabilities);
            }
            Kind::Heartbeat(heartbeat) => {
                self.tagged(4, [heartbeat.node.0, heartbeat.serving.into()]);
                self.field(&heartbeat.store.0);
                self.version(heartbeat.version);
                self.names(&heartbeat.capabilities);
            }
            Kind::DrainNode { node, on } => self.tagged(5, [node.0, (*on).into()]),
            Kind::RemoveNode { node } => self.tagged(6, [node.0]),
            Kind::AddReplica { group, node } => self.tagged(7, [group.0, node.0]),
            Kind::RemoveReplicas { group, nodes } => {
                self.tagged(8, [group.0]);
                self.nodes(nodes);
            }
            Kind::PromoteReplica { group, node, replica } => self.tagged(9, [group.0, node.0, replica.0]),
            Kind::DropReplica { group, node, replica } => self.tagged(10, [group.0, node.0, replica.0]),
            Kind::Freeze => self.tag(11),
            Kind::Unfreeze => self.tag(12),
            Kind::ReadCompat => self.tag(13),
            Kind::StartJob(start) => {
                self.tagged(14, [start.expected_version.0, start.route.0, start.target.0]);
                self.interval(&start.interval);
                // Exclude the options. The gateway node fills in defaults, and a retry may reach a node with different
                // ones.
            }
            Kind::StartMerge { expected_version, route, neighbour, options: _ } => {
                self.tagged(30, [expected_version.0, route.0, neighbour.0])
            }
            Kind::MergeRoutes { expected_version, left, right } => {
                self.tagged(31, [expected_version.0, left.0, right.0])
            }
            Kind::JobEvent { job, epoch, event } => {
                self.tagged(15, [job.0, epoch.is_some().into(), epoch.map_or(0, |epoch| epoch.0)]);
                self.event(event);
            }
            Kind::Found { bootstrap, .. } => {
                self.tag(16);
                self.bootstrap(bootstrap);
            }
            Kind::Keyspace(command) => {
                self.tag(80);
                self.keyspace(command);
            }
            Kind::Hold(command) => {
                self.tag(if command.keyspaces().is_empty() { 50 } else { 91 });
                self.hold(command);
                command.keyspaces().iter().for_each(|name| self.field(name.as_bytes()));
            }
            Kind::Access(AccessCommand::User(name, edit)) => self.edit(40, name, edit),
            Kind::Access(AccessCommand::Role(name, edit)) => self.edit(41, name, edit),
            Kind::Access(AccessCommand::CreateToken(token)) => {
                self.tag(42);
                self.field(&token.hash.0);
            }
            Kind::Access(AccessCommand::RevokeToken(id)) => self.tagged(43, [id.0]),
            Kind::Access(AccessCommand::ExtendToken { id, ttl_ms }) => {
                self.tagged(44, [id.0, ttl_ms.unwrap_or(u64::MAX)])
            }
            Kind::Access(AccessCommand::ImportTokens(tokens)) => {
                self.tag(45);
                tokens.iter().for_each(|token| self.field(&token.hash.0));
            }
            Kind::Placement(command) => {
                self.tag(17);
                self.placement(command);
            }
            Kind::Planned(planned) => {
                self.tagged(18, [planned.term, planned.policy_revision]);
                self.kind(&planned.kind);
            }
            Kind::History(HistoryCommand::Descend { ancestors, ranges, .. }) => {
                self.tagged(110, [ancestors.len() as u64]);
                ancestors.iter().for_each(|one| self.named([one.until.raw()], &one.cluster.to_string()));
                for (name, keys) in ranges {
                    self.field(name.as_bytes());
                    self.interval(keys);
                }
            }
            Kind::LeaderZones(zones) => {
                self.tag(95);
                zones.iter().for_each(|zone| self.field(zone.as_bytes()));
            }
            Kind::StopWrites(true) => self.tag(99),
            Kind::StopWrites(false) => self.tag(98),
            // Their replies are not recorded.
            Kind::Audit(_)
            | Kind::Standby(_)
            | Kind::History(
                HistoryCommand::Identify(_) | HistoryCommand::DrawSecret(_) | HistoryCommand::Enforced { .. },
            ) => self.tag(90),
        }
    }

    fn edit(&mut self, tag: u8, name: &str, edit: &Edit<impl ToString>) {
        self.tag(tag);
        self.field(name.as_bytes());
        self.field(edit.name().as_bytes());
        edit.items().for_each(|item| self.field(item.to_string().as_bytes()));
    }

    fn placement(&mut self, command: &PlacementCommand) {
        match command {
            PlacementCommand::SetPolicy { setting, value } => self.named([1, *value], setting.name()),
            // The leader chooses the nodes of an unpinned group, and may choose others for a retry.
            PlacementCommand::CreateGroup { pinned: false, .. } => self.numbers([2]),
            PlacementCommand::CreateGroup { pinned: true, nodes, .. } => {
                self.numbers([3]);
                self.nodes(nodes);
            }
            PlacementCommand::ActivateGroup { group } => self.numbers([4, group.0]),
            PlacementCommand::RetireGroup { group, on } => self.numbers([5, group.0, (*on).into()]),
            PlacementCommand::RemoveGroup { group } => self.numbers([6, group.0]),
            PlacementCommand::PinGroup { group, on } => self.numbers([7, group.0, (*on).into()]),
            PlacementCommand::Decommission { node, on } => self.numbers([8, node.0, (*on).into()]),
            PlacementCommand::TransferLeader { group, to } => self.numbers([9, group.0, to.0]),
        }
    }

    fn hold(&mut self, command: &HoldCommand) {
        match command {
            // The gateway node chose the timestamp, and chooses another for a retry.
            HoldCommand::Set { name, or_later: true, lease_ms, .. } => self.named([1, *lease_ms], name),
            HoldCommand::Set { name, at, or_later: false, lease_ms, .. } => self.named([2, at.raw(), *lease_ms], name),
            HoldCommand::Release { name } => self.named([3], name),
            HoldCommand::RetireRepository(label) => self.named([4], label),
            HoldCommand::Feed(FeedCommand::Create(feed)) => self.numbers([5, feed.id]),
            HoldCommand::Feed(FeedCommand::Drop(FeedName { owner, name })) => {
                self.named([6], owner);
                self.field(name.as_bytes());
            }
            // Their replies are not recorded.
            HoldCommand::RecordBackup(_)
            | HoldCommand::Renew { .. }
            | HoldCommand::AdvanceFloor { .. }
            | HoldCommand::Feed(FeedCommand::Update(_) | FeedCommand::Inherit(_)) => {}
        }
    }

    fn keyspace(&mut self, command: &KeyspaceCommand) {
        match command {
            KeyspaceCommand::Create { name, prefix, adopt } => {
                self.named([1, adopt.map_or(2, u64::from)], name);
                self.field(prefix.as_deref().unwrap_or_default());
            }
            KeyspaceCommand::Adopt { name, max_pause_ms, max_bytes_per_second: rate } => {
                self.named([2, max_pause_ms.unwrap_or(0), rate.is_some().into(), rate.unwrap_or(0)], name)
            }
            KeyspaceCommand::SetLegacy { name, refuse } => self.named([3, (*refuse).into()], name),
            KeyspaceCommand::Drop { name } => self.named([4], name),
            KeyspaceCommand::SetPolicy { adopt } => self.numbers([5, (*adopt).into()]),
            KeyspaceCommand::Served(command) => self.served(command),
            // Their replies are not recorded.
            KeyspaceCommand::DrawMarker { .. }
            | KeyspaceCommand::MarkerReserved { .. }
            | KeyspaceCommand::SetTimestampStep(_)
            | KeyspaceCommand::Advance { .. }
            | KeyspaceCommand::Tried { .. }
            | KeyspaceCommand::CompleteBootstrap => {}
        }
    }

    /// Omits timestamps, because each retry takes a fresh one.
    fn served(&mut self, command: &ServedCommand) {
        match command {
            ServedCommand::Create { name, protocol, clock: _, importing, history_ms } => {
                self.named([6, (*importing).into(), *history_ms], name);
                self.field(protocol.as_bytes());
            }
            ServedCommand::Attach { name, restart, force } => {
                self.named([7, restart.map_or(u64::MAX, |(last, _)| last.cast_unsigned()), (*force).into()], name)
            }
            ServedCommand::Detach { name } => self.named([8], name),
            ServedCommand::SetHistory { name, history_ms } => self.named([9, *history_ms], name),
            ServedCommand::SetQuota { name, bytes } => self.named([10, bytes.unwrap_or(0)], name),
            ServedCommand::Compacted { .. } | ServedCommand::Measured { .. } => {}
        }
    }

    fn event(&mut self, event: &JobEvent) {
        match event {
            JobEvent::Begin => self.tag(1),
            JobEvent::Scanned(base) => {
                self.tagged(2, [base.armed_at, (base.hash >> 64) as u64, base.hash as u64, base.rows])
            }
            JobEvent::Carve => self.tag(3),
            JobEvent::Fence { copied } => {
                self.tag(4);
                // Without a copy time, the encoding is the same as before the field existed.
                if let Some(copied) = copied {
                    self.numbers([copied.bytes, copied.ms]);
                }
            }
            JobEvent::Sealed => self.tag(5),
            JobEvent::CutOver => self.tag(6),
            JobEvent::HandOver(terms) => {
                self.tag(7);
                let HandoverTerms { floor_ts, history_start, txn_horizon, record_horizon } = terms;
                self.numbers([floor_ts, history_start, txn_horizon, record_horizon].map(|at| at.raw()));
            }
            JobEvent::Activated => self.tag(8),
            JobEvent::Finish => self.tag(9),
            JobEvent::Unfence => self.tag(10),
            JobEvent::StartOver => self.tag(11),
            JobEvent::Fail { why } => {
                self.tag(12);
                self.field(why.as_bytes());
            }
            JobEvent::Retry => self.tag(13),
            JobEvent::Abandon => self.tag(14),
            JobEvent::Abandoned => self.tag(15),
            JobEvent::Pause => self.tag(16),
            JobEvent::Resume => self.tag(17),
            JobEvent::Freed => self.tag(20),
            JobEvent::Held(pause) => self.tagged(18, [pause.fence.into(), pause.write_us, pause.read_us]),
            JobEvent::Adjust(to) => {
                self.tag(19);
                let options = [to.max_pause_ms.map(u64::from), to.max_bytes_per_second];
                self.numbers(options.map(|option| option.is_some().into()));
                self.numbers(options.map(Option::unwrap_or_default));
            }
        }
    }

    fn bootstrap(&mut self, bootstrap: &Bootstrap) {
        let settings = &bootstrap.settings;
        self.numbers([settings.node_ttl_ms, settings.settle_ms, settings.max_key_bytes.into()]);
        self.numbers([settings.delta_log.into(), settings.audit_log.into(), settings.request_log.into()]);
        let mut routes: Vec<&Route> = bootstrap.routes.iter().collect();
        routes.sort_by(|a, b| a.interval.start().cmp(b.interval.start()));
        self.numbers([routes.len() as u64]);
        for route in routes {
            self.route(route);
        }
        self.numbers([bootstrap.groups.len() as u64]);
        for (group, voters) in &bootstrap.groups {
            self.numbers([group.0]);
            self.nodes(voters);
        }
        self.numbers([bootstrap.nodes.len() as u64]);
        for (id, node) in &bootstrap.nodes {
            self.numbers([id.0]);
            self.field(node.address.as_bytes());
            self.field(node.admin_address.as_bytes());
        }
    }

    fn route(&mut self, route: &Route) {
        self.numbers([route.id.0, route.group.0, route.shard.0]);
        self.numbers(match route.state {
            RouteState::Active => [0, 0],
            RouteState::WriteFenced { job } => [1, job.0],
        });
        self.interval(&route.interval);
    }

    fn interval(&mut self, interval: &Interval) {
        self.field(interval.start());
        match interval.end() {
            End::Unbounded => self.tag(0),
            End::Key(end) => {
                self.tag(1);
                self.field(end);
            }
        }
    }

    fn version(&mut self, version: Version) {
        self.numbers([version.major.into(), version.minor.into()]);
    }

    fn nodes(&mut self, nodes: &BTreeSet<NodeId>) {
        self.numbers([nodes.len() as u64]);
        nodes.iter().for_each(|node| self.numbers([node.0]));
    }

    fn names(&mut self, names: &BTreeSet<String>) {
        self.numbers([names.len() as u64]);
        names.iter().for_each(|name| self.field(name.as_bytes()));
    }

    fn tag(&mut self, tag: u8) {
        self.0.push(tag);
    }

    fn tagged<const N: usize>(&mut self, tag: u8, numbers: [u64; N]) {
        self.tag(tag);
        self.numbers(numbers);
    }

    fn named<const N: usize>(&mut self, numbers: [u64; N], name: &str) {
        self.numbers(numbers);
        self.field(name.as_bytes());
    }

    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        numbers.iter().for_each(|number| self.0.extend_from_slice(&number.to_be_bytes()));
    }

    fn field(&mut self, bytes: &[u8]) {
        self.numbers([bytes.len() as u64]);
        self.0.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use drover_types::{CatalogVersion, GroupId, JobEpoch, JobId, PhysicalMs, ReplicaId, RouteId, StoreId};

    use super::*;
    use crate::job::JobOptions;
    use crate::{BootstrapNode, Heartbeat, RegisterNode, RequestId, StartJob};

    const GOLDEN_SPLIT: u128 = 291983828524259218121951429557858014185;
    const GOLDEN_BOOTSTRAP: u128 = 32216265561760014576271282920181547553;

    fn command(kind: Kind) -> CatalogCommand {
        CatalogCommand::new(RequestId([7; 16]), "admin".to_owned(), kind)
    }

    /// One command of each kind, plus variants that differ in one field.
    fn kinds() -> Vec<Kind> {
        let (group, node, replica) = (GroupId(1), NodeId(2), ReplicaId(3));
        let register = RegisterNode {
            node: None,
            store: StoreId([1; 16]),
            address: "a".to_owned(),
            admin_address: "b".to_owned(),
            version: Version::new(1, 2),
            capabilities: BTreeSet::from(["x".to_owned()]),
        };
        let heartbeat = Heartbeat {
            node,
            store: StoreId([1; 16]),
            version: Version::new(1, 2),
            capabilities: BTreeSet::new(),
            serving: true,
        };
        let split = |route, key: &'static [u8]| Kind::SplitRange {
            expected_version: CatalogVersion(1),
            route: RouteId(route),
            key: Bytes::from_static(key),
        };
        let address = BootstrapNode { address: "a".to_owned(), admin_address: String::new() };
        let bootstrap = Bootstrap { nodes: BTreeMap::from([(node, address)]), ..Bootstrap::default() };
        vec![
            Kind::Bootstrap(Box::default()),
            Kind::Bootstrap(Box::new(bootstrap)),
            split(1, b"k"),
            split(2, b"k"),
            split(1, b"l"),
            Kind::RegisterNode(RegisterNode { node: Some(node), ..register.clone() }),
            Kind::RegisterNode(RegisterNode { address: "ab".into(), admin_address: "".into(), ..register.clone() }),
            Kind::RegisterNode(register),
            Kind::Heartbeat(heartbeat),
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
        ]
        .into_iter()
        .chain(jobs())
        .collect()
    }

    /// Job start commands and every job event.
    fn jobs() -> Vec<Kind> {
        let start = |target, end: &'static str| StartJob {
            expected_version: CatalogVersion(1),
            route: RouteId(1),
            interval: Interval::new("a", End::Key(end.into())).unwrap(),
            target: GroupId(target),
            options: JobOptions::default(),
        };
        let fail = |why: &str| JobEvent::Fail { why: why.to_owned() };
        let mut events = crate::job::all_events();
        events.push(fail("another reason"));
        let event = |epoch, event| Kind::JobEvent { job: JobId(1), epoch, event };
        let mut kinds =
            vec![Kind::StartJob(start(2, "b")), Kind::StartJob(start(3, "b")), Kind::StartJob(start(2, "c"))];
        for (left, right) in [(RouteId(1), RouteId(2)), (RouteId(2), RouteId(1))] {
            let (expected_version, options) = (CatalogVersion(1), JobOptions::default());
            kinds.push(Kind::StartMerge { expected_version, route: left, neighbour: right, options });
            kinds.push(Kind::MergeRoutes { expected_version, left, right });
        }
        kinds.push(event(Some(JobEpoch(0)), JobEvent::Begin));
        kinds.extend(events.into_iter().map(|one| event(None, one)));
        kinds
    }

    #[test]
    fn golden_fingerprints() {
        let split = command(kinds().swap_remove(2));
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
            let mut out = Canonical(Vec::new());
            out.kind(&Kind::Hold(set));
            assert_eq!(out.0, [&[tag][..], &hold, end].concat());
        }
    }

    #[test]
    fn fingerprints_distinguish_requests_and_ignore_time() {
        let kinds = kinds();
        let distinct: BTreeSet<u128> = kinds.iter().cloned().map(|kind| of_command(&command(kind))).collect();
        assert_eq!(distinct.len(), kinds.len());
        let freeze = command(Kind::Freeze);
        let later = CatalogCommand { now: PhysicalMs::MAX, ..freeze.clone() };
        let other = CatalogCommand { actor: "eve".to_owned(), ..freeze.clone() };
        assert_eq!(of_command(&later), of_command(&freeze));
        assert_ne!(of_command(&other), of_command(&freeze));
    }
}
