use drover_catalog::access::{AccessRow, Grant};
use drover_catalog::keyspace::KeyspaceState::{self, Alias, Complete, Copying, Dropping, Paused, Switching};
use drover_catalog::keyspace::{FreedPrefix, Keyspace, Keyspaces, Revisions, Served};
use drover_catalog::legacy;
use drover_catalog::{Catalog, CatalogRow};
use drover_types::{End, Interval, KeyspaceId, Marker};

use super::*;
use crate::catalog::rebuild;
use crate::inspection::Prefix;

pub fn marker() -> Marker {
    Marker::new([7; 16])
}

pub fn map(version: u64, id: u32, state: KeyspaceState) -> Keyspaces {
    let mut keyspace = Keyspace::new(id, "app".into(), Some("app/".into()), state);
    keyspace.switch_ts = matches!(state, Copying | Complete | Dropping).then_some(Timestamp::from_raw(5));
    Keyspaces::new(CatalogVersion(version), Some(marker().as_bytes().to_vec().into()), true, [keyspace])
}

/// `groups` describes the catalog, the fallback and the primary of keyspace 1: intact, damaged or lost, with a capital
/// letter for a side that has rows.
pub fn survivor(keyspaces: Keyspaces, groups: &str) -> Inspection {
    let replicas = (1..).zip(groups.chars()).filter(|(_, letter)| *letter != 'l').map(|(group, letter)| {
        let voters = if letter.eq_ignore_ascii_case(&'i') { INTACT } else { DAMAGED };
        let (interval, prefix) = match group {
            1 => return replica(1, voters),
            2 => (Interval::new("", End::Key("n".into())), "app/".into()),
            _ => (Interval::new("n", End::Unbounded), marker().prefix_of(KeyspaceId(1))),
        };
        let mut replica = owner(group, voters, 1);
        replica.owned[0].rows.interval = interval.unwrap();
        let prefix = Prefix { key: Key(prefix), last_commit: Timestamp::from_raw(4) };
        replica.owned[0].rows.prefixes.extend(letter.is_uppercase().then_some(prefix));
        replica
    });
    Inspection { keyspaces, ..node(1, replicas) }
}

#[test]
fn the_rows_correct_the_known_state_and_every_doubt_is_reported() {
    for (state, groups, expected) in [
        (Alias, "iIl", "alias intact"),
        (Alias, "lIl", "alias damaged"),
        (Alias, "dII", "copying intact restarts holds"),
        (Switching, "iDi", "switching damaged holds"),
        (Paused, "iIi", "switching intact holds"),
        (Paused, "liI", "copying intact restarts holds"),
        (Copying, "iII", "copying intact holds"),
        (Copying, "lII", "copying intact restarts holds"),
        (Copying, "iID", "copying damaged restarts holds"),
        (Copying, "ilI", "copying damaged restarts holds"),
        (Copying, "ill", "copying lost restarts holds"),
        (Complete, "liI", "complete intact"),
        (Complete, "ilI", "complete intact"),
        (Complete, "iil", "complete lost"),
        (Complete, "dDI", "complete intact holds"),
        (Complete, "iIl", "copying damaged restarts holds"),
        (Dropping, "iDI", "dropping intact holds"),
        (Dropping, "dII", "dropping intact holds"),
    ] {
        let plan = plan(&[survivor(map(9, 1, state), groups)], OPTIONS).unwrap();
        let planned = &plan.keyspaces[0];
        let catalog = rebuild(&Catalog::default(), &plan).unwrap();
        let record = catalog.keyspace(1).unwrap();
        let mut words = vec![record.keyspace.state.name(), planned.condition.name()];
        words.extend(planned.restarts.then_some("restarts"));
        words.extend(record.holds_gc.then_some("holds"));
        assert_eq!(words.join(" "), expected, "{state:?} {groups}");
        assert_eq!(catalog.gc_floor(), record.holds_gc.then_some(record.keyspace.history_start));
        assert!(catalog.at_least(legacy::KEYSPACES) && plan.catalog_version.0 > 9);
        assert_eq!(Plan::decode(&plan.encode()).unwrap(), plan);
    }
}

#[test]
fn the_timestamp_step_outlives_the_catalog() {
    let mut keyspace = Keyspace::new(1, "etcd".into(), None, Complete);
    keyspace.served = Some(Served::new("etcd".into(), true, Some(Revisions::new(1, Timestamp::from_raw(16), 16, 0))));
    let map = Keyspaces::new(CatalogVersion(9), Some(marker().as_bytes().to_vec().into()), true, [keyspace]);
    let catalog = rebuild(&Catalog::default(), &plan(&[survivor(map, "liI")], OPTIONS).unwrap()).unwrap();
    assert_eq!(catalog.keyspace_registry().unwrap().timestamp_step, drover_types::Step::new(16));
    assert!(catalog.at_least(legacy::SERVED));
}

#[test]
fn a_recovery_records_its_descent_and_the_breaks_outlive_the_catalog() {
    use drover_catalog::lineage::{Break, Descent};
    let oldest = Timestamp::from_raw(1 << 60);
    let breaks = vec![Break::of_all_keys(CatalogVersion(8), oldest)];
    let plan = plan(&[survivor(map(9, 1, Complete).with_breaks(breaks.clone()), "liI")], OPTIONS).unwrap();
    let lineage = |catalog: &Catalog| catalog.keyspace_registry().unwrap().lineage.clone();
    let catalog = rebuild(&Catalog::default(), &plan).unwrap();
    assert!(plan.ceiling > oldest && catalog.routes().unwrap().keyspaces().breaks()[..1] == breaks);
    let parent = lineage(&catalog).ancestors[0];
    assert_eq!((parent.cluster, parent.id, parent.descent), (plan.old_cluster, None, Descent::Recovery));

    // Its cluster version is what the keyspaces prove, so the next recovery may not write a history.
    assert!(!catalog.at_least(legacy::LINEAGES));
    assert_eq!(lineage(&rebuild(&catalog, &plan).unwrap()), lineage(&catalog));
}

#[test]
fn a_recovery_refuses_what_no_survivor_can_have_issued_as_far_as_the_cluster_version_allows() {
    use drover_catalog::lineage::Break;
    let ms = |ms: u64| Timestamp::from_raw(ms << 16);
    let recover = |cluster_version, keyspaces| {
        let catalog = Some(CatalogSummary { cluster_version, ..Default::default() });
        let replicas = [Replica { catalog, highest: ms(50), ..replica(1, INTACT) }, owner(2, INTACT, 1)];
        let plan = plan(&[Inspection { clock: ms(90), keyspaces, ..node(1, replicas) }], OPTIONS).unwrap();
        assert_eq!(Plan::decode(&plan.encode()).unwrap(), plan);
        plan
    };
    for (version, expected) in [
        (None, [false, true, false]),
        (Some((0, 9)), [false, true, false]),
        (Some((0, 8)), [true, true, false]),
        (Some((0, 7)), [false; 3]),
    ] {
        let plan = recover(version, Keyspaces::default());
        let catalog = rebuild(&Catalog::default(), &plan).unwrap();
        let breaks = catalog.routes().unwrap().keyspaces().breaks();
        let refused = [ms(50), ms(51), plan.ceiling].map(|at| breaks.iter().any(|one| one.refuses(at)));
        assert_eq!(refused, expected, "{version:?}");
        assert_eq!(catalog.keyspace_registry().unwrap().lineage.ancestors[0].until, ms(50));
    }

    let pending = Break::of_all_keys(CatalogVersion(8), Timestamp::MAX);
    let plan = recover(None, map(9, 1, Complete).with_breaks(vec![pending]));
    assert!(plan.keyspace_map.breaks().is_sorted_by_key(|one| one.oldest));
}

#[test]
fn a_recovery_skips_the_ids_of_keyspaces_that_the_survivors_may_have_missed() {
    for known in [1, 1 << 22] {
        let plan = plan(&[survivor(map(9, known, Complete), "lii")], OPTIONS).unwrap();
        let catalog = rebuild(&Catalog::default(), &plan).unwrap();
        assert!(catalog.keyspace(known).is_some() && catalog.keyspace_registry().unwrap().last_id > known + 60_000);
    }
}

#[test]
fn rows_that_no_map_explains_stay_reachable_and_are_reported() {
    let drawn = Keyspaces::new(CatalogVersion(3), Some(marker().as_bytes().to_vec().into()), false, []);
    let named = plan(&[survivor(drawn, "liI")], OPTIONS).unwrap();
    assert_eq!((&*named.keyspaces[0].name, named.keyspace_map.is_reserved()), ("recovered-1", true));
    let unmarked = plan(&[survivor(Keyspaces::default(), "liI")], OPTIONS).unwrap();
    assert!(unmarked.keyspaces.is_empty() && unmarked.warnings[0].contains("a keyspace that no survivor knows"));
}

#[test]
fn the_newest_map_wins_and_a_reused_name_inherits_no_grant_from_an_old_catalog() {
    let stale = survivor(map(5, 1, Alias), "dIi");
    let old = rebuild(&Catalog::default(), &plan(std::slice::from_ref(&stale), OPTIONS).unwrap()).unwrap();
    let role = AccessRow::Role("r".into(), [Grant::ReadIn("app".into(), "".into()), Grant::Backup].into());
    let old = Catalog::from_rows(old.rows().chain([CatalogRow::Access(role)])).unwrap();
    for (id, grants) in [(1, 2), (2, 1)] {
        let witness = Inspection { keyspaces: map(9, id, Switching), ..node(2, []) };
        let new = rebuild(&old, &plan(&[stale.clone(), witness], OPTIONS).unwrap()).unwrap();
        assert_eq!(new.keyspace(id).unwrap().keyspace.state, Switching);
        assert_eq!(new.access().unwrap().roles["r"].len(), grants);
    }
}

#[test]
fn the_report_warns_of_old_keys_if_the_fallback_may_have_been_purged() {
    for (state, groups, warns) in [
        (Complete, "iiD", true),
        (Complete, "iID", true),
        (Copying, "diD", true),
        (Alias, "dil", true),
        (Copying, "iID", false),
    ] {
        let plan = plan(&[survivor(map(9, 1, state), groups)], OPTIONS).unwrap();
        assert_eq!(plan.keyspaces[0].outcome.contains("keys of any age may be missing"), warns, "{state:?} {groups}");
        assert!(plan.warnings[0].contains("under app/ belong to keyspace app, which is damaged"));
    }
}

#[test]
fn a_dropped_keyspace_stays_dropped_if_the_catalog_is_intact() {
    let freed = FreedPrefix::new(Timestamp::ZERO, "app/".into(), Some(KeyspaceId(1)), Timestamp::ZERO);
    let map = Keyspaces::new(CatalogVersion(9), Some(marker().as_bytes().to_vec().into()), true, []);
    for (groups, state) in [("iDD", "dropping"), ("dDD", "complete")] {
        let plan = plan(&[survivor(map.clone().with_freed(vec![freed.clone()]), groups)], OPTIONS).unwrap();
        assert_eq!(plan.keyspaces[0].state, state);
        assert_eq!(plan.warnings[0], "Keys of dropped keyspaces may return under app/.");
    }
}

#[test]
fn a_switch_that_may_not_have_committed_leaves_the_keys_in_doubt_with_their_prefix() {
    let mut node = survivor(map(8, 1, Paused), "dli");
    node.replicas[0].catalog = Some(CatalogSummary { keyspaces: map(9, 1, Complete), ..Default::default() });
    assert_eq!(plan(&[node], OPTIONS).unwrap().keyspaces[0].condition, Condition::Damaged);
}

#[test]
fn a_lock_in_a_stale_fallback_is_purged_like_a_row() {
    let mut node = survivor(map(9, 1, Complete), "idI");
    node.replicas[1].locks[0].keys = vec![Key("app/k".into())];
    assert!(plan(&[node], OPTIONS).unwrap().keyspaces[0].purges);
}
