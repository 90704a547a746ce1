//! What a restore with settings and a recovery do with each kind of catalog row.
//!
//! This file stops compiling when the catalog gets a new kind of row, or a keyspace gets a new property.

use drover_catalog::RowKey::{self, *};
use drover_catalog::access::AccessKey;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait_for_match;
use drover_wire::proto::v1;

use super::{Site, one_node};
use crate::auth::tokens::encrypted_repository;
use crate::cli::Cli;
use crate::port::{wait_all_serving, with_all_ports};
use crate::recovery::{apply_and_start, plan};

/// Whether a row is kept, or why it is left out.
type Fate = Result<(), &'static str>;

const KEPT: Fate = Ok(());
const OWN_LAYOUT: Fate = Err("the target has its own nodes, groups and routes");
const OWN_PAST: Fate = Err("it describes the past of the old cluster");
const IN_FLIGHT: Fate = Err("work in flight ends with the old cluster");
const NO_HISTORY: Fate = Err("the old versions are gone, or may have gaps");
const MAY_BE_REVOKED: Fate = Err("the disk may be a snapshot from before a revocation");

/// A command that makes a row, a command that shows it, and a part of that output.
type Probe = [&'static str; 3];

macro_rules! kinds {
    ($($key:pat => $restore:expr, $recovery:expr, $probes:expr;)*) => {
        const KINDS: &[(&str, [Fate; 2], &[Probe])] = &[$((stringify!($key), [$restore, $recovery], &$probes)),*];
        const _: fn(RowKey) = |key| match key { $($key => {})* };
    };
}

// The fate in a restore, then in a recovery. A kind has no probe if no command shows it, or only for a moment.
kinds! {
    Meta => Err("the target has its own version and counters"), KEPT,
        [["compat freeze", "compat show --json", r#""by":"#]];
    Route(_) => OWN_LAYOUT, KEPT, [["route split 1 border", "route list", "border"]];
    Delta(_) => OWN_PAST, OWN_PAST, [];
    Boundary(_) => OWN_LAYOUT, KEPT, [];
    Group(_) => OWN_LAYOUT, KEPT, [["group create --nodes 1", "group list", "\n 3 "]];
    Placement(_) => OWN_LAYOUT, KEPT, [["group pin 2", "group list", "[pinned]\n 3 "]];
    Node(_) => OWN_LAYOUT, KEPT, [["node drain 1", "node list --json", r#""draining":true"#]];
    RemovedNode(_) | RemovedGroup(_) => OWN_LAYOUT, KEPT, [];
    Job(_) | Request(_) | Decommission(_) => IN_FLIGHT, IN_FLIGHT, [];
    Policy => KEPT, KEPT, [
        ["balance set dead_after 17m", "balance show", "17m"],
        ["balance set leader_zones east,west", "balance show", "east,west"],
        ["balance pause", "balance show --json", r#""paused":true"#],
    ];
    Access(AccessKey::Revision) => OWN_PAST, KEPT, [];
    Access(AccessKey::Role(_)) => KEPT, KEPT, [["role create clerk --read orders/", "role list", "orders/"]];
    Access(AccessKey::User(_)) => KEPT, MAY_BE_REVOKED,
        [["user create grace --role clerk", "user list", "grace"]];
    Access(AccessKey::Token(_)) => KEPT, MAY_BE_REVOKED,
        [["token create grace --ttl 90d", "token list", "grace"]];
    Hold(_) | GcFloor => NO_HISTORY, NO_HISTORY, [["hold set migration --lease 1h", "hold list", "migration"]];
    Audit(_) => OWN_PAST, KEPT, [["hold set audited --lease 1h", "audit --limit 1000", "audited"]];
    LastBackup(_) => Err("no backup of the target exists yet"), KEPT,
        [["backup create REPO-2 --label nightly", "backup status", "nightly"]];
    // Only the name is kept, and the feed is broken.
    Feed(_) => KEPT, KEPT, [["feed read indexer --prefix files/ --drain", "feed list", "indexer"]];
    Keyspace(_) => KEPT, KEPT, [
        ["keyspace create shop --from-prefix shop/", "keyspace list", "shop/"],
        ["keyspace quota shop --bytes 123456", "keyspace status shop --json", r#""bytes":123456"#],
        ["keyspace quota redis --bytes 654321", "keyspace status redis --json", r#""bytes":654321"#],
        ["keyspace history sqs 7h", "keyspace status sqs --json", "25200000"],
        ["keyspace history etcd off", "keyspace status etcd --json", r#""has_own_history":false"#],
    ];
    Registry => KEPT, KEPT, [["keyspace policy --adopt yes", "keyspace status --json", r#""adopt":true"#]];
}

// A recovery keeps a keyspace whole, but a backup copies each property.
#[rustfmt::skip]
const _: fn(v1::Keyspace, v1::Served, v1::Quota) = |
    v1::Keyspace {
        // Restored.
        name: _, prefix: _, state: _, refuse: _, served: _, quota: _,
        // The target assigns or measures these.
        id: _, route_prefix: _, approximate_bytes: _, row_bytes: _,
        // These describe an adoption, which a restore completes.
        switch_ts: _, cursor: _, rows: _, tries: _, stalled: _, holds_gc: _, max_pause_ms: _, max_bytes_per_second: _,
    },
    v1::Served {
        // Restored. Revisions continue above the old ones.
        protocol: _, history_ms: _, has_own_history: _, revisions: _,
        // A restore ends by attaching the keyspace, and leaves out an unfinished import with a warning.
        attached: _, pending: _, importing: _,
    },
    // The limit is restored, and the target counts again.
    v1::Quota { bytes: _, used_bytes: _, exceeded: _ },
| {};

async fn assert_fates(site: &Site, fate_of: fn([Fate; 2]) -> Fate) {
    let mut wrong = Vec::new();
    for (kind, fates, probes) in KINDS {
        for [_, show, part] in *probes {
            let fate = fate_of(*fates);
            let shown = site.expect(show, 0, "").await;
            if shown.contains(part) != fate.is_ok() {
                wrong.push(format!("{kind} should be {fate:?}, but `{show}` prints {shown}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn each_kind_of_row_is_kept_or_left_out_for_a_reason() {
    let (source, target) =
        tokio::join!(Site::start(with_all_ports(one_node().with_tls())), Site::start(one_node().with_tls()));
    wait_all_serving(&source.cluster).await;
    source.run(&Vec::from_iter(KINDS.iter().flat_map(|kind| kind.2).map(|probe| probe[0]))).await;
    assert_fates(&source, |_| KEPT).await;

    let (to, restore) = encrypted_repository(&source.cluster);
    Cli::of(&source.cluster).json(&format!("backup create {to} --with-tokens")).await;
    let restored = Cli::of(&target.cluster).run(&format!("{restore} --with-tokens")).await;
    assert_eq!(restored.code, 0, "{}", restored.err);
    assert_fates(&target, |[restore, _]| restore).await;

    source.cluster.kill_all().unwrap();
    apply_and_start(&source.cluster, &plan(&source.cluster, &[1]).await).await;
    assert_fates(&source, |[_, recovery]| recovery).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_returns_without_refusing_the_restore() {
    let site = Site::start(one_node().with_tls()).await;
    let wait_refusals = async |expected: &str| {
        wait_for_match!(expected, TIMEOUT, site.json("health").await, health if health["refusals"][0] == expected);
    };
    // The backup needs no role that observes the cluster.
    site.run(&["role create backups --backup --read=", "user create nightly --role backups"]).await;
    site.cluster.certs().issue("nightly");
    for name in ["a", "b"] {
        for line in ["keyspace create X", "put k v --keyspace X", "put l v --keyspace X", "keyspace quota X --bytes 1"]
        {
            site.run(&[&line.replace('X', name)]).await;
        }
        site.run(&[&format!("role grant backups --read= --keyspace {name}")]).await;
    }
    wait_refusals("2 keyspaces are over quota").await;
    site.run(&["backup create REPO --user nightly", "del k --keyspace a", "keyspace drop b --yes"]).await;

    let restore = "restore REPO --keyspace a --missing-only --with-settings";
    site.expect(restore, 0, "the quota of keyspace b, 1 bytes, was not restored").await;
    site.expect("get k --keyspace a", 0, "v").await;
    wait_refusals("keyspace a is over quota").await;
}
