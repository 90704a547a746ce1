//! Keyspaces and an adoption, through the client and the command line.

use std::time::Duration;

use drover_client::{Client, Edit, Error, Interval, KeyspaceState, Reason};
use drover_guards::{CrashPoint, Place};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::terminal::Terminal;
use drover_testkit::wait::eventually;
use futures::future::try_join_all;
use serde_json::json;

use crate::cli::Cli;
use crate::upgrade::{OWN_VERSION, cluster_version};

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test(flavor = "multi_thread")]
async fn a_live_prefix_becomes_an_isolated_keyspace() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    let old = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let cli = Cli::of(&cluster);
    cluster_version(&old, OWN_VERSION).await;
    for key in ["app/", "app/count", "app/gone", "app/kept", "app/name", "other"] {
        old.put(key, "1").await.unwrap();
    }
    old.increment_ttl("app/window", 1, HOUR).await.unwrap();
    assert_eq!(run(&cli, "keyspace create app --from-prefix app/").await, "app: alias, prefix app/ (forward)\n");
    refuse_bad_input(&old, &cli).await;
    adopt(&cluster, &old, &cli).await;
    place(&cli).await;
    isolate_and_drop(&cluster, &old, &cli).await;
}

async fn run(cli: &Cli, line: &str) -> String {
    cli.text(&format!("{line} --timeout 1m")).await
}

async fn refuse_bad_input(client: &Client, cli: &Cli) {
    let before = client.keyspaces(false).await.unwrap();
    for (line, code, cause) in [
        ("keyspace create App", 2, "must start with a letter"),
        ("keyspace create default", 4, "always exists"),
        ("keyspace create app", 4, "already exists"),
        ("keyspace create new --from-prefix ap", 4, "overlaps keyspace \"app\""),
        ("keyspace create new --from-prefix=", 4, "the prefix is empty"),
        ("keyspace create app --from-prefix app/ --adopt yes", 0, "drover keyspace adopt app"),
        ("keyspace adopt new", 4, "no keyspace \"new\""),
        ("keyspace drop app", 2, "--yes"),
        ("put k v --keyspace new", 4, "no keyspace \"new\""),
    ] {
        let result = cli.run(line).await;
        assert!(result.code == code && result.err.contains(cause), "{line}: {}", result.err);
    }
    assert_eq!(client.keyspace("").await.unwrap_err().reason, Reason::InvalidArgument);
    assert_eq!((client.keyspaces(false).await.unwrap(), client.get("k").await.unwrap()), (before, None));
}

/// Holds the copy before its first write, so that every key is only in the prefix when it is updated.
async fn adopt(cluster: &Cluster, old: &Client, cli: &Cli) {
    let node = &cluster.nodes()[0];
    let hold = CrashPoint::At(Place::KeyspaceExported);
    let app = old.keyspace("app").await.unwrap();
    let kept = app.get("kept").await.unwrap();
    let window = app.get("window").await.unwrap().unwrap();
    node.arm(None, Some(hold)).unwrap();
    run(cli, "keyspace adopt app --max-pause 60s --max-rate 9MiB/s").await;
    node.wait_held(hold, 1, TIMEOUT).await.unwrap();
    let status = cli.json("keyspace status").await;
    assert_eq!([&status["keyspaces"][1]["state"], &status["bootstrap"]["state"]], ["copying", "pending"]);
    assert_eq!(status["keyspaces"][1]["max_bytes_per_second"], 9 << 20);

    for key in ["count", "window"] {
        let racing = (0..3).flat_map(|_| [old.increment(format!("app/{key}"), 1), app.increment(key.to_owned(), 1)]);
        let mut sums = try_join_all(racing).await.unwrap();
        sums.sort_unstable();
        assert_eq!(sums, [2, 3, 4, 5, 6, 7], "{key}");
    }
    let deleted = app.update("gone", |_| Ok::<_, Error>(Edit::Delete)).await.unwrap();
    assert_eq!((deleted.previous.unwrap().value, deleted.value), ("1".into(), None));
    assert_eq!(app.touch("gone", Some(HOUR)).await.unwrap(), None);
    run(cli, "touch name --ttl 1h --keyspace app").await;

    node.arm(None, None).unwrap();
    run(cli, "keyspace adopt app --wait").await;
    let done = old.keyspace_status("app", false).await.unwrap();
    assert_eq!((done.state(), done.holds_gc), (KeyspaceState::Complete, false));
    assert_eq!(run(cli, "scan --keyspace app").await, "count\t7\nkept\t1\nname\t1\nwindow\t7\n");
    assert_eq!(old.get("app/kept").await.unwrap(), kept);
    let expiry = async |key| app.get(key).await.unwrap().unwrap().expire_at;
    assert_eq!(expiry("window").await.unwrap(), window.expire_at.unwrap());
    assert!(expiry("name").await.is_some() && expiry("count").await.is_none());
}

/// Route commands take the keyspace's keys.
async fn place(cli: &Cli) {
    assert!(cli.run("route move 1 --to-group 3 --keyspace app").await.err.contains("holds no keys of the keyspace"));
    let right = cli.json("route split 2 m --keyspace app").await["routes"][1].clone();
    assert_eq!(right["start_in"], json!({ "keyspace": "app", "key": "m" }));
    let plan = cli.run(&format!("route move {} --to-group 2 --keyspace app --dry-run", right["route"])).await.out;
    assert!(plan.contains("[app]m") && plan.contains("[end of app]"), "{plan}");
    assert_eq!(cli.json("route list --keyspace app").await["routes"].as_array().unwrap().len(), 2);
}

async fn isolate_and_drop(cluster: &Cluster, old: &Client, cli: &Cli) {
    run(cli, "keyspace create new").await;
    let script = cluster.dir().join("script");
    std::fs::write(&script, "begin\nput count 5\ncommit\nincrement count -7\nversion\n").unwrap();
    let shell = cli.command("shell --keyspace new").stdin(std::fs::File::open(script).unwrap()).output().await.unwrap();
    assert!(shell.status.success(), "{shell:?}");
    let app = old.keyspace("app").await.unwrap();
    let new = old.keyspace("new").await.unwrap();
    assert_eq!(run(cli, "scan --keyspace new").await, "count\t-2\n");

    cli.refused("keyspace drop app --yes", "FAILED_PRECONDITION").await;
    run(cli, "keyspace legacy app refuse").await;
    assert!(cli.run("dump").await.err.contains("omits the keys under app/"));
    assert!(old.get("app/count").await.unwrap_err().message.contains("keyspace"));
    assert_eq!(old.delete_range(Interval::all(), |_| {}).await.unwrap().deleted, 2);
    assert_eq!(app.count(Interval::all(), None).await.unwrap(), 4);
    let sized = async || old.keyspace_status("app", true).await.unwrap().approximate_bytes.ok_or("a group is slow");
    eventually("a size", sized).await;

    assert_eq!(
        run(cli, "keyspace drop app --yes").await,
        "app: dropped\nthe prefix app/ of default becomes empty and writable again\n"
    );
    run(cli, "keyspace create app").await;
    assert_eq!(app.get("count").await.unwrap_err().reason, Reason::FailedPrecondition);
    assert_eq!(run(cli, "scan --keyspace app").await, "");
    assert_eq!(new.increment("count", 1).await.unwrap(), -1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_drop_is_refused_if_the_keyspace_has_changed_since_its_prompt() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    cluster_version(&cluster.client().await.unwrap().with_deadline(TIMEOUT), OWN_VERSION).await;
    run(&cli, "put app/k v").await;
    run(&cli, "keyspace create app --from-prefix app/").await;
    let prompt = |effect: &str| {
        let mut terminal = Terminal::start(cli.command("keyspace drop app --timeout 1m").into_std()).unwrap();
        let screen = terminal.wait_for("[y/N]", TIMEOUT).unwrap();
        assert!(screen.contains(effect), "{screen}");
        terminal
    };
    let answer = |mut terminal: Terminal, keys: &str, code: i32, part: &str| {
        terminal.press(keys).unwrap();
        let (status, screen) = terminal.end().unwrap();
        assert!(status.code() == Some(code) && screen.contains(part), "{status}: {screen}");
    };

    let of_alias = prompt("stay in default");
    run(&cli, "keyspace adopt app --wait --max-pause 60s").await;
    run(&cli, "keyspace legacy app refuse").await;
    answer(of_alias, "y\n", 4, "its state is complete, not alias");
    cli.refused("keyspace drop app --yes --expect-state alias", "FAILED_PRECONDITION").await;
    answer(prompt("deletes all keys"), "\n", 1, "nothing was changed");
    assert_eq!(run(&cli, "get k --keyspace app").await.trim(), "v");
    answer(prompt("deletes all keys"), "y\n", 0, "app: drop");
}
