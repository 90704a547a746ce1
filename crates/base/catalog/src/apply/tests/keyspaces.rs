use std::sync::Arc;

use bytes::Bytes;
use drover_types::{Marker, Step};
use proptest::prelude::*;

use super::*;
use crate::keyspace::KeyspaceState::{self, *};
use crate::keyspace::{Expected, KeyspaceCommand as Command, KeyspaceEvent as Event, KeyspaceRecord};

const SWITCH: Event = Event::Switch { at: Timestamp::MAX, is_empty: false };
/// Every event of an adoption, in order.
static ADOPTION: [Event; 6] = [
    Event::Pause,
    SWITCH,
    Event::RecordsBounded(Timestamp::MAX),
    Event::Copied { from: None, to: None, rows: 1 },
    Event::Verified,
    Event::Purged,
];

fn marker(byte: u8) -> Bytes {
    Bytes::copy_from_slice(Marker::new([byte; 16]).as_bytes())
}

pub(super) fn create(name: &str, prefix: impl AsRef<[u8]>, adopt: Option<bool>) -> Command {
    Command::Create { name: name.to_owned(), prefix: Some(Bytes::copy_from_slice(prefix.as_ref())), adopt }
}

pub(super) fn plain(name: &str) -> Command {
    Command::Create { name: name.to_owned(), prefix: None, adopt: None }
}

fn adopt(name: &str, max_pause_ms: Option<u64>) -> Command {
    Command::Adopt { name: name.to_owned(), max_pause_ms, max_bytes_per_second: None }
}

fn legacy(name: &str, refuse: bool) -> Command {
    Command::SetLegacy { name: name.to_owned(), refuse }
}

pub(super) fn remove(name: &str) -> Command {
    Command::Drop { name: name.to_owned() }
}

/// A cluster with a reserved marker, after `commands`. At its version, keyspace ids count from 1.
pub(super) fn reserved(commands: impl IntoIterator<Item = Command>) -> World {
    let mut world = World::at_version(Version::new(0, 8));
    let first = [Command::DrawMarker { marker: marker(1) }, Command::MarkerReserved { marker: marker(1) }];
    first.into_iter().chain(commands).for_each(|command| drop(world.keyspace(command).unwrap()));
    world
}

impl World {
    pub(super) fn keyspace(&mut self, command: Command) -> Result<CatalogReply, CatalogRefusal> {
        self.run(Kind::Keyspace(command))
    }

    pub(super) fn keyspace_record(&self, id: u32) -> Arc<KeyspaceRecord> {
        Arc::clone(self.catalog.keyspace(id).unwrap())
    }

    fn keyspace_state(&self, id: u32) -> KeyspaceState {
        self.catalog.routes().unwrap().keyspaces().get(id).unwrap().state
    }

    pub(super) fn keyspace_event(&self, id: u32, event: &Event) -> Command {
        let version = self.catalog.keyspace(id).map(|record| record.keyspace.version).unwrap_or_default();
        Command::Advance { id, version, event: event.clone() }
    }

    pub(super) fn drive_keyspace(&mut self, id: u32, events: &[Event]) {
        events.iter().for_each(|event| drop(self.keyspace(self.keyspace_event(id, event)).unwrap()));
    }
}

#[test]
fn new_ids_differ_between_clusters_once_the_version_allows_it_and_old_ids_stay() {
    let ids = |first_node: u64| {
        let mut world = reserved([plain("old")]);
        world.register_all(1..=3, crate::features::RANDOM_KEYSPACE_IDS);
        world.stabilize();
        let mut rows: Vec<_> = world.catalog.rows().collect();
        for row in &mut rows {
            let CatalogRow::Node(node) = row else { continue };
            node.presence.as_mut().unwrap().store = StoreId(u128::from(first_node + node.id.0).to_be_bytes());
        }
        world.rows = rows.iter().map(|row| (row.key(), row.clone())).collect();
        world.catalog = Catalog::from_rows(rows).unwrap();
        world.keyspace(plain("a")).unwrap();
        world.keyspace(plain("b")).unwrap();
        Vec::from_iter(world.catalog.keyspaces().map(|record| record.keyspace.id))
    };
    let base = crate::keyspace::FIRST_RANDOM_ID;
    assert_eq!(ids(100), [1, base + 102, base + 103]);
    assert_eq!(ids(900), [1, base + 902, base + 903]);
}

#[test]
fn the_option_overrides_the_policy_and_a_recorded_location_overrides_both() {
    let settings = [
        (false, None, Alias),
        (true, None, Switching),
        (false, Some(true), Switching),
        (true, Some(true), Switching),
        (false, Some(false), Alias),
        (true, Some(false), Alias),
    ];
    for (policy, option, expected) in settings {
        let mut world = reserved([Command::SetPolicy { adopt: policy }, create("a", "a/", option), plain("b")]);
        assert_eq!([1, 2].map(|id| world.keyspace_state(id)), [expected, Complete]);
        for event in ADOPTION.chunks(1) {
            let recorded = (world.keyspace_record(1), world.version());
            for (policy, option, _) in settings {
                world.keyspace(Command::SetPolicy { adopt: policy }).unwrap();
                world.keyspace(create("a", "a/", option)).unwrap();
                assert_eq!((world.keyspace_record(1), world.version()), recorded);
            }
            world.keyspace(adopt("a", None)).unwrap();
            world.drive_keyspace(1, event);
        }
        assert!(!world.keyspace_record(1).has_work());
    }
}

#[test]
fn invalid_commands_are_refused_with_their_cause() {
    let mut world =
        reserved([create("a", "a/", Some(true)), create("b", "b/", Some(true)), plain("c"), plain("d"), remove("d")]);
    world.drive_keyspace(2, &ADOPTION);
    for (command, cause) in [
        (plain(""), "has 0 bytes"),
        (plain(&"x".repeat(64)), "has 64 bytes"),
        (plain("1a"), "start with a letter"),
        (plain("aB"), "only a-z"),
        (remove("default"), "always exists"),
        (create("x", "", None), "has 0 bytes"),
        (create("x", [1; 257], None), "has 257 bytes"),
        (create("x", [255], None), "0xff"),
        (create("x", "a", None), "overlaps keyspace \"a\""),
        (create("x", "a/", None), "overlaps"),
        (create("x", "b/1", None), "overlaps keyspace \"b\""),
        (plain("a"), "exists with prefix"),
        (create("c", "c/", None), "exists without a prefix"),
        (plain("d"), "being dropped"),
        (Command::Create { name: "x".to_owned(), prefix: None, adopt: Some(true) }, "needs a prefix"),
        (adopt("x", None), "no keyspace"),
        (adopt("c", None), "no prefix"),
        (adopt("a", Some(0)), "from 1 to"),
        (adopt("a", Some(1 << 32)), "from 1 to"),
        (legacy("a", true), "must be complete"),
        (legacy("c", true), "no prefix"),
        (remove("a"), "must be complete"),
        (remove("b"), "still forwards"),
        (Command::DrawMarker { marker: marker(2) }, "has changed"),
        (Command::DrawMarker { marker: "m".into() }, "invalid"),
    ] {
        let refusal = world.keyspace(command.clone()).unwrap_err().to_string();
        assert!(refusal.contains(cause), "{command:?}: {refusal}");
    }
}

/// Hazard H69.
#[test]
fn a_switch_applies_only_in_its_own_pause() {
    let mut world = reserved([create("a", "a/", Some(true))]);
    world.drive_keyspace(1, &[Event::Pause]);
    let late = [SWITCH, Event::Resume].map(|event| world.keyspace_event(1, &event));
    for event in [Event::Resume, Event::Pause, SWITCH] {
        world.drive_keyspace(1, &[event]);
        assert!(late.iter().all(|command| world.keyspace(command.clone()).is_err()));
    }
    assert!(world.keyspace(world.keyspace_event(1, &Event::Resume)).is_err(), "the switch is final");
}

/// Hazard H70.
#[test]
fn the_floor_waits_until_the_fallback_is_purged() {
    let mut world = reserved([create("a", "a/", Some(true))]);
    let held = world.keyspace_record(1).keyspace.history_start;
    let to = Timestamp::from_raw(1 << 60);
    for event in ADOPTION.chunks(1) {
        world.now += 400 * 24 * 3_600_000;
        assert_eq!(world.catalog.holds().count(), 0, "there is nothing that an operator could release");
        assert_eq!(world.run(Kind::Hold(HoldCommand::AdvanceFloor { to })), Ok(CatalogReply::GcFloor(held)));
        world.drive_keyspace(1, event);
    }
    assert_eq!(world.run(Kind::Hold(HoldCommand::AdvanceFloor { to })), Ok(CatalogReply::GcFloor(to)));
}

#[test]
fn the_bootstrap_copy_waits_for_the_last_adoption_and_a_new_one_resets_it() {
    let mut world = reserved([create("a", "a/", Some(true)), create("b", "b/", Some(true))]);
    let phase =
        |world: &World| world.catalog.keyspace_registry().map(|it| (it.bootstrap_pending, it.bootstrap_tries.attempts));
    for id in [1, 2] {
        assert!(world.keyspace(Command::CompleteBootstrap).is_err());
        world.drive_keyspace(id, &ADOPTION);
    }
    world.keyspace(Command::Tried { id: None, error: None }).unwrap();
    world.keyspace(Command::CompleteBootstrap).unwrap();
    assert!(world.keyspace(Command::CompleteBootstrap).is_err());
    assert_eq!(phase(&world), Some((false, 1)));
    world.keyspace(create("c", "c/", Some(true))).unwrap();
    assert_eq!(phase(&world), Some((true, 0)));
}

#[test]
fn progress_counts_once_and_leaves_the_map_and_the_logs_alone() {
    let mut world = reserved([create("a", "a/", Some(true))]);
    world.drive_keyspace(1, &ADOPTION[..3]);
    let meta = world.catalog.meta().cloned();
    world.keyspace(Command::Tried { id: Some(1), error: Some("down".to_owned()) }).unwrap();
    assert_eq!(world.keyspace_record(1).tries.last_error, "down");
    let copied =
        world.keyspace_event(1, &Event::Copied { from: None, to: Some(("k".into(), Timestamp::MAX)), rows: 7 });
    assert!(world.keyspace(copied.clone()).is_ok() && world.keyspace(copied).is_err());
    let record = world.keyspace_record(1);
    assert_eq!((record.rows, &*record.tries.last_error, world.catalog.meta()), (7, "", meta.as_ref()));
}

#[test]
fn a_drop_frees_the_name_and_the_prefix_but_not_the_id() {
    let mut world = reserved([create("a", "a/", None), remove("a"), create("a", "a/", Some(true))]);
    world.drive_keyspace(2, &ADOPTION[..5]);
    world.keyspace(legacy("a", true)).and_then(|_| world.keyspace(remove("a"))).unwrap();
    let purged_by = world.version();
    world.drive_keyspace(2, &[Event::Purged]);
    assert!(world.version() > purged_by, "the next step must shut out a late purge of the prefix");
    world.drive_keyspace(2, &[Event::Removed(Timestamp::ZERO)]);
    world.keyspace(create("a", "a/", None)).unwrap();
    let owner = |key: &str| world.catalog.routes().unwrap().keyspaces().of_legacy_key(key.as_bytes()).map(|it| it.id);
    assert_eq!(["a", "a/", "a/\0", "a0"].map(owner), [None, None, Some(3), None]);
}

#[test]
fn nothing_is_logged_below_the_cluster_version() {
    let mut world = World::at_version(Version::new(0, 2));
    world.run(Kind::Freeze).unwrap();
    world.register_all(1..=3, V1);
    world.stabilize();
    for command in [plain("a"), Command::SetPolicy { adopt: true }, Command::DrawMarker { marker: marker(1) }] {
        world.assert_too_new(Kind::Keyspace(command));
    }
}

#[test]
fn the_timestamp_step_needs_its_cluster_version_and_never_changes() {
    World::at_version(Version::new(0, 3)).assert_too_new(Kind::Keyspace(Command::SetTimestampStep(Step::MAX)));

    let mut world = World::stable();
    for (step, changed) in [(Step::MAX, true), (Step::ONE, false)] {
        assert_eq!(world.keyspace(Command::SetTimestampStep(step)), Ok(CatalogReply::Done { changed }));
        assert_eq!(world.catalog.keyspace_registry().unwrap().timestamp_step, Some(Step::MAX));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// [`World::apply`] also checks the invariants and the rows after each command.
    #[test]
    fn a_watcher_gets_a_whole_map_exactly_when_a_keyspace_changes(
        actions in proptest::collection::vec((0usize..13, "[ab]", "[ab]{1,2}", any::<bool>(), 1u32..4), 150),
    ) {
        let mut world = reserved([]);
        for (action, name, prefix, on, id) in actions {
            let command = match action {
                0 => create(&name, prefix, Some(on)),
                1 => adopt(&name, Some(id.into())),
                2 => legacy(&name, on),
                3 => remove(&name),
                4 => Command::CompleteBootstrap,
                5 => world.keyspace_event(id, &Event::Resume),
                6 => world.keyspace_event(id, &Event::Removed(Timestamp::ZERO)),
                _ => world.keyspace_event(id, &ADOPTION[action - 7]),
            };
            let before = world.catalog.routes().unwrap().clone();
            let _ = world.keyspace(command);
            let changed = !world.catalog.routes().unwrap().keyspaces().iter().eq(before.keyspaces().iter());
            prop_assert_eq!(world.version().0 - before.version().0, u64::from(changed));
            prop_assert_eq!(world.catalog.deltas_since(before.version()).is_none(), changed);
        }
    }
}

/// Like [`reserved`], and then upgraded so that commands may have expectations.
fn upgraded(commands: impl IntoIterator<Item = Command>) -> World {
    let mut world = reserved(commands);
    world.register_all(1..=3, crate::features::KEYSPACE_EXPECTATIONS);
    world.stabilize();
    world
}

fn expected(id: u32, state: &str) -> Expected {
    Expected { id: Some(id), state: Some(state.to_owned()) }
}

#[test]
fn the_drop_of_an_alias_is_refused_once_the_alias_has_been_adopted() {
    let mut world = upgraded([create("app", "app/", Some(false)), adopt("app", None)]);
    world.drive_keyspace(1, &ADOPTION);
    world.keyspace(legacy("app", true)).unwrap();
    let refusal = world.keyspace(remove("app").expecting(expected(1, "alias"))).unwrap_err().to_string();
    assert!(refusal.contains("its state is complete, not alias"), "{refusal}");
    assert_eq!(world.keyspace_state(1), Complete);

    world.keyspace(remove("app").expecting(expected(1, "complete"))).unwrap();
    assert_eq!(world.keyspace_state(1), Dropping);
}

#[test]
fn a_command_is_refused_for_another_keyspace_of_the_expected_name() {
    let mut world = upgraded([create("app", "a/", Some(false)), remove("app"), create("app", "b/", Some(false))]);
    for command in [remove("app"), adopt("app", None), legacy("app", false)] {
        let refusal = world.keyspace(command.expecting(expected(1, "alias"))).unwrap_err().to_string();
        assert!(refusal.contains("belongs to keyspace 2, not 1"), "{refusal}");
    }
    assert_eq!(world.keyspace_state(2), Alias);
}

#[test]
fn an_expectation_needs_a_known_state_a_named_keyspace_and_cluster_version_0_9() {
    let mut world = upgraded([plain("app")]);
    let valid = remove("app").expecting(expected(1, "complete"));
    for command in [
        remove("app").expecting(expected(1, "done")),
        plain("app").expecting(expected(1, "complete")),
        valid.clone().expecting(expected(1, "complete")),
    ] {
        assert!(matches!(world.keyspace(command), Err(CatalogRefusal::BadCommand { .. })));
    }
    World::at_version(Version::new(0, 8)).assert_too_new(Kind::Keyspace(valid));
}
