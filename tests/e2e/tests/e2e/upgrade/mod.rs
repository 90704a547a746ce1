//! A new version is rolled out, rolled back and rolled out again, under traffic.

mod late_node;
pub mod mixed;
mod ports;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use drover_client::{Client, CompatAction, CompatResponse, End, GroupId, Interval, JobPhase, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, build_with_version};
use drover_testkit::ledger::Ledger;
use drover_testkit::load::Load;
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::wait::{eventually, wait_until};
use drover_workloads::Bank;
use tokio_util::sync::CancellationToken;

use crate::cli::Cli;
use crate::compat::{LAST_RELEASE, released_binary};
use crate::port::with_all_ports;

const ACTOR: &str = "test";
/// The version of this build.
pub(crate) const OWN_VERSION: &str = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
/// The timeout for the cluster version to rise, which happens only after all nodes have served for ten seconds.
const VERSION_TIMEOUT: Duration = Duration::from_secs(90);

async fn state(client: &Client) -> CompatResponse {
    client.compat(CompatAction::Show, ACTOR).await.unwrap()
}

fn format_version(version: Option<&drover_client::SoftwareVersion>) -> String {
    version.map_or("-".to_owned(), |version| format!("{}.{}", version.major, version.minor))
}

/// Waits until the cluster has this version.
pub(crate) async fn cluster_version(client: &Client, wanted: &str) {
    wait_until("the cluster's version to rise", VERSION_TIMEOUT, || async {
        let now = format_version(state(client).await.cluster_version.as_ref());
        if now == wanted { Ok(()) } else { Err(now) }
    })
    .await
    .unwrap();
}

/// Waits until each of these nodes is known to run this version.
async fn versions(client: &Client, wanted: &[(u64, &str)]) {
    eventually("nodes to report their versions", || async {
        let state = state(client).await;
        let found: Vec<(u64, String)> =
            state.nodes.iter().map(|node| (node.node_id, format_version(node.version.as_ref()))).collect();
        let all = wanted.iter().all(|(node, version)| found.iter().any(|(n, v)| n == node && v == version));
        if all { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

/// Waits until all nodes have served long enough for the cluster version to rise.
async fn wait_stable(client: &Client) {
    wait_until("all nodes to have served for ten seconds", VERSION_TIMEOUT, || async {
        let state = state(client).await;
        // Use the cluster's clock: the newest audit event records the request just made.
        let events = client.audit_events(1).await.map_err(|error| error.to_string())?;
        let now = events.last().map_or(0, |event| event.at_unix_ms);
        let since: Vec<u64> = state.nodes.iter().map(|node| node.serving_since_unix_ms).collect();
        match since.iter().all(|since| *since != 0 && since + 10_000 <= now) {
            true => Ok(()),
            false => Err(format!("{since:?} at {now}")),
        }
    })
    .await
    .unwrap();
}

/// Stops a node and starts it from another binary; `None` is this build.
pub(crate) async fn replace(cluster: &Cluster, node: NodeId, binary: &Option<PathBuf>) {
    let node = cluster.node(node);
    assert!(node.terminate(TIMEOUT).await.unwrap().success());
    node.set_binary(binary.clone());
    node.start().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_can_roll_back_only_while_frozen() {
    let builds = tempfile::tempdir().unwrap();
    let future = Build { binary: Some(build_with_version("7.3", builds.path()).unwrap()), version: "7.3" };
    upgrade_and_roll_back(Build::OWN, future).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_last_release_upgrades_under_load_and_rolls_back_while_frozen() {
    let released = Build { binary: Some(released_binary()), version: LAST_RELEASE };
    upgrade_and_roll_back(released, Build::OWN).await;
}

/// Uses the features of the last release, which a frozen cluster must still offer.
async fn use_released_features(cluster: &Cluster, name: &str) {
    for line in [
        "put NAME/count 1 --ttl 1h",
        "keyspace create NAME --from-prefix NAME/",
        "keyspace adopt NAME --wait",
        "increment count --keyspace NAME",
        "append count 0 --keyspace NAME",
        "swap count 1 --keyspace NAME",
        "del count --keyspace NAME",
        "lock NAME -- true",
        "feed read NAME --keyspace NAME --prefix count --initial --drain",
        "role create NAME --keyspace NAME --read count",
        "user create NAME --role NAME",
        "token create NAME --ttl never",
        "keyspace quota NAME --bytes 1GiB",
        "hold set NAME --lease 1h",
        "hold set NAME-only --lease 1h --keyspaces NAME",
        "balance set dead_after 17m",
        "balance set leader_zones NAME",
    ] {
        let result = Cli::of(cluster).run(&format!("--timeout 1m {}", line.replace("NAME", name))).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
    }
}

/// Continues the feed that the other release acknowledged in the previous `round`.
async fn use_feed(cluster: &Cluster, round: u64) {
    let cli = Cli::of(cluster);
    let drain = async || {
        let result = cli.run("--timeout 1m feed read rounds --keyspace app1 --prefix round --drain").await;
        assert_eq!(result.code, 0, "{}", result.err);
        result.out
    };
    let left = drain().await;
    assert_eq!(left.lines().count(), usize::from(round > 1), "only the last round's delete is left: {left}");
    cli.text(&format!("--timeout 1m put round {round} --keyspace app1")).await;
    let changes = drain().await;
    assert!(changes.lines().count() == 1 && changes.ends_with(&format!("round\t{round}\n")), "{changes}");
    cli.text("--timeout 1m del round --keyspace app1").await;
}

/// A binary and its version.
struct Build {
    /// `None` is this build.
    binary: Option<PathBuf>,
    version: &'static str,
}

impl Build {
    const OWN: Self = Self { binary: None, version: OWN_VERSION };
}

/// Asserts that the cluster has this version, and has never had a later one.
async fn assert_version(client: &Client, wanted: &str) {
    let state = state(client).await;
    assert_eq!(
        (format_version(state.cluster_version.as_ref()), format_version(state.high_water.as_ref())),
        (wanted.into(), wanted.into())
    );
}

/// Rolls `new` out on a frozen cluster, rolls it back, and rolls it out for good.
async fn roll_out_back_and_out(cluster: &Cluster, client: &Client, old: &Build, new: &Build, is_deep: bool) {
    let interval = Interval::new("c", End::Key("d".into())).unwrap();
    let shuttle = Shuttle { client: client.clone(), interval, groups: [GroupId(2), GroupId(4)] };
    // The replaced node leads two groups, and drives a move of one account and an adoption. Equal digests show that both
    // versions apply them alike.
    let replace_and_move = async |node: NodeId, binary: &Option<PathBuf>| {
        replace(cluster, node, binary).await;
        if node == NodeId(1) {
            for group in [GroupId::DEFAULT, GroupId(2)] {
                cluster.lead(group, node, TIMEOUT).await.unwrap();
            }
            let job = shuttle.begin(Pace::RELAXED).await.unwrap();
            assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
            use_released_features(cluster, &format!("app{job}")).await;
            if is_deep {
                ports::use_redis_formats(cluster.node(node), job.0).await;
                ports::use_formats_of_0_6(cluster.node(node), job.0).await;
                ports::use_formats_of_0_7(cluster.node(node), job.0).await;
                use_feed(cluster, job.0).await;
            }
            cluster.assert_replicas_equal().await.unwrap();
        }
    };
    cluster_version(client, old.version).await;
    client.compat(CompatAction::Freeze, ACTOR).await.unwrap();

    // Roll out the new version, passing through mixed versions.
    for id in cluster.node_ids() {
        replace_and_move(id, &new.binary).await;
    }
    versions(client, &[(1, new.version), (2, new.version), (3, new.version)]).await;
    assert_version(client, old.version).await;

    // Roll back completely before unfreezing, so that the cluster version cannot rise.
    for id in cluster.node_ids() {
        replace_and_move(id, &old.binary).await;
    }
    versions(client, &[(1, old.version), (2, old.version), (3, old.version)]).await;
    let unfrozen = client.compat(CompatAction::Unfreeze, ACTOR).await.unwrap();
    assert_eq!((format_version(unfrozen.cluster_version.as_ref()), unfrozen.freeze), (old.version.to_owned(), None));
    wait_stable(client).await;
    assert_version(client, old.version).await;

    // Roll out again. The cluster version rises only after the last node is upgraded.
    for id in cluster.node_ids() {
        assert_version(client, old.version).await;
        replace(cluster, id, &new.binary).await;
    }
    cluster_version(client, new.version).await;
    assert_version(client, new.version).await;
}

/// Asserts that a node of an upgraded cluster does not start from `old`, and restarts it from `new`.
async fn assert_refused(cluster: &Cluster, old: &Build, new: &Build) {
    let node = cluster.node(NodeId(3));
    assert!(node.terminate(TIMEOUT).await.unwrap().success());
    node.set_binary(old.binary.clone());
    node.start().unwrap();
    let status = node.wait_exit(TIMEOUT).await.unwrap();
    assert!(!status.success(), "{status}");
    assert!(node.log().contains(&format!("Upgrade the node to {} or later", new.version)), "{}", node.log());
    node.set_binary(new.binary.clone());
    node.start().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
}

async fn upgrade_and_roll_back(old: Build, new: Build) {
    let is_deep = old.version == LAST_RELEASE;
    let cluster = if is_deep { with_all_ports(Cluster::builder()) } else { Cluster::builder() }.prepare().unwrap();
    cluster.nodes().iter().for_each(|node| node.set_binary(old.binary.clone()));
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    if is_deep {
        ports::prepare(&cluster).await;
    }
    let bank = Bank { accounts: 9, initial_balance: 100 };
    let report = Arc::default();
    bank.fill(&client).await.unwrap();
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let rows = (0u64..).map(|n| (format!("k{n:08}").into(), "value".into()));
    // The default tier mostly waits for timers, so its load is light.
    let pause = Duration::from_millis(if is_deep { 0 } else { 100 });
    let load = Load { rows, on_row: Arc::new(move |_, _| tokio::task::block_in_place(|| std::thread::sleep(pause))) };
    let writers = Client::connect(cluster.endpoints()).await.unwrap();
    let rolling = async {
        roll_out_back_and_out(&cluster, &client, &old, &new, is_deep).await;
        assert_refused(&cluster, &old, &new).await;
        // The restarts have left the leaders uneven, and the planner leaves them so.
        assert_eq!(client.balance_policy().await.unwrap().mode, "off");
        assert_eq!(crate::elastic::planner_actions(&client).await, [""; 0]);
        stop.cancel();
    };
    let transfers = bank.run(vec![writers.clone(); is_deep.into()], Vec::new(), &report, &stop);
    let on_ports = futures::future::OptionFuture::from(is_deep.then(|| ports::run(&cluster, &stop)));
    tokio::join!(on_ports, load.run(vec![writers; 4], &ledger, &stop), transfers, rolling);
    assert!(!is_deep || report.transfers() > 10, "only {} transfers", report.transfers());
    bank.audit(&client).await.unwrap();
    let (acknowledged, refused, unknown) = ledger.tally();
    assert!(acknowledged > 100, "only {acknowledged} writes");
    assert_eq!((refused, unknown), (0, 0));
    let mut rows = cluster.all_rows(NodeId(1)).await.unwrap();
    rows.retain(|key, _| !key[1..].starts_with(b"/bank/"));
    ledger.audit(&rows).assert_clean();
    cluster.assert_replicas_equal().await.unwrap();
}
