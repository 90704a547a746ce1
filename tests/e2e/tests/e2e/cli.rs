//! Operator commands against a running cluster: text output, JSON output and exit codes.

use std::process::Stdio;
use std::time::Duration;

use drover_client::{NodeId, TransactionStatus, TxnId};
use drover_guards::{CrashPoint, Place};
use drover_testkit::cluster::{ClusterBuilder, Split, TIMEOUT, drover_binary};
use drover_testkit::terminal::Terminal;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::registered::all_can_move;

/// The exit code and output of a command.
pub struct CommandResult {
    pub code: i32,
    pub out: String,
    pub err: String,
}

/// Runs `drover` commands against these nodes.
pub struct Cli {
    endpoints: String,
    certs_dir: Option<std::path::PathBuf>,
}

impl Cli {
    /// Uses the cluster's certificate directory, if it has one.
    pub fn of(cluster: &Cluster) -> Self {
        Self { certs_dir: cluster.certs_dir().map(Into::into), ..Self::plaintext(cluster) }
    }

    pub fn plaintext(cluster: &Cluster) -> Self {
        Self { endpoints: cluster.endpoints().join(","), certs_dir: None }
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(drover_binary().unwrap());
        command.args(line.split_whitespace()).env("DROVER_ENDPOINTS", &self.endpoints).env("DROVER_ACTOR", "operator");
        command.envs(self.certs_dir.iter().map(|dir| ("DROVER_CERTS_DIR", dir)));
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub async fn run(&self, line: &str) -> CommandResult {
        let output = self.command(line).output().await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        CommandResult { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
    }

    /// Runs a command that must succeed, and returns its output.
    pub async fn text(&self, line: &str) -> String {
        let result = self.run(line).await;
        assert_eq!((result.code, result.err.as_str()), (0, ""), "{line}: {}", result.out);
        result.out
    }

    /// Runs a command with `--json`, and returns the objects that it prints.
    pub async fn objects(&self, line: &str) -> Vec<Value> {
        let text = self.text(&format!("{line} --json")).await;
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub async fn json(&self, line: &str) -> Value {
        let mut objects = self.objects(line).await;
        assert_eq!(objects.len(), 1, "{line}: {objects:?}");
        objects.remove(0)
    }

    /// Asserts that the cluster refuses the command and reports that nothing changed.
    pub async fn refused(&self, line: &str, reason: &str) {
        for (line, as_json) in [(line.to_owned(), false), (format!("{line} --json"), true)] {
            let result = self.run(&line).await;
            assert_eq!(result.code, 4, "{line}: {}", result.err);
            let named = result.err.starts_with(&format!("error: {reason}: "));
            assert!(named && result.err.contains("nothing was changed"), "{line}: {}", result.err);
            if !as_json {
                assert_eq!(result.out, "", "{line}");
                continue;
            }
            let failure: Value = serde_json::from_str(&result.out).unwrap();
            let error = &failure["error"];
            let reported = (&error["reason"], &error["certainty"], &failure["exit_code"]);
            assert_eq!(reported, (&reason.into(), &"definite".into(), &4.into()), "{line}: {failure}");
        }
    }
}

/// Splits each table row into words, skipping the header.
fn rows(text: &str) -> Vec<Vec<&str>> {
    text.lines().skip(1).map(|line| line.split_whitespace().collect()).collect()
}

fn numbers(value: &Value, name: &str) -> Vec<u64> {
    value.as_array().unwrap().iter().map(|item| item[name].as_u64().unwrap()).collect()
}

/// A new client has a correct local clock, and has not yet learned the cluster's time.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_succeeds_when_cluster_clocks_are_an_hour_ahead() {
    let cluster = Cluster::builder().data_groups(1).set("oracle.max_clock_step_ms", "6h").prepare().unwrap();
    cluster.nodes().iter().for_each(|node| node.shift_clock(3_600_000));
    cluster.start_all(TIMEOUT).await.unwrap();
    cluster.client().await.unwrap().put("library", "v").await.unwrap();
    let cli = Cli::of(&cluster);
    assert!(cli.text("kv put command v").await.starts_with("done at "));
    assert_eq!(cli.text("kv get library").await.trim(), "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_are_listed_shown_and_split() {
    let mut cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let listed = cli.json("route list").await;
    let version = listed["version"].as_u64().unwrap();
    let routes = &listed["routes"];
    assert_eq!(numbers(routes, "group"), [2, 3]);
    assert_eq!((&routes[0]["end"], routes[1].get("end")), (&"n".into(), None));
    let text = cli.text("route list").await;
    assert!(text.starts_with(&format!("catalog version {version}\n")), "{text}");
    let head: Vec<&str> = text.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(head, ["route", "start", "end", "group", "shard", "state", "version", "leader", "size"]);

    let route = routes[0]["route"].as_u64().unwrap();
    let halves = cli.json(&format!("route split {route} d")).await;
    assert_eq!((&halves["version"], &halves["routes"][1]["start"]), (&(version + 1).into(), &"d".into()));
    let text = cli.text(&format!("route split {route} b --expect-version {}", version + 1)).await;
    assert!(text.starts_with(&format!("catalog version {}\n", version + 2)), "{text}");
    let right = &rows(text.split_once('\n').unwrap().1)[1][1..4];
    assert_eq!(right, ["b", "d", "2"]);

    cli.refused(&format!("route split {route} b"), "INVALID_ARGUMENT").await;
    cli.refused(&format!("route split {route} z"), "INVALID_ARGUMENT").await;
    cli.refused("route split 999 x", "UNKNOWN_ROUTE").await;
    cli.refused(&format!("route split {route} a --expect-version {version}"), "VERSION_MISMATCH").await;
    assert_eq!(cli.run("route split x y").await.code, 2);

    let shown = cli.json("route show c").await;
    assert_eq!((&shown["route"]["start"], &shown["version"]), (&"b".into(), &(version + 2).into()));
    assert_eq!(shown["ownership"]["acquired_version"], 1, "a split leaves ownership alone");
    let text = cli.text("route show c").await;
    assert!(text.contains("the group owns [, n) since version 1;"), "{text}");

    // A node without replicas knows no leaders yet. It learns them from the nodes that report the sizes.
    let fourth = cluster.join().await.unwrap();
    let cli = Cli { endpoints: cluster.node(fourth).grpc_address(), ..Cli::of(&cluster) };
    let listed = eventually("the node to know the newest routes", async || {
        let text = cli.text("route list").await;
        if text.starts_with(&format!("catalog version {}\n", version + 2)) { Ok(text) } else { Err(text) }
    })
    .await;
    let routes = rows(listed.split_once('\n').unwrap().1);
    assert_eq!(routes.len(), 4, "{listed}");
    for route in &routes {
        let [.., state, acquired, leader, _, unit] = route[..] else { panic!("{listed}") };
        assert_eq!((state, acquired, unit), ("active", "1", "B"), "{listed}");
        assert!(["1", "2", "3"].contains(&leader), "{listed}");
    }
    let listed = cli.json("route list").await;
    assert_eq!(numbers(&listed["routes"], "acquired_version"), [1; 4]);
    assert_eq!(numbers(&listed["routes"], "approximate_bytes").len(), 4);
    assert_eq!(numbers(&listed["routes"], "leader").len(), 4);
}

/// A running `route watch` or `job watch` command.
struct Watch {
    lines: Lines<BufReader<ChildStdout>>,
    _child: Child,
}

impl Watch {
    fn start(cli: &Cli, line: &str) -> Self {
        let mut child = cli.command(line).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { lines, _child: child }
    }

    async fn line(&mut self) -> String {
        tokio::time::timeout(TIMEOUT, self.lines.next_line())
            .await
            .expect("a line")
            .unwrap()
            .expect("the watch is running")
    }

    /// Reads the version of the next event from text output.
    async fn version(&mut self) -> u64 {
        loop {
            if let Some(version) = self.line().await.strip_prefix("catalog version ") {
                return version.parse().unwrap();
            }
        }
    }

    async fn object(&mut self) -> Value {
        serde_json::from_str(&self.line().await).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_watch_continues_without_gaps_when_its_node_restarts() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let first = cli.json("route list").await["version"].as_u64().unwrap();
    let route = cli.json("route list").await["routes"][0]["route"].as_u64().unwrap();
    let mut text_watch = Watch::start(&cli, "route watch");
    let mut script = Watch::start(&cli, "route watch --json");
    let snapshot = script.object().await;
    assert_eq!((&snapshot["version"], numbers(&snapshot["routes"], "route")), (&first.into(), vec![route]));
    assert_eq!(text_watch.version().await, first);

    // Both watches use node 1, which is first terminated and then killed. Each time, routes change while it is down and
    // after it restarts.
    let watched = cluster.node(NodeId(1));
    let mut version = first;
    for (down, keys) in [("terminated", ["y", "x"]), ("killed", ["w", "v"])] {
        match down {
            "killed" => watched.kill().unwrap(),
            _ => assert!(watched.terminate(TIMEOUT).await.unwrap().success()),
        }
        for (at, key) in keys.into_iter().enumerate() {
            cli.json(&format!("route split {route} {key}")).await;
            version += 1;
            let change = script.object().await;
            assert_eq!(
                (&change["version"], &change["removed"]),
                (&version.into(), &Value::Array(Vec::new())),
                "{change}"
            );
            let starts: Vec<_> = change["changed"].as_array().unwrap().iter().map(|route| &route["start"]).collect();
            assert_eq!(starts, ["", key], "{change}");
            assert_eq!(text_watch.version().await, version, "{down}");
            if at == 0 {
                watched.start().unwrap();
                cluster.wait_ready(TIMEOUT).await.unwrap();
            }
        }
    }
    // Resume from a known version, without a snapshot. Use node 2, because a restarted node may send a snapshot anyway.
    let cli = Cli { endpoints: cluster.node(NodeId(2)).grpc_address(), ..Cli::of(&cluster) };
    let mut later = Watch::start(&cli, &format!("route watch --json --from {}", first + 2));
    assert_eq!(later.object().await["version"], first + 3);
    assert_eq!(later.object().await["version"], first + 4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_route_watch_outlasts_an_outage_longer_than_its_timeout() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let mut watch = Watch::start(&cli, "route watch --timeout 2s");
    let first = watch.version().await;
    cluster.kill_all().unwrap();
    tokio::time::sleep(Duration::from_secs(4)).await;
    cluster.start_all(TIMEOUT).await.unwrap();
    cli.json("route split 1 k").await;
    while watch.version().await == first {}
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_and_replicas_are_added_and_removed() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    assert_eq!(cluster.join().await.unwrap(), NodeId(4));
    let cli = Cli::of(&cluster);
    let listed = cli.json("node list").await;
    assert_eq!(numbers(&listed["nodes"], "node"), [1, 2, 3, 4]);
    for node in listed["nodes"].as_array().unwrap() {
        assert_eq!((&node["live"], &node["draining"]), (&true.into(), &false.into()), "{node}");
        assert!(node["capabilities"].as_array().unwrap().contains(&"replicas".into()), "{node}");
    }
    let text = cli.text("node list").await;
    assert!(text.starts_with(" node"), "{text}");
    assert_eq!(rows(&text)[2][1..3], [&cluster.node(NodeId(3)).grpc_address(), "live"]);

    assert_eq!(cli.text("node drain 4").await, "node 4 gets no new replicas\n");
    assert_eq!(cli.text("node drain 4").await, "node 4 gets no new replicas, as before\n");
    assert_eq!(rows(&cli.text("node list").await)[3][2], "draining");
    cli.refused("group add-replica 2 4", "FAILED_PRECONDITION").await;
    let drained = cli.json("node drain 4 --undo").await;
    assert_eq!((&drained["draining"], &drained["changed"]), (&false.into(), &true.into()));

    let text = cli.text("group add-replica 2 4").await;
    assert!(rows(&text)[0].ends_with(&["1,", "2,", "3,", "4"]), "{text}");
    cli.refused("group add-replica 2 4", "FAILED_PRECONDITION").await;
    cli.refused("group add-replica 99 4", "UNKNOWN_GROUP").await;
    cli.refused("group add-replica 2 99", "UNKNOWN_NODE").await;
    cli.refused("group remove-replica 2 1 2 3 4", "FAILED_PRECONDITION").await;
    assert_eq!(cli.run("group remove-replica 2").await.code, 2);
    let groups = cli.json("group list").await;
    assert_eq!(numbers(&groups["groups"], "group"), [1, 2]);
    let replicas = groups["groups"][1]["replicas"].as_array().unwrap();
    assert!(replicas.iter().all(|replica| replica["votes"] == true && replica["state"] == "active"), "{groups}");
    assert_eq!(rows(&cli.text("group list").await).len(), 2);

    cli.refused("node remove 4", "FAILED_PRECONDITION").await;
    let left = cli.json("group remove-replica 2 4").await;
    assert_eq!(numbers(&left["groups"][0]["replicas"], "node"), [1, 2, 3]);
    cli.refused("group remove-replica 2 4", "FAILED_PRECONDITION").await;
    assert_eq!(cli.text("node remove 4").await, "node 4 was removed\n");
    cli.refused("node remove 4", "UNKNOWN_NODE").await;
    cli.refused("node drain 99", "UNKNOWN_NODE").await;
    assert_eq!(numbers(&cli.json("node list").await["nodes"], "node"), [1, 2, 3]);
    assert!(!cluster.node(NodeId(4)).wait_exit(TIMEOUT).await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_version_is_frozen_and_the_audit_log_records_the_actor() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let shown = eventually("the version of the cluster to be known", async || {
        let shown = cli.json("compat show").await;
        if shown["cluster_version"].is_null() { Err(shown) } else { Ok(shown) }
    })
    .await;
    assert_eq!((&shown["outcome"], &shown["freeze"]), (&"read".into(), &Value::Null));
    assert_eq!(numbers(&shown["nodes"], "node"), [1, 2, 3]);
    for node in shown["nodes"].as_array().unwrap() {
        assert!(node["live"] == true && node["capabilities"].as_array().unwrap().contains(&"split".into()), "{node}");
    }
    let version = shown["cluster_version"].as_str().unwrap();
    let text = cli.text("compat show").await;
    assert!(text.starts_with(&format!("cluster version: {version}\n")) && text.contains("split"), "{text}");

    for outcome in ["frozen", "already frozen"] {
        let text = cli.text("compat freeze").await;
        assert!(text.starts_with(&format!("{outcome}\n")), "{text}");
        assert!(text.contains(&format!("frozen at {version} by operator")), "{text}");
    }
    assert_eq!(cli.json("compat freeze").await["freeze"]["by"], "operator");
    for outcome in ["unfrozen", "nothing was frozen"] {
        let unfrozen = cli.json("compat unfreeze").await;
        assert_eq!((unfrozen["outcome"].as_str(), &unfrozen["freeze"]), (Some(outcome), &Value::Null));
    }
    assert_eq!(cli.run("compat thaw").await.code, 2);

    cli.text("node drain 3 --actor ada").await;
    let events = cli.objects("audit --limit 3").await;
    let reported: Vec<_> = events.iter().map(|event| (event["actor"].as_str(), event["action"].as_str())).collect();
    let by = |who, what| (Some(who), Some(what));
    assert_eq!(reported, [by("operator", "unfreeze"), by("operator", "unfreeze"), by("ada", "drain-node")]);
    assert_eq!(events[2]["details"], "drains");
    let text = cli.text("audit --limit 1").await;
    assert!(text.starts_with(" seq") && text.ends_with("drains\n") && text.lines().count() == 2, "{text}");
    let all = cli.objects("audit").await;
    assert!(all.windows(2).all(|pair| pair[0]["seq"].as_u64().unwrap() + 1 == pair[1]["seq"].as_u64().unwrap()));
}

/// Covers the `txn` subcommands.
#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_run_from_scripts_and_queried() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let dir = tempfile::tempdir().unwrap();
    let script = |text: &str| {
        let path = dir.path().join("script");
        std::fs::write(&path, text).unwrap();
        format!("txn run {}", path.display())
    };
    let first = script("# two groups\nexpect-absent a\nput a 1\nput z 2\nget a\nget gone\n");
    assert_eq!(cli.text(&first).await, "a\t1\ngone\n");
    let result = cli.run(&first).await;
    assert_eq!((result.code, result.out.as_str()), (1, ""), "{}", result.err);
    assert!(result.err.contains("a is not as expected; nothing was changed"), "{}", result.err);
    let second = script("expect z 2\nput m 3\ndelete a\nscan - - 2\n");
    assert_eq!(cli.text(&second).await, "m\t3\nz\t2\n");
    let shown = cli.objects(&script("get a\nget m\n")).await;
    assert_eq!(shown[0]["value"], Value::Null);
    assert_eq!((shown[1]["key"].as_str(), shown[1]["value"].as_str()), (Some("m"), Some("3")));
    let wrong = cli.run(&script("put a 1\nfrobnicate\n")).await;
    assert_eq!(wrong.code, 2, "{}", wrong.err);
    assert!(wrong.err.contains("line 2"), "{}", wrong.err);
    assert_eq!(cli.run("kv get a").await.code, 1, "nothing was written");

    assert_eq!(rows(&cli.text("txn list").await), Vec::<Vec<&str>>::new());
    let id = "0123456789abcdef0123456789abcdef";
    let unknown = cli.run(&format!("txn status {id} a")).await;
    assert_eq!(unknown.code, 1);
    assert!(unknown.out.starts_with("nothing is known"), "{}", unknown.out);
    cli.refused(&format!("txn resolve {id} --force"), "FAILED_PRECONDITION").await;
    assert_eq!(cli.run("txn status short a").await.code, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_benchmarks_run_and_audit_the_bank() {
    let split = Split::At(vec![b"bench/000000000100".to_vec()]);
    let cluster = Cluster::builder().data_groups(2).split(split).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let options = "--clients 4 --keys 200 --accounts 5 --seconds 1 --warm-up 1ms";
    for mix in ["cas", "rmw", "txn-one-group", "txn-two-groups", "bank"] {
        let result = cli.run(&format!("bench --mix {mix} {options} --json")).await;
        assert_eq!(result.code, 0, "{mix}: {}", result.err);
        let report: Value = serde_json::from_str(&result.out).unwrap();
        assert_eq!((&report["failed"], report["missed"].is_u64()), (&0.into(), true), "{report}");
        assert!(report["by_request"][mix]["count"].as_u64().unwrap() > 0, "{report}");
        if mix == "cas" {
            let [kept, missed] = [&report["by_request"][mix]["count"], &report["missed"]].map(|n| n.as_u64().unwrap());
            assert!(missed < kept, "most comparisons should succeed: {report}");
        } else {
            assert!((0.0..1.0).contains(&report["abort_share"].as_f64().unwrap()), "{report}");
        }
    }
    let metrics = cluster.nodes()[0].admin_address();
    let run = async |line: String| {
        let result = cli.run(&format!("bench {line} --metrics {metrics} --json")).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
        let report: Value = serde_json::from_str(&result.out).unwrap();
        assert!(report["node_cpu_us"].is_f64(), "{report}");
        report
    };
    for (client, mix, request) in [("unary", "rmw", "rmw"), ("unary", "ycsb-e", "scan"), ("native", "ycsb-d", "get")] {
        let report = run(format!("--client {client} --mix {mix} {options} --no-prefill")).await;
        assert!(report["missed"] == 0 && report["by_request"][request].is_object(), "{report}");
        assert!(report["client"] == client && report["mix"] == mix, "{report}");
    }
    assert_eq!(run("watch --watchers 3 --rate 20 --seconds 1".to_owned()).await["events"], 20);
    // The first half of the keys is in a single group.
    let result = cli.run("bench --mix txn-two-groups --keys 100 --seconds 1 --no-prefill").await;
    assert!(result.code == 5 && result.err.contains("all keys lie in one group"), "{} {}", result.code, result.err);
}

/// Starts a cluster in which a crashed coordinator has left one-minute locks on `a` and `z`.
pub async fn with_lost_transaction(builder: ClusterBuilder) -> (Cluster, TxnId) {
    let cluster = builder.data_groups(2).set("txn.lock_ttl_ms", 60_000).start().await.unwrap();
    let node = cluster.node(NodeId(3));
    let point = CrashPoint::At(Place::TxnPrepared);
    node.crash_at(Some(&point.to_string()));
    node.restart().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let through = cluster.builder_of(node.id()).deadline(Duration::from_secs(2)).connect().await.unwrap();
    let txn = through.begin();
    let id = txn.id();
    txn.put("a", "1");
    txn.put("z", "1");
    assert!(txn.commit().await.unwrap_err().is_unknown());
    node.wait_crash(point, TIMEOUT).await.unwrap();
    node.crash_at(None);
    node.start().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
    (cluster, id)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_blocked_by_an_old_lock_fails_without_fencing_and_succeeds_on_retry() {
    let (cluster, txn) = with_lost_transaction(Cluster::builder().set("migration.catch_up_ms", 3_000)).await;
    let cli = Cli::of(&cluster);
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    let now_ms = async || client.put("y", "").await.unwrap().physical().unix_ms();
    let locked_by = now_ms().await;
    wait_for_match!("the lock to be a second old", TIMEOUT, now_ms().await - locked_by, 1_000..);

    let route = cli.json("route list").await["routes"][0]["route"].as_u64().unwrap();
    let id = cli.json(&format!("route move {route} --to-group 3 --max-pause 1s")).await["job"].as_u64().unwrap();
    assert_eq!(cli.run(&format!("job watch {id}")).await.code, 6);
    let failed = cli.json(&format!("job show {id}")).await;
    assert_eq!(failed["fences"], 0, "{failed}");
    assert!(failed["failure"]["why"].as_str().unwrap().contains("hold locks"), "{failed}");

    cli.text(&format!("txn resolve {txn} --force")).await;
    assert_ne!(cli.json(&format!("job retry {id}")).await["phase"], "failed");
    let text = cli.text(&format!("job watch {id}")).await;
    assert!(text.ends_with(&format!("job {id} from group 2 to group 3: done\n")), "{text}");
    assert_eq!(client.get("a").await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn orphaned_locks_are_listed_kept_alive_and_resolved_manually() {
    let (cluster, id) = with_lost_transaction(Cluster::builder()).await;
    let cli = Cli::of(&cluster);
    let client = cluster.client().await.unwrap();
    let listed = cli.json("txn list").await;
    assert_eq!((listed["id"].as_str(), listed["primary"].as_str()), (Some(&*id.to_string()), Some("a")), "{listed}");
    assert_eq!(listed["keys"].as_array().unwrap().len(), 2, "{listed}");
    assert!(listed["waits_for"].as_str().unwrap().starts_with("its coordinator to decide"), "{listed}");
    let text = cli.text("txn list").await;
    assert!(text.contains(&id.to_string()) && text.contains("its coordinator to decide"), "{text}");
    let expires = |status| match status {
        TransactionStatus::Prepared { expire_at } => expire_at,
        other => panic!("{other:?}"),
    };
    let before = expires(client.transaction_status(id, "a").await.unwrap());
    let after = expires(client.keep_transaction_alive(id, "a").await.unwrap());
    assert!(after > before, "{before} {after}");
    // The coordinator might still be running, so resolving the transaction requires `--force`.
    cli.refused(&format!("txn resolve {id}"), "FAILED_PRECONDITION").await;
    cli.text(&format!("txn resolve {id} --force")).await;
    assert_eq!(rows(&cli.text("txn list").await), Vec::<Vec<&str>>::new());
    assert_eq!(client.get("a").await.unwrap(), None);
    std::assert_matches!(
        client.transaction_status(id, "a").await.unwrap(),
        TransactionStatus::RolledBack { .. } | TransactionStatus::Nothing
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn move_jobs_are_started_watched_and_controlled() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    // Write enough to keep a job running at the lowest rate. Each version is small enough to copy within seconds.
    let noise: Vec<u8> = (0..256u32 << 10).map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()[0]).collect();
    for key in ["d", "e", "f"].repeat(8) {
        client.put(key, noise.clone()).await.unwrap();
    }
    let listed = cli.json("route list").await;
    let route = listed["routes"][0]["route"].as_u64().unwrap();

    let plan = cli.json(&format!("route move {route} --from c --to-group 3 --dry-run")).await;
    assert_eq!((&plan["start"], &plan["end"], &plan["keys"]), (&"c".into(), &"n".into(), &3.into()));
    assert_eq!((&plan["source_group"], &plan["refusal"]), (&2.into(), &Value::Null));
    assert_eq!(numbers(&plan["nodes"], "node"), [1, 2, 3]);
    let plan = cli.json(&format!("route move {route} --from c --to-key f --to-group 3 --dry-run")).await;
    assert_eq!((&plan["start"], &plan["end"], &plan["keys"]), (&"c".into(), &"f".into(), &2.into()));
    let text = cli.text(&format!("route move {route} --to-group 3 --dry-run")).await;
    assert!(text.starts_with("would move [, n) from group 2 to group 3\n"), "{text}");
    assert!(text.ends_with("would be accepted\n"), "{text}");
    let result = cli.run(&format!("route move {route} --to-group 9 --dry-run")).await;
    assert_eq!((result.code, result.err.as_str()), (1, ""), "{}", result.out);
    assert!(result.out.contains("would be refused: UNKNOWN_GROUP: "), "{}", result.out);

    cli.refused(&format!("route move {route} --to-group 9"), "UNKNOWN_GROUP").await;
    cli.refused(&format!("route move {route} --to-group 2"), "FAILED_PRECONDITION").await;
    cli.refused("route move 999 --to-group 3", "UNKNOWN_ROUTE").await;
    cli.refused(&format!("route move {route} --to-group 3 --max-rate 1KiB"), "INVALID_ARGUMENT").await;
    cli.refused(&format!("route move {route} --to-group 3 --max-pause 1ms"), "INVALID_ARGUMENT").await;
    cli.refused(&format!("route split {route} z --to-group 3"), "INVALID_ARGUMENT").await;
    cli.refused("job pause 1", "UNKNOWN_JOB").await;
    for usage in [
        "route split 2 c --dry-run",
        "route split 2 c --wait",
        "route move 2",
        "route move 2 --to-group 3 --dry-run --wait",
        "route move 2 --to-group 3 --from d --to-key c",
    ] {
        assert_eq!(cli.run(usage).await.code, 2, "{usage}");
    }

    let job = cli.json(&format!("route split {route} c --to-group 3 --max-rate 64KiB --max-pause 250ms")).await;
    let id = job["job"].as_u64().unwrap();
    assert_eq!((&job["start"], &job["end"], &job["actor"]), (&"c".into(), &"n".into(), &"operator".into()));
    assert_eq!((&job["max_pause_ms"], &job["max_bytes_per_second"]), (&250.into(), &65_536.into()));
    let mut watched = Watch::start(&cli, &format!("job watch {id} --json"));
    assert_eq!(watched.object().await["job"], id);
    assert_eq!(cli.json(&format!("job pause {id}")).await["paused"], true);
    while watched.object().await["paused"] != true {}
    let text = cli.text("job list --live").await;
    let row = &rows(&text)[0];
    assert_eq!((row[0], row[2]), (&*id.to_string(), "(paused)"), "{text}");
    let mut lines = Watch::start(&cli, &format!("job watch {id}"));
    let line = lines.line().await;
    assert!(line.starts_with(&format!("job {id} from group 2 to group 3: ")) && line.contains(", paused"), "{line}");
    let shown = cli.text(&format!("job show {id}")).await;
    assert!(shown.contains(&format!("range [c, n) of route {route}\n")), "{shown}");
    assert_eq!(cli.json(&format!("job resume {id}")).await["paused"], false);
    cli.refused(&format!("job retry {id}"), "FAILED_PRECONDITION").await;
    let adjusted = cli.json(&format!("job adjust {id} --max-pause 300ms")).await;
    assert_eq!((&adjusted["max_pause_ms"], &adjusted["max_bytes_per_second"]), (&300.into(), &65_536.into()));
    cli.refused(&format!("job adjust {id} --max-rate 1KiB"), "INVALID_ARGUMENT").await;
    assert_eq!(cli.run(&format!("job adjust {id}")).await.code, 2, "adjust needs an option");

    // On a terminal, the watch updates in place.
    let mut view = Terminal::start(cli.command(&format!("job watch {id}")).into_std()).unwrap();
    for part in [&format!("job {id} from group 2 to group 3: backfill"), "iB", " left, ", "projected pause "] {
        view.wait_for(part, TIMEOUT).unwrap();
    }

    let abandoned = cli.json(&format!("job abandon {id}")).await;
    assert!(abandoned["phase"].as_str().unwrap().starts_with("abandon"), "{abandoned}");
    let (status, last) = view.end().unwrap();
    assert_eq!(status.code(), Some(1), "{last}");
    assert!(last.contains(&format!("job {id} from group 2 to group 3: abandoned")), "{last}");
    while !watched.object().await["phase"].as_str().unwrap().starts_with("abandon") {}
    let phases = "job list --phase abandoning,abandoned --source 2 --target 3";
    assert_eq!(numbers(&cli.json(phases).await["jobs"], "job"), [id]);
    assert_eq!(numbers(&cli.json("job list --source 3").await["jobs"], "job"), [0u64; 0]);
    let audit = cli.text("audit").await;
    assert!(audit.contains("from group 2 to group 3: abandoned") && !audit.contains("epoch"), "{audit}");
    let steps = cli.text("audit --steps").await;
    assert_eq!([&audit, &steps].map(|text| text.contains("deleted the abandoned copy")), [false, true], "{steps}");
    assert!(cli.objects("audit").await.iter().any(|event| event["action"] == "start-job"));

    // The range can move again. With `--wait` the command follows the job; otherwise it prints how to watch it.
    let text = cli.text(&format!("route move {route} --from c --to-group 3 --wait")).await;
    assert!(text.starts_with(&format!("job {} from group 2 to group 3: planned\n", id + 1)), "{text}");
    assert!(text.ends_with(&format!("job {} from group 2 to group 3: done\n", id + 1)), "{text}");
    let text = cli.text(&format!("route move {route} --to-group 3")).await;
    assert!(text.ends_with(&format!("to follow it: drover job watch {}\n", id + 2)), "{text}");
}
