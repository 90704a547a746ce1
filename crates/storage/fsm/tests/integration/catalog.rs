//! Tests how the default group applies and stores the catalog.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_catalog::job::JobOptions;
use drover_catalog::{
    Audit, Bootstrap, BootstrapNode, CatalogCommand, CatalogCommandKind, CatalogRefusal, CatalogReply, CatalogRow,
    CatalogSettings, MOVES_RANGES, Planned, RegisterNode, RequestId, Route, RouteState, StartJob, features,
};
use drover_fsm::{Command, catalog_rows, decode_catalog_command, decode_catalog_row, encode_catalog_command};
use drover_rafttypes::{ApplyReply, ControlReply, Entry};
use drover_types::{CatalogVersion, End, GroupId, Interval, JobId, NodeId, PhysicalMs, RouteId, ShardId, StoreId};
use drover_wire::CatalogPart;
use proptest::prelude::*;

use crate::support::*;

fn command(n: u8, kind: CatalogCommandKind) -> Command {
    let now = PhysicalMs::new(u64::from(n)).unwrap();
    Command::Catalog(Box::new(CatalogCommand {
        request_id: RequestId([n; 16]),
        actor: "test".to_owned(),
        now,
        follower: None,
        hold: None,
        kind,
    }))
}

fn create() -> CatalogCommandKind {
    let route = Route {
        id: RouteId(1),
        interval: Interval::all(),
        group: GroupId::DEFAULT,
        shard: ShardId(1),
        state: RouteState::Active,
    };
    let node = BootstrapNode { address: "a:1".to_owned(), admin_address: "a:2".to_owned() };
    CatalogCommandKind::Bootstrap(Box::new(Bootstrap {
        settings: CatalogSettings { delta_log: 3, audit_log: 2, request_log: 2, ..CatalogSettings::default() },
        routes: vec![route],
        groups: BTreeMap::from([(GroupId::DEFAULT, BTreeSet::from([NodeId(1)]))]),
        nodes: BTreeMap::from([(NodeId(1), node)]),
    }))
}

fn split(version: u64, route: u64, at: u8) -> CatalogCommandKind {
    let expected_version = CatalogVersion(version);
    let route = RouteId(route);
    CatalogCommandKind::SplitRange { expected_version, route, key: vec![at].into() }
}

fn catalog_reply(reply: ApplyReply) -> Result<CatalogReply, CatalogRefusal> {
    match reply {
        ApplyReply::Catalog(catalog_reply) => *catalog_reply,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_catalog_recovers_from_its_flushed_rows() {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    let path = dir.path().join("store");
    let mut replica = Replica::open_group(&env, &path, GroupId::DEFAULT);
    catalog_reply(replica.command(command(1, create()))).unwrap();
    for n in 0..6 {
        catalog_reply(replica.command(command(n + 2, split(u64::from(n) + 1, u64::from(n) + 1, n + 10)))).unwrap();
    }
    replica.store.flush().unwrap();
    let flushed = replica.catalog.clone();
    catalog_reply(replica.command(command(9, split(7, 7, 99)))).unwrap();
    assert_eq!(replica.catalog.routes().unwrap().version(), CatalogVersion(8));
    drop(replica);
    let replica = Replica::open_group(&env, &path, GroupId::DEFAULT);
    assert_eq!(replica.catalog, flushed, "unflushed entries must be replayed from the log");
    assert_eq!(replica.catalog.routes().unwrap().count(), 7);
}

#[test]
fn an_audit_command_keeps_its_bytes_needs_version_0_6_and_applies_once() {
    let request_id = RequestId(*b"0123456789abcdef");
    let now = PhysicalMs::new(1).unwrap();
    let command = |kind| CatalogCommand { request_id, actor: "u".into(), now, follower: None, hold: None, kind };
    let audit =
        command(CatalogCommandKind::Audit(Audit { action: "a".into(), subject: "s".into(), details: "d".into() }));
    let golden =
        Bytes::from_static(b"\x0a\x100123456789abcdef\x12\x01u\x18\x01\xd2\x05\x09\x0a\x01a\x12\x01s\x1a\x01d");
    assert_eq!(encode_catalog_command(&audit).unwrap(), golden);
    assert_eq!(decode_catalog_command(golden).unwrap(), audit);
    for (minor, events) in [(5, 0), (6, 1)] {
        let CatalogCommandKind::Bootstrap(bootstrap) = create() else { unreachable!() };
        let mut catalog = drover_catalog::Catalog::default();
        let version = drover_catalog::Version::new(0, minor);
        catalog.apply(&command(CatalogCommandKind::Found { bootstrap, version })).unwrap();
        assert_eq!([(); 2].map(|()| catalog.apply(&audit).is_ok()), [events == 1; 2]);
        assert_eq!(catalog.audit().filter(|event| event.action == "a").count(), events);
    }
}

#[test]
fn the_events_of_clients_displace_only_each_other_and_leave_the_revision() {
    use drover_catalog::{Catalog, Version};

    let CatalogCommandKind::Bootstrap(mut bootstrap) = create() else { unreachable!() };
    bootstrap.settings.audit_log = 4;
    let mut catalog = Catalog::default();
    let mut run = |n: u8, kind: CatalogCommandKind| {
        let request_id = RequestId([n; 16]);
        let now = PhysicalMs::new(1).unwrap();
        catalog
            .apply(&CatalogCommand { request_id, actor: "u".into(), now, follower: None, hold: None, kind })
            .unwrap();
        assert_eq!(Catalog::from_rows(catalog.rows()).unwrap(), catalog);
        (catalog.revision(), Vec::from_iter(catalog.audit().map(|event| event.seq)))
    };
    let (revision, _) = run(1, CatalogCommandKind::Found { bootstrap, version: Version::new(0, 6) });
    let audit =
        |n: u8| CatalogCommandKind::Audit(Audit { action: "a".into(), subject: "s".into(), details: n.to_string() });
    (2..9).for_each(|n| drop(run(n, audit(n))));
    assert_eq!(run(9, audit(9)), (revision, vec![1, 8, 9]));
    assert_eq!(run(10, CatalogCommandKind::ReadCompat).1, [1, 8, 9, 10]);
    assert_eq!(run(11, audit(11)).1, [1, 9, 10, 11]);
    assert_eq!(run(12, CatalogCommandKind::ReadCompat).1, [9, 10, 11, 12]);
}

#[test]
fn a_planned_command_of_an_earlier_term_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut replica = Replica::open_group(&env(), &dir.path().join("store"), GroupId::DEFAULT);
    let CatalogCommandKind::Bootstrap(bootstrap) = create() else { unreachable!() };
    let found = CatalogCommandKind::Found { bootstrap, version: features::BASELINE };
    catalog_reply(replica.command(command(1, found))).unwrap();
    let planned = |term| CatalogCommandKind::Planned(Box::new(Planned::new(term, 0, String::new(), split(1, 1, 10))));
    let late = catalog_reply(replica.command(command(2, planned(0))));
    std::assert_matches!(late, Err(CatalogRefusal::StalePlan { .. }));
    catalog_reply(replica.command(command(3, planned(1)))).unwrap();
}

#[test]
fn a_refusal_writes_nothing_and_a_group_without_catalog_refuses_everything() {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    let mut replica = Replica::open_group(&env, &dir.path().join("default"), GroupId::DEFAULT);
    catalog_reply(replica.command(command(1, create()))).unwrap();
    let rows = replica.store.catalog_rows().unwrap();
    let catalog = replica.catalog.clone();
    let stale = catalog_reply(replica.command(command(2, split(9, 1, 10))));
    std::assert_matches!(stale, Err(CatalogRefusal::StaleVersion { .. }));
    assert_eq!((replica.store.catalog_rows().unwrap(), replica.catalog.clone()), (rows, catalog));

    let mut other = Replica::open_group(&env, &dir.path().join("other"), GroupId(7));
    let refused = other.command(command(1, create()));
    std::assert_matches!(refused, ApplyReply::Control(ControlReply::Refused(_)));
    assert_eq!(other.store.catalog_rows().unwrap(), []);
}

#[test]
fn jobs_are_listed_newest_first_from_a_given_id() {
    let dir = tempfile::tempdir().unwrap();
    let mut replica = Replica::open_group(&env(), &dir.path().join("store"), GroupId::DEFAULT);
    let CatalogCommandKind::Bootstrap(mut bootstrap) = create() else { panic!("expected a bootstrap command") };
    bootstrap.groups.insert(GroupId(2), BTreeSet::from([NodeId(1)]));
    catalog_reply(replica.command(command(1, CatalogCommandKind::Bootstrap(bootstrap)))).unwrap();
    let register = RegisterNode {
        node: Some(NodeId(1)),
        store: StoreId([1; 16]),
        address: "a:1".to_owned(),
        admin_address: "a:2".to_owned(),
        version: features::BASELINE,
        capabilities: BTreeSet::from([MOVES_RANGES.to_owned()]),
    };
    catalog_reply(replica.command(command(2, CatalogCommandKind::RegisterNode(register)))).unwrap();
    for n in 3..7u8 {
        let start = StartJob {
            expected_version: CatalogVersion::FIRST,
            route: RouteId(1),
            interval: Interval::new(vec![n], End::Key(vec![n + 1].into())).unwrap(),
            target: GroupId(2),
            options: JobOptions::default(),
        };
        catalog_reply(replica.command(command(n, CatalogCommandKind::StartJob(start)))).unwrap();
    }
    let read = |newest, limit| {
        let rows = catalog_rows(&replica.catalog, CatalogPart::Jobs { newest: JobId(newest) }, limit);
        let job = |(key, value): (Bytes, Bytes)| match decode_catalog_row(&key, value).unwrap() {
            CatalogRow::Job(job) => job.id.0,
            other => panic!("{other:?}"),
        };
        rows.into_iter().map(job).collect::<Vec<_>>()
    };
    let ids: Vec<u64> = replica.catalog.jobs().rev().map(|job| job.id.0).collect();
    assert_eq!(ids.len(), 4);
    assert_eq!(read(u64::MAX, 9), ids);
    assert_eq!(read(u64::MAX, 2), ids[..2]);
    assert_eq!(read(ids[1], 9), ids[1..]);
    assert_eq!(read(ids[2], 1), ids[2..3]);
    assert_eq!(read(ids[3] - 1, 9), [0u64; 0]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Applies conflicting, repeated and stale splits with arbitrary batch boundaries.
    #[test]
    fn batch_boundaries_change_neither_catalog_rows_nor_replies(
        splits in proptest::collection::vec((0u64..12, 1u64..8, 0u8..16, 0u8..12), 0..40),
        cuts in proptest::collection::vec(1usize..6, 40),
    ) {
        let kinds = splits.into_iter().map(|(version, route, at, id)| command(id + 2, split(version, route, at)));
        let commands = std::iter::once(command(1, create())).chain(kinds);
        let log: Vec<Entry> = commands.zip(0..).map(|(command, index)| entry(1, index, &command)).collect();
        let dir = tempfile::tempdir().unwrap();
        let env = env();
        let mut one = Replica::open_group(&env, &dir.path().join("one"), GroupId::DEFAULT);
        let mut many = Replica::open_group(&env, &dir.path().join("many"), GroupId::DEFAULT);
        let singly: Vec<ApplyReply> = log.iter().flat_map(|entry| one.apply(std::slice::from_ref(entry))).collect();
        let mut batched = Vec::new();
        let mut rest = &log[..];
        for cut in cuts {
            let (batch, tail) = rest.split_at(cut.min(rest.len()));
            batched.extend(many.apply(batch));
            rest = tail;
        }
        batched.extend(many.apply(rest));
        prop_assert_eq!(singly, batched);
        prop_assert_eq!(one.store.catalog_rows().unwrap(), many.store.catalog_rows().unwrap());
        prop_assert_eq!(&one.catalog, &many.catalog);
        prop_assert_eq!(one.digest(), many.digest());
        let reread = one.store.catalog_rows().unwrap().into_iter();
        let reread = reread.map(|(name, value)| drover_fsm::codec::catalog::row::decode(&name, value).unwrap());
        prop_assert_eq!(&drover_catalog::Catalog::from_rows(reread).unwrap(), one.catalog.as_ref());
    }
}
