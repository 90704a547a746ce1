use drover_types::{ClusterId, Interval, KeyspaceId};

use super::*;
use crate::legacy;
use crate::lineage::Descent::{self, Promotion, Recovery, Restore, Upgrade};
use crate::lineage::{ClusterHistory, HistoryId, Lineage, LineageCommand, MAX_ANCESTORS};
use crate::standby::StandbyStep;

fn ts(raw: u64) -> Timestamp {
    Timestamp::from_raw(raw)
}

fn founded(cluster: u8, id: u8) -> ClusterHistory {
    ClusterHistory { id: Some(HistoryId([id; 16])), ..ClusterHistory::unknown(ClusterId([cluster; 16])) }
}

fn child(parent: &ClusterHistory, descent: Descent, cluster: u8, id: u8) -> ClusterHistory {
    ClusterHistory { ancestors: parent.bequeath(descent, ts(5)), ..founded(cluster, id) }
}

fn descend(parent: &ClusterHistory, follower: Option<u64>, ranges: &[&str]) -> Kind {
    let ancestors = parent.bequeath(if follower.is_some() { Promotion } else { Restore }, ts(5));
    let ranges = ranges.iter().map(|name| ((*name).to_owned(), Interval::all())).collect();
    Kind::Lineage(LineageCommand::Descend { ancestors, ranges, follower })
}

impl World {
    fn lineage(&self) -> Lineage {
        self.catalog.keyspace_registry().map(|registry| registry.lineage.clone()).unwrap_or_default()
    }

    fn identify(&mut self, id: u8) -> bool {
        self.operate(Kind::Lineage(LineageCommand::Identify(HistoryId([id; 16]))))
    }

    fn oldest(&self) -> Vec<u64> {
        self.catalog.routes().unwrap().keyspaces().breaks().iter().map(|one| one.oldest.raw()).collect()
    }
}

#[test]
fn a_history_continues_through_promotions_and_recoveries_but_never_through_a_restore_or_backwards() {
    let first = founded(1, 1);
    let promoted = child(&first, Promotion, 2, 2);
    let recovered = child(&promoted, Recovery, 3, 3);
    let drill = child(&recovered, Restore, 4, 4);
    let after_drill = child(&drill, Promotion, 5, 5);
    let all = [&first, &promoted, &recovered, &drill, &after_drill, &founded(1, 6)];
    let continued = |new: &ClusterHistory| Vec::from_iter((0..all.len()).filter(|old| new.continues(all[*old])));
    assert_eq!(all.map(continued), [vec![0], vec![0, 1], vec![0, 1, 2], vec![3], vec![3, 4], vec![5]]);
    assert_eq!(after_drill.descent_from(&first).map(|ancestor| ancestor.descent), Some(Restore));

    // A recovery without a catalog knows only its ancestor's cluster id, and a later failback reuses that id.
    let blind = child(&ClusterHistory::unknown(first.cluster), Recovery, 2, 2);
    let back = child(&blind, Promotion, 1, 3);
    assert!(blind.continues(&first) && back.continues(&blind) && !blind.continues(&back));

    let long = (10..60).fold(first, |parent, n| child(&parent, Promotion, n, n));
    assert_eq!((long.ancestors.len(), long.ancestors[0].id), (MAX_ANCESTORS, founded(0, 58).id));
}

#[test]
fn the_heir_of_an_upgraded_cluster_descends_from_no_other_founding_with_its_cluster_id() {
    let old = ClusterHistory::unknown(ClusterId([1; 16]));
    let upgraded = |id| child(&old, Upgrade, 1, id);
    for descent in [Promotion, Recovery, Restore] {
        let heir = child(&upgraded(1), descent, 2, 2);
        let found = |other: &ClusterHistory| heir.descent_from(other).map(|ancestor| ancestor.descent);
        assert_eq!([&old, &upgraded(1)].map(found), [Some(descent); 2]);
        for other in [founded(1, 3), upgraded(3)] {
            assert_eq!((found(&other), heir.continues(&other)), (None, false), "{descent:?} {other:?}");
        }
    }
    let blind = child(&old, Recovery, 2, 2);
    assert_eq!(blind.descent_from(&child(&blind, Promotion, 1, 3)), None);
}

#[test]
fn only_an_upgraded_cluster_owns_the_backups_without_a_history() {
    let cluster = ClusterId([1; 16]);
    let old = Version::new(0, 7);
    let mut new = World::at_version(legacy::LINEAGES);
    assert!(new.identify(1) && new.identify(2));
    assert_eq!(new.lineage().of_cluster(cluster), founded(1, 1));
    assert!(!founded(1, 1).continues(&ClusterHistory::unknown(cluster)));

    let mut world = World::at_version(old);
    assert!(!world.identify(1) && world.catalog.keyspace_registry().is_none());
    world.register_all(1..=3, legacy::LINEAGES);
    world.stabilize();
    assert!(world.identify(1));
    let upgraded = world.lineage().of_cluster(cluster);
    assert_eq!(upgraded.descent_from(&ClusterHistory::unknown(cluster)).map(|one| one.descent), Some(Upgrade));
    // A standby may have got its last backup before the source's upgrade.
    let promoted = child(&ClusterHistory::unknown(cluster), Promotion, 2, 2);
    assert!(promoted.continues(&upgraded) && !promoted.continues(&founded(1, 3)));
}

#[test]
fn a_restore_is_recorded_once_and_its_break_waits_for_the_groups() {
    let mut world = World::stable();
    world.run(Kind::Hold(set_hold("backup", ts(7), true, 60_000))).unwrap();
    let held = Vec::from_iter(world.catalog.holds().map(|hold| hold.at));
    assert!(!world.operate(descend(&founded(1, 1), None, &["missing"])));
    assert!(!world.operate(descend(&founded(1, 1), Some(7), &[])), "it is no standby");

    let command = world.command(descend(&founded(1, 1), None, &["default"]));
    world.apply(&command).unwrap();
    let first = world.lineage();
    let version = world.version();
    assert_eq!((&first.breaks[0].ranges, &first.breaks[0].held), (&vec![(KeyspaceId(0), Interval::all())], &held));
    assert!(world.catalog.apply(&command).unwrap().1.is_empty());
    assert!(world.operate(descend(&founded(1, 1), None, &["default"])));
    assert_eq!(world.lineage().ancestors, first.ancestors);

    let enforced = |version, at| Kind::Lineage(LineageCommand::Enforced { version, at: ts(at) });
    let second = world.version();
    assert!(world.operate(enforced(version, 20)) && world.operate(enforced(version, 30)));
    assert_eq!(world.oldest(), [20, u64::MAX]);
    assert!(world.operate(enforced(second, 10)));
    assert_eq!(world.oldest(), [20, 20]);
}

#[test]
fn a_cluster_that_takes_the_data_of_its_descendant_keeps_its_id_unless_it_is_a_standby() {
    let own = child(&ClusterHistory::unknown(ClusterId([9; 16])), Upgrade, 9, 9);
    let descendant = child(&own, Promotion, 2, 2);
    let mut live = World::at_version(legacy::LINEAGES);
    assert!(live.identify(9) && live.operate(descend(&descendant, None, &["default"])));
    assert_eq!((live.lineage().id, live.oldest().len()), (own.id, 1));
    assert_eq!(live.lineage().ancestors, founded(2, 2).bequeath(Restore, ts(5)));

    let mut standby = World::at_version(legacy::LINEAGES);
    assert!(standby.identify(9) && standby.claim(7, 0, StandbyStep::Claim { promotes: false }));
    assert!(standby.claim(8, 1, StandbyStep::Claim { promotes: true }));
    assert!(standby.operate(descend(&descendant, Some(8), &[])));
    assert_eq!((standby.lineage().id, standby.lineage().ancestors.len()), (None, 3));
}

#[test]
fn only_the_promoting_follower_records_a_descent_and_the_end_of_the_promotion_adds_the_break() {
    for (version, breaks) in [(legacy::LINEAGES, vec![u64::MAX]), (Version::new(0, 7), vec![])] {
        let mut world = World::at_version(version);
        let is_recorded = !breaks.is_empty();
        assert!(world.claim(7, 0, StandbyStep::Claim { promotes: false }));
        assert!(world.claim(8, 1, StandbyStep::Claim { promotes: true }));
        assert!([None, Some(7)].iter().all(|epoch| !world.operate(descend(&founded(1, 1), *epoch, &[]))));
        for source in [founded(1, 1), founded(2, 2)] {
            assert_eq!(world.operate(descend(&source, Some(8), &[])), is_recorded);
        }
        assert!(world.oldest().is_empty() && world.step(8, 2, StandbyStep::Finish));
        assert_eq!((world.lineage().ancestors.len(), world.oldest()), (breaks.len(), breaks));
    }
}

#[test]
fn too_many_breaks_are_merged_into_one_of_all_keys() {
    let mut lineage = Lineage::default();
    for version in 1..=5 {
        let ranges = vec![(KeyspaceId(1), Interval::all()); 1_000];
        lineage.add_break(drover_types::CatalogVersion(version), ranges, Vec::new());
    }
    let sizes = Vec::from_iter(lineage.breaks.iter().map(|one| (one.version.0, one.ranges.len())));
    assert_eq!(sizes, [(2, 0), (3, 1_000), (4, 1_000), (5, 1_000)]);
}
