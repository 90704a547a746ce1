use drover_catalog::Catalog;
use drover_catalog::keyspace::{Keyspace, KeyspaceState, Keyspaces, Revisions, Served};

use super::keyspaces::{marker, survivor};
use super::*;

fn recover(served: &Served, groups: &str) -> (Plan, Served) {
    let mut keyspace = Keyspace::new(1, "etcd".into(), None, KeyspaceState::Complete);
    keyspace.served = Some(served.clone());
    let map = Keyspaces::new(CatalogVersion(9), Some(marker().as_bytes().to_vec().into()), true, [keyspace]);
    let plan = Plan::decode(&plan(&[survivor(map, groups)], OPTIONS).unwrap().encode()).unwrap();
    let catalog = crate::catalog::rebuild(&Catalog::default(), &plan).unwrap();
    (plan, catalog.keyspace(1).unwrap().keyspace.served.clone().unwrap())
}

#[test]
fn each_recovery_keeps_the_mapping_and_raises_the_floor_even_if_only_the_file_knows_the_time() {
    let origin = Timestamp::from_raw(1 << 60);
    let mut served = Served::new("etcd".into(), true, Some(Revisions::new(70, origin, 512, 70)));
    for groups in ["iiI", "liI", "diD", "lil"] {
        let (plan, recovered) = recover(&served, groups);
        let [old, new] = [&served, &recovered].map(|served| served.revisions.unwrap());
        assert_eq!(new, Revisions::new(70, origin, 512, old.revision(plan.ceiling) + 1));
        assert!(new.floor > old.floor && plan.ceiling > origin && recovered.attached, "{groups}");
        served = recovered;
    }
}

#[test]
fn an_import_that_is_unfinished_or_may_have_been_missed_is_reported() {
    let mut served = Served::new("etcd".into(), false, Some(Revisions::new(1, Timestamp::ZERO, 512, 0)));
    for (groups, warns) in [("liD", true), ("iiD", false), ("liI", false)] {
        assert_eq!(recover(&served, groups).0.warnings[0].contains("may repeat"), warns, "{groups}");
    }
    served.importing = true;
    let (plan, recovered) = recover(&served, "liI");
    assert!(recovered.importing && !recovered.attached && plan.warnings[0].contains("stays detached"));
}

#[test]
fn a_damaged_s3_keyspace_stays_attached_and_is_reported() {
    let served = Served::new("s3".into(), true, None);
    for (groups, warns) in [("iiD", true), ("liI", false)] {
        let (plan, recovered) = recover(&served, groups);
        assert_eq!((plan.warnings[0].contains("S3 buckets"), &recovered), (warns, &served), "{groups}");
    }
}

#[test]
fn collections_tables_and_queues_are_detached_only_if_they_may_be_torn() {
    for protocol in ["redis", "dynamodb", "sqs"] {
        for (groups, is_torn) in [("iiD", true), ("liI", false)] {
            let (plan, recovered) = recover(&Served::new(protocol.into(), true, None), groups);
            assert_eq!((recovered.attached, recovered.epoch), (!is_torn, u64::from(is_torn)), "{groups}");
            assert_eq!(plan.warnings[0].contains("will be detached"), is_torn, "{groups}");
        }
    }
}
