//! The console in headless Chromium.

use std::process::Stdio;
use std::time::Duration;

use drover_client::{AttachOptions, Grant, GroupId, NodeId, ServedOptions};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary};
use drover_testkit::moves::Churn;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use super::{Http, assert_passes, secure_node, token};
use crate::cli::Cli;
use crate::elastic::converged;
use crate::port::{wait_all_serving, with_all_ports};
use crate::registered::all_can_move;

const KEY: &str = "d<script>alert(1)</script>";

/// Runs a script against the console of `node`. The script can also run `drover` as `root`.
pub(super) fn browser(cluster: &Cluster, node: NodeId, script: &str) -> Command {
    let mut browser = Command::new("node");
    let scheme = if cluster.certs_dir().is_some() { "https" } else { "http" };
    browser
        .arg(format!("../console/{script}"))
        .env("URL", format!("{scheme}://{}/", cluster.node(node).admin_address()))
        .env("CLI", drover_binary().unwrap())
        .env("DROVER_ENDPOINTS", cluster.endpoints().join(","))
        .env("REPOSITORY", cluster.dir().join("backups"));
    if let Some(dir) = cluster.certs_dir() {
        browser.env("CERTIFICATE", dir.join("node.crt")).env("DROVER_CERTS_DIR", dir);
    }
    browser
}

/// Runs a script that sets up its own data.
async fn passes_on_one_node(script: &str) {
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    all_can_move(&cluster.client().await.unwrap().with_deadline(TIMEOUT)).await;
    assert_passes(&mut browser(&cluster, NodeId(1), script)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_editor_keeps_names_expiries_and_text_and_knows_its_own_writes() {
    passes_on_one_node("editor.cjs").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_address_keeps_the_place_and_the_focus_and_the_actions_stay_in_reach() {
    passes_on_one_node("place.cjs").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn keyspaces_moves_the_planner_and_the_audit_log_say_what_is_so() {
    passes_on_one_node("operations.cjs").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_past_gets_only_commands_that_work() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("storage.gc_retention_ms", "1m");
    let cluster = with_all_ports(builder).start().await.unwrap();
    wait_all_serving(&cluster).await;
    let mut browser = browser(&cluster, NodeId(1), "past.cjs");
    let node = &cluster.nodes()[0];
    browser.env("REDIS", node.redis_address()).env("AWS", node.aws_address()).env("S3", node.s3_address());
    assert_passes(&mut browser).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_that_fails_on_its_pause_shows_the_command_that_lets_it_finish() {
    let builder = Cluster::builder().data_groups(2).with_proxies().set("migration.catch_up_ms", "5s");
    let cluster = builder.start().await.unwrap();
    all_can_move(&cluster.client().await.unwrap().with_deadline(TIMEOUT)).await;
    cluster.slow_links(&cluster.node_ids(), Duration::from_millis(20));
    assert_passes(&mut browser(&cluster, NodeId(1), "pause.cjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_save_survives_a_failover_and_an_outage_keeps_the_last_known_facts() {
    let cluster = Cluster::builder().data_groups(1).with_tls().start().await.unwrap();
    let root = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let leader = cluster.leader(GroupId(2), TIMEOUT).await.unwrap();
    let followers = Vec::from_iter(cluster.node_ids().into_iter().filter(|node| *node != leader));
    let mut browser = browser(&cluster, followers[0], "outage.cjs");
    browser.env("TOKEN", token(&root, "ada", "admin").await).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = browser.kill_on_drop(true).spawn().unwrap();
    let mut requests = BufReader::new(script.stdout.take().unwrap()).lines();
    let mut replies = script.stdin.take().unwrap();
    // The script asks for each kill with a line, and waits for the node's id.
    for node in [leader, followers[1]] {
        assert_eq!(requests.next_line().await.unwrap().as_deref(), Some("kill"), "the script's output is above");
        cluster.node(node).kill().unwrap();
        replies.write_all(format!("{node}\n").as_bytes()).await.unwrap();
    }
    drop(replies);
    assert!(script.wait().await.unwrap().success(), "the script's output is above");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_logs_in_runs_a_move_and_shows_markup_as_text() {
    let (cluster, root) = secure_node().await;
    let http = Http::tls(&cluster, Some("root"));
    let mut browser = browser(&cluster, NodeId(1), "move.cjs");
    browser
        .env("OPERATOR_TOKEN", token(&root, "olga", "operator").await)
        .env("MONITOR_TOKEN", token(&root, "mona", "monitor").await)
        .env("KEY", KEY);
    // The operator's job must show the key. The monitor sees it as the prefix of a keyspace.
    root.create_role("reader", &["d", "p"].map(|prefix| drover_client::Grant::Read(prefix.into()))).await.unwrap();
    root.grant_roles("olga", &["reader"]).await.unwrap();
    assert_passes(&mut browser).await;
    let job = http.ok("GET /v1/jobs/1").await;
    assert_eq!([&job["phase"], &job["actor"], &job["start"]], ["done", "olga", KEY]);
    assert_eq!([&job["target_group"], &job["max_pause_ms"]], [3, 5_000]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_page_shows_the_data_of_a_cluster_that_the_planner_has_grown() {
    let mut cluster = Cluster::builder().start_alone(Some("east")).await.unwrap();
    let cli = Cli::of(&cluster);
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let run = async |line: &str| {
        // A command that has to wait says so on standard error.
        let result = cli.run(&format!("{line} --actor olga --timeout 1m")).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
    };
    run("balance set interval 300ms").await;
    for _ in 0..2 {
        cluster.add_node(Some("east")).await.unwrap();
    }
    converged(&client, "three replicas", |all| all.iter().all(|group| group.replicas.len() == 3)).await;
    for line in [
        "group create --nodes 1,2,3",
        "route move 1 --from middle --to-group 3 --max-pause 5s --wait",
        "keyspace create shop --from-prefix shop/",
    ] {
        run(line).await;
    }
    for (name, protocol, key) in [("kube", "etcd", &b"/pods"[..]), ("queues", "redis", b"jobs\0\xff\\x00\0\x01r")] {
        client.create_served_keyspace(name, ServedOptions::new(protocol), "olga").await.unwrap();
        client.attach_keyspace(name, AttachOptions::default().force(), "olga").await.unwrap();
        Churn { client: client.keyspace(name).await.unwrap(), groups: Vec::new() }.split(key).await.unwrap();
    }
    let mut browser = browser(&cluster, NodeId(1), "pages.cjs");
    let traffic = async {
        loop {
            tokio::try_join!(client.put("key", "value"), client.get("key")).unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = assert_passes(browser.env("THIRD_NODE", cluster.nodes()[2].grpc_address())) => {}
        () = traffic => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_page_shows_backups_certificates_and_a_standby_and_keys_opens_on_data() {
    let (cluster, root) = secure_node().await;
    let cli = Cli::of(&cluster);
    for name in ["empty", "secret", "stock"] {
        cli.text(&format!("keyspace create {name} --timeout 1m")).await;
    }
    for name in ["secret", "stock"] {
        root.keyspace(name).await.unwrap().put("pears", "10").await.unwrap();
    }
    let read = |name: &str| Grant::ReadIn(name.into(), "".into());
    root.create_role("keys", &[Grant::Read("app/".into()), read("empty"), read("stock")]).await.unwrap();
    root.create_user("mona", &["monitor", "keys"]).await.unwrap();
    let token = root.create_token("mona", Duration::from_secs(90 * 86_400)).await.unwrap().token;
    assert_passes(browser(&cluster, NodeId(1), "overview.cjs").env("TOKEN", token)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_user_browses_and_edits_their_keys_and_sees_no_others() {
    let (cluster, root) = secure_node().await;
    let grants = [Grant::Read("team/a/".into()), Grant::Write("team/a/".into()), Grant::Read("shared/".into())];
    root.create_role("team-a", &grants).await.unwrap();
    for key in ["secret", "shared/motd", "team/a/host", "team/b/host", "team/budget"] {
        root.put(key, KEY).await.unwrap();
    }
    root.put(&b"team/a/\xff"[..], &b"\0\xfe"[..]).await.unwrap();
    let token = token(&root, "uma", "team-a").await;
    assert_passes(browser(&cluster, NodeId(1), "keys.cjs").env("TOKEN", token).env("MARKUP", KEY)).await;
    let written: [(&[u8], &[u8]); 3] =
        [(b"team/a/\xff", b"\0\xfe\r"), (b"team/a/host", b"theirs"), ("team/a/é +&?#".as_bytes(), b"two\nlines")];
    for (key, value) in written {
        assert_eq!(root.get(key).await.unwrap().unwrap().value, value);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_browser_follows_the_replacement_of_a_dead_node() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    cluster.add_node(None).await.unwrap();
    let cli = Cli::of(&cluster);
    for setting in ["interval 300ms", "dead_after 59m", "mode repair"] {
        cli.text(&format!("balance set {setting} --timeout 1m")).await;
    }
    cluster.node(NodeId(3)).kill().unwrap();
    assert_passes(&mut browser(&cluster, NodeId(1), "repair.cjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_dialog_warns_of_what_is_final_and_changes_only_the_keyspace_that_it_showed() {
    passes_on_one_node("confirm.cjs").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_editor_takes_a_value_as_text_in_hexadecimal_or_from_a_file() {
    passes_on_one_node("values.cjs").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_browser_that_trusts_the_ca_keeps_typed_text_for_the_same_user_through_a_login() {
    let (cluster, _root) = secure_node().await;
    let mut browser = browser(&cluster, NodeId(1), "login.cjs");
    browser.env_remove("CERTIFICATE").env("AUTHORITY", cluster.certs_dir().unwrap().join("ca.crt"));
    assert_passes(&mut browser).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_plan_is_shown_as_a_plan_and_a_transfer_of_leadership_as_no_problem() {
    let mut cluster = Cluster::builder().data_groups(4).set("statistics.window_ms", "1s").start().await.unwrap();
    all_can_move(&cluster.client().await.unwrap().with_deadline(TIMEOUT)).await;
    let cli = Cli::of(&cluster);
    for line in ["pause", "set mode full", "set interval 300ms", "set leader_cooldown 1s"] {
        assert_eq!(cli.run(&format!("balance {line} --timeout 1m")).await.code, 0, "{line}");
    }
    cluster.add_node(None).await.unwrap();
    assert_passes(&mut browser(&cluster, NodeId(1), "reasons.cjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_printed_reverts_of_a_deleted_queue_and_of_an_empty_name_work() {
    let cluster = with_all_ports(Cluster::builder().nodes(1).data_groups(1)).start().await.unwrap();
    wait_all_serving(&cluster).await;
    let node = &cluster.nodes()[0];
    let mut browser = browser(&cluster, NodeId(1), "reverts.cjs");
    assert_passes(browser.env("REDIS", node.redis_address()).env("AWS", node.aws_address())).await;
}
