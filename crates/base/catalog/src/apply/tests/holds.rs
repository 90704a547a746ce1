use proptest::prelude::*;

use super::*;
use crate::apply::backups::MAX_REPOSITORIES;
use crate::{Hold, LastBackup, MAX_HOLDS, legacy};

const ABSENT: Result<CatalogReply, CatalogRefusal> = Ok(CatalogReply::Done { changed: false });

fn second(n: u64) -> Timestamp {
    Timestamp::new(PhysicalMs::new(n * 1_000).unwrap(), 0)
}

fn set(name: &str, at: u64, lease_s: u64) -> HoldCommand {
    set_hold(name, second(at), false, lease_s * 1_000)
}

fn renew(name: &str, raise_to: Option<u64>, lease_s: u64) -> HoldCommand {
    HoldCommand::Renew { name: name.to_owned(), raise_to: raise_to.map(second), lease_ms: lease_s * 1_000 }
}

fn release(name: &str) -> HoldCommand {
    HoldCommand::Release { name: name.to_owned() }
}

fn advance(to: u64) -> HoldCommand {
    HoldCommand::AdvanceFloor { to: second(to) }
}

fn backup(label: &str, at: u64, period_ms: u64) -> HoldCommand {
    HoldCommand::RecordBackup(LastBackup::new(label.to_owned(), "b".to_owned(), second(at), period_ms, None))
}

pub(super) fn any_command() -> impl Strategy<Value = HoldCommand> {
    (0..7, prop::sample::select(vec!["a", "b"]), 0u64..100, 0u64..30).prop_map(|(n, name, at, lease_s)| match n {
        0 => set(name, at, lease_s),
        1 => renew(name, None, lease_s),
        2 => renew(name, Some(at), lease_s),
        3 => release(name),
        4 => backup(name, at, lease_s),
        5 => HoldCommand::RetireRepository(name.to_owned()),
        _ => advance(at),
    })
}

impl World {
    fn hold(&mut self, now_s: u64, command: HoldCommand) -> Result<CatalogReply, CatalogRefusal> {
        self.now = now_s * 1_000;
        self.run(Kind::Hold(command))
    }

    /// The timestamp and expiry of each hold, in seconds.
    fn held(&self) -> Vec<[u64; 2]> {
        self.catalog.holds().map(|hold| [hold.at.physical(), hold.expires_at].map(|ms| ms.unix_ms() / 1_000)).collect()
    }
}

/// Hazard H57.
#[test]
fn the_floor_stops_at_the_oldest_hold_until_it_ends() {
    let mut world = World::stable();
    let floor = |at| Ok(CatalogReply::GcFloor(second(at)));
    world.hold(20, set("a", 20, 100)).unwrap();
    world.hold(30, set("b", 30, 20)).unwrap();
    assert_eq!(world.hold(40, advance(39)), floor(20));
    world.hold(40, renew("a", Some(35), 100)).unwrap();
    assert_eq!(world.hold(49, advance(48)), floor(30));
    assert_eq!(world.hold(50, advance(49)), floor(35));
    world.hold(50, release("a")).unwrap();
    assert_eq!(world.audited(), "admin release-hold hold a: was at 35000.0");
    assert_eq!([49, 10].map(|to| world.hold(50, advance(to))), [floor(49), floor(49)]);
    assert!(!world.rows.keys().any(|key| matches!(key, RowKey::Hold(_))));
}

/// Hazard H57.
#[test]
fn no_hold_is_granted_on_what_may_be_collected() {
    let mut world = World::stable();
    let too_old = |at, floor| Err(CatalogRefusal::HoldTooOld { at: second(at), floor: second(floor) });
    // A leader with a retention of one second may still act on the previous cluster version.
    assert_eq!(world.hold(100, set("a", 98, 5)), too_old(98, 99));
    world.hold(100, advance(0)).unwrap();
    assert_eq!(world.hold(200, set("a", 98, 5)), too_old(98, 99));
    world.hold(200, set("a", 99, 5)).unwrap();
    world.hold(300, advance(250)).unwrap();
    assert_eq!(world.hold(300, set("a", 249, 5)), too_old(249, 250));
}

#[test]
fn a_delayed_hold_on_the_present_starts_at_the_floor_and_applies_once() {
    let mut world = World::stable();
    world.hold(100, advance(99)).unwrap();
    let kind = |at| Kind::Hold(set_hold("a", second(at), true, 5_000));
    let command = world.command(kind(90));
    let reply = world.apply(&command);
    assert_eq!(world.held(), [[99, 105]]);
    world.hold(100, release("a")).unwrap();
    assert_eq!(world.apply(&CatalogCommand { kind: kind(100), ..command }), reply);
    assert!(world.held().is_empty());
}

#[test]
fn a_renewal_never_shortens_lowers_or_recreates_a_hold() {
    let mut world = World::stable();
    world.hold(20, set("a", 20, 10)).unwrap();
    for (raise_to, lease_s, expect) in
        [(None, 1, [20, 30]), (None, 50, [20, 75]), (Some(22), 5, [22, 30]), (Some(21), 5, [22, 30])]
    {
        world.hold(25, renew("a", raise_to, lease_s)).unwrap();
        assert_eq!(world.held(), [expect]);
    }
    // The second renewal was stamped before the lease ended, but logged after the first.
    for (now, command) in [(30, renew("a", None, 9)), (29, renew("a", Some(25), 9)), (30, release("a"))] {
        assert_eq!(world.hold(now, command), ABSENT);
    }
}

#[test]
fn periodic_commands_leave_no_audit_event_reply_or_revision() {
    let mut world = World::stable();
    let revision = world.catalog.revision();
    world.hold(20, set("a", 20, 10)).unwrap();
    assert_eq!(world.audited(), "admin set-hold hold a: at 20000.0 for 10000 ms");
    let before = crate::Meta { revision, ..world.catalog.meta().unwrap().clone() };
    for command in [renew("a", None, 50), renew("a", Some(20), 5), renew("b", None, 5), advance(20)] {
        world.hold(20, command).unwrap();
        assert_eq!(world.catalog.meta(), Some(&before));
    }
}

#[test]
fn names_leases_and_the_number_of_holds_are_limited() {
    let mut world = World::stable();
    let names = ["", "a b", "a\n", "\u{9b}", &"n".repeat(129)].map(|name| set(name, 20, 5));
    for bad in names.into_iter().chain([set("a", 20, 0), renew("a", None, 366 * 86_400 + 1), release("")]) {
        assert_matches!(world.hold(20, bad), Err(CatalogRefusal::BadCommand { .. }));
    }
    for n in 0..MAX_HOLDS {
        let hold = Hold::new(n.to_string(), second(20), second(30).physical(), "admin".to_owned());
        world.write(CatalogChange::Put(CatalogRow::Hold(hold.into())));
    }
    world.catalog = Catalog::from_rows(world.rows.values().cloned()).unwrap();
    assert_eq!(world.hold(20, set("a", 20, 5)), Err(CatalogRefusal::TooManyHolds));
    world.hold(20, set("7", 20, 5)).unwrap();
    world.hold(25, set("a", 20, 5)).unwrap();
}

/// Hazard H23.
#[test]
fn a_cluster_frozen_at_0_2_logs_no_hold_command() {
    let mut world = World::new();
    world.register_all(1..=3, legacy::MOVES);
    world.run(Kind::Freeze).unwrap();
    world.register_all(1..=3, legacy::KEYSPACES);
    world.stabilize();
    let refusal = CatalogRefusal::ClusterVersionTooLow { required: legacy::KEYSPACES, have: Some(legacy::MOVES) };
    for command in [set("a", 20, 5), renew("a", None, 5), release("a"), advance(5)] {
        assert_eq!(world.catalog.check_loggable(&unsent(Kind::Hold(command.clone()))), Err(refusal.clone()));
        assert_eq!(world.hold(20, command), Err(refusal.clone()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_floor_never_falls_or_passes_a_hold(steps in prop::collection::vec((0u64..5, any_command()), 1..40)) {
        let mut world = World::stable();
        for (now, (jitter, command)) in (20..).zip(steps) {
            let before = world.catalog.gc_floor();
            let _ = world.hold(now - jitter, command);
            let floor = world.catalog.gc_floor();
            prop_assert!(floor >= before && world.catalog.holds().all(|hold| Some(hold.at) >= floor));
        }
    }
}

#[test]
fn the_last_backup_of_a_schedule_only_advances_and_stays_until_it_is_retired() {
    let mut world = World::stable();
    let others = (0..MAX_REPOSITORIES).map(|n| backup(&format!("once-{n}"), 50, 0));
    for command in [backup("a", 10, 7), backup("a", 20, 0), backup("a", 15, 9)].into_iter().chain(others) {
        world.hold(100, command).unwrap();
    }
    let kept: Vec<_> = world.catalog.last_backups().map(|last| (last.at, last.period_ms)).collect();
    assert_eq!((kept.len(), kept[0]), (MAX_REPOSITORIES, (second(20), 7)));
    for changed in [true, false] {
        assert_eq!(world.hold(100, HoldCommand::RetireRepository("a".into())), Ok(CatalogReply::Done { changed }));
    }
    assert_eq!(world.audited(), "admin retire-repository repository a: its last backup was b");
    assert!(world.hold(100, backup("s3://bucket", 1, 0)).is_err());
    assert_eq!(Kind::Hold(backup("a", 1, 0)).required_version(), Some(Version::new(0, 5)));
}

#[test]
fn a_partial_backup_advances_only_a_label_of_its_own_keys() {
    let of = |scope, at| HoldCommand::RecordBackup(LastBackup::new("a".into(), "b".into(), second(at), 0, scope));
    let unknown = None;
    let whole = Some(0);
    let part = Some(1);
    let other = Some(2);
    for (old, new, advances) in [
        (whole, part, false),
        (other, part, false),
        (part, part, true),
        (part, whole, true),
        (unknown, part, true),
        (whole, unknown, true),
    ] {
        let mut world = World::at_version(legacy::LINEAGES);
        world.hold(100, of(old, 10)).unwrap();
        assert_eq!(world.hold(100, of(new, 20)).is_ok(), advances, "{old:?} {new:?}");
        let last = world.catalog.last_backups().next().unwrap();
        assert_eq!((last.at, last.scope), if advances { (second(20), new) } else { (second(10), old) });
    }
    assert_eq!(Kind::Hold(of(whole, 1)).required_version(), Some(Version::new(0, 8)));
}

/// Hazard H61.
#[test]
fn a_command_that_depends_on_a_hold_is_refused_once_that_has_ended() {
    let set_policy = |world: &mut World, adopt: bool| {
        let command = world.command(Kind::Keyspace(crate::keyspace::KeyspaceCommand::SetPolicy { adopt }));
        CatalogCommand { hold: Some(second(20)), ..command }
    };
    for end in [release("a"), set("a", 21, 10)] {
        let mut world = World::stable();
        world.hold(20, set("a", 20, 10)).unwrap();
        let timely = set_policy(&mut world, true);
        let reply = world.apply(&timely).unwrap();

        world.hold(21, end).unwrap();
        let late = set_policy(&mut world, false);
        assert_eq!(world.apply(&late), Err(CatalogRefusal::HoldEnded { at: second(20) }));
        assert_eq!(world.apply(&timely), Ok(reply), "a retry gets the first reply");
    }
}

#[test]
fn a_hold_that_has_expired_satisfies_no_command_although_it_is_still_stored() {
    let mut world = World::stable();
    world.hold(20, set("a", 20, 10)).unwrap();
    world.now = 30_000;
    let late = CatalogCommand { hold: Some(second(20)), ..world.command(Kind::ReadCompat) };
    assert_eq!(world.apply(&late), Err(CatalogRefusal::HoldEnded { at: second(20) }));
}

#[test]
fn a_command_depends_on_a_hold_only_from_cluster_version_0_9() {
    let command = CatalogCommand { hold: Some(second(20)), ..unsent(Kind::ReadCompat) };
    let refusal = World::at_version(Version::new(0, 8)).catalog.check_loggable(&command);
    assert_matches!(refusal, Err(CatalogRefusal::ClusterVersionTooLow { .. }));
    assert_eq!(World::at_version(Version::new(0, 9)).catalog.check_loggable(&command), Ok(()));
}
