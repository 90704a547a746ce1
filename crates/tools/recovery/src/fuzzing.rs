//! Entry points for fuzzing. Each returns whether it accepts the input, and panics if an invariant breaks.

use std::time::Duration;

use drover_catalog::keyspace::{Keyspace, KeyspaceState, Keyspaces};
use drover_types::{
    CatalogVersion, ClusterId, GroupId, Interval, NodeId, ReplicaId, RouteId, ShardId, StoreId, Timestamp, TxnId,
};

use crate::inspection::{AttemptName, Locks, Member, Owned, Rows};
use crate::{Inspection, Key, Plan, PlanOptions, Replica};

pub(crate) const OPTIONS: PlanOptions = PlanOptions {
    ceiling_ahead: Duration::from_secs(3),
    time_above: Timestamp::ZERO,
    accept_empty: true,
    keep_users: false,
};

/// Decodes an inspect file and plans with it.
pub fn inspection(bytes: &[u8]) -> bool {
    let Ok(inspection) = Inspection::decode(bytes) else { return false };
    assert_eq!(Inspection::decode(&inspection.encode()).ok().as_ref(), Some(&inspection));
    crate::plan(&[inspection], OPTIONS).is_ok()
}

/// Seeds for [`inspection`].
pub fn inspections() -> Vec<Vec<u8>> {
    let alias = Keyspace::new(1, "a".to_owned(), Some("a".into()), KeyspaceState::Alias);
    let keyspaces = Keyspaces::new(CatalogVersion(2), Some(vec![0xff; 17].into()), true, [alias]);
    vec![Inspection { keyspaces, ..sample() }.encode()]
}

/// Decodes a plan. Corrects its hash, which a mutated input would never match.
pub fn plan(bytes: &[u8]) -> bool {
    let Ok(mut plan) = serde_json::from_slice::<Plan>(bytes) else { return false };
    plan.new_cluster = plan.derived_id();
    Plan::decode(&plan.encode()).inspect(|decoded| assert_eq!(*decoded, plan)).is_ok()
}

/// Seeds for [`plan`].
pub fn plans() -> Vec<Vec<u8>> {
    let plan = crate::plan(&[sample()], OPTIONS).expect("the sample is valid");
    let short = Plan { warnings: Vec::new(), commands: Vec::new(), ..plan };
    vec![serde_json::to_vec(&short).expect("a plan has no maps")]
}

pub(crate) fn sample() -> Inspection {
    let node = NodeId(1);
    let id = ReplicaId(1);
    let clock = Timestamp::from_raw(7);
    let rows = Rows { interval: Interval::all(), shard: ShardId(1), last_commit: Some(clock), prefixes: [].into() };
    let txn = AttemptName { id: TxnId([3; 16]), attempt: "1".to_owned() };
    let replica = Replica {
        group: GroupId::DEFAULT,
        id,
        complete: true,
        voters: vec![[node].into()],
        members: vec![Member { node, replica: id, address: "a:1".to_owned() }],
        owned: vec![Owned { rows, route: RouteId(1), version: CatalogVersion::FIRST, floor: clock, moving_to: None }],
        locks: vec![Locks { txn, primary: Key("a".into()), keys: vec![Key("\0".into())] }],
        ..Replica::default()
    };
    let cluster = ClusterId([1; 16]);
    let store = StoreId([2; 16]);
    let keyspaces = Keyspaces::default();
    let replicas = vec![replica];
    Inspection { cluster, node, store, fingerprint: 1, clock, keyspaces, replicas, faults: Vec::new() }
}
