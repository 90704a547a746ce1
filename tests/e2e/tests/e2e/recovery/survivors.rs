//! Recoveries of clusters with configured ids.

use std::time::Duration;

use drover_client::{ClientBuilder, CompatAction, End, Grant, GroupId, Interval, JobPhase, NodeId};
use drover_guards::{CRASH_AT, CRASH_MESSAGE};
use drover_recovery::Condition;
use drover_testkit::cluster::{TIMEOUT, drover_binary};
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::wait::eventually;

use super::{apply_and_start, apply_line, layout, plan, plan_with};
use crate::cli::Cli;
use crate::compat::{LAST_RELEASE, released_binary};
use crate::registered::all_can_move;

/// Hazard H65.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn commits_rise_after_the_default_group_is_lost_and_the_clocks_go_back() {
    let mut cluster = layout([&[1], &[1, 2, 3], &[1, 3]]).prepare().unwrap();
    cluster.nodes().iter().for_each(|node| node.shift_clock(3_600_000));
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let first = client.put("a", "old").await.unwrap();
    let last = client.put("z", "old").await.unwrap();
    for group in cluster.groups() {
        cluster.wait_caught_up(group, TIMEOUT).await.unwrap();
    }
    cluster.kill_all().unwrap();
    cluster.nodes().iter().for_each(|node| node.shift_clock(0));

    let plan = plan(&cluster, &[2, 3]).await;
    let conditions: Vec<_> = plan.groups.iter().map(|group| group.condition).collect();
    assert_eq!(conditions, [Condition::Lost, Condition::Intact, Condition::Damaged]);
    assert!(["No catalog survived", "expire early"].iter().all(|part| plan.warnings.concat().contains(part)));
    apply_and_start(&cluster, &plan).await;
    let client = cluster.client_of(NodeId(3)).await.unwrap().with_deadline(TIMEOUT);
    assert!(client.put("a", "new").await.unwrap() > last);
    assert_eq!(client.get_at("a", first).await.unwrap().unwrap().value, "old", "an intact range keeps its history");

    let new = cluster.add_node(None).await.unwrap();
    all_can_move(&client).await;
    for line in &plan.commands {
        let result = Cli::of(&cluster).run(&line.replace("drover ", "").replace("NEW1", &new.to_string())).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
    }
    assert!(client.groups().await.unwrap().iter().all(|group| group.replicas.len() == 3));
    let interval = Interval::new("n", End::Unbounded).unwrap();
    let shuttle = Shuttle { client: client.clone(), interval, groups: [GroupId(2), GroupId(3)] };
    assert_eq!(shuttle.ended(shuttle.begin(Pace::RELAXED).await.unwrap(), TIMEOUT).await.unwrap(), JobPhase::Done);
    assert_eq!(client.get("z").await.unwrap().unwrap().value, "old");
    cluster.assert_replicas_equal().await.unwrap();
}

/// Hazard H66.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn old_members_and_clients_are_refused_during_and_after_apply() {
    let cluster = layout([&[1, 2, 3]; 3]).start().await.unwrap();
    let survivor = cluster.node(NodeId(1));
    let id = cluster.client().await.unwrap().cluster_id().await.unwrap();
    // Without `expect_cluster`, a running client follows the recovery.
    let running = cluster.builder_of(survivor.id()).expect_cluster(id).connect().await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
    cluster.kill_all().unwrap();
    let plan = plan(&cluster, &[1]).await;
    cluster.nodes()[1..].iter().for_each(|node| node.start().unwrap());
    for steps in [0, 7, 7] {
        let mut apply = tokio::process::Command::new(drover_binary().unwrap());
        apply.args(apply_line(&cluster, survivor.id()).split(' ')).env(CRASH_AT, format!("recovery.step:{steps}"));
        assert!(apply.output().await.unwrap().stderr.starts_with(CRASH_MESSAGE.as_bytes()));
        survivor.start().unwrap();
        survivor.wait_log("its recovery is unfinished", TIMEOUT).await.unwrap();
        assert_eq!(survivor.wait_exit(TIMEOUT).await.unwrap().code(), Some(5));
    }
    apply_and_start(&cluster, &plan).await;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let old = cluster.client_of(NodeId(2)).await.unwrap().with_deadline(TIMEOUT);
    let new = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    old.put("old majority", "v").await.unwrap();
    new.put("recovered", "v").await.unwrap();
    running.with_deadline(Duration::from_secs(1)).put("old client", "v").await.unwrap_err();
    cluster.node(NodeId(2)).wait_log(&format!("belongs to cluster {}", plan.new_cluster), TIMEOUT).await.unwrap();
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().into_keys().collect::<Vec<_>>(), ["recovered"]);
    assert_eq!((old.get("recovered").await.unwrap(), new.nodes().await.unwrap().len()), (None, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_cluster_frozen_at_the_release_still_runs_on_it_after_a_recovery() {
    let cluster = layout([&[1, 2], &[1, 2], &[2]]).prepare().unwrap();
    cluster.nodes().iter().for_each(|node| node.set_binary(Some(released_binary())));
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    eventually("the freeze", async || client.compat(CompatAction::Freeze, "test").await).await;
    client.put("a", "v").await.unwrap();
    client.put("z", "v").await.unwrap();
    cluster.kill_all().unwrap();

    // Node 3 has no replica, and group 3 has no survivor.
    apply_and_start(&cluster, &plan(&cluster, &[1, 3]).await).await;
    let cli = Cli::of(&cluster);
    let client = cluster.client_of(NodeId(3)).await.unwrap().with_deadline(TIMEOUT);
    client.put("y", "v").await.unwrap();
    assert_eq!(cluster.all_rows(NodeId(3)).await.unwrap().into_keys().collect::<Vec<_>>(), ["a", "y"]);
    let compat = cli.text("compat show").await;
    assert!(compat.contains(&format!("frozen at {LAST_RELEASE}")), "{compat}");
    assert_eq!(cli.run("group add-replica 1 3").await.code, 0);
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn users_that_the_operator_keeps_and_the_policy_survive_but_holds_do_not() {
    let cluster = layout([&[2], &[1, 2], &[1, 2]]).with_tls().start().await.unwrap();
    let root = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let hour = Duration::from_secs(3600);
    eventually("a hold", async || root.set_hold("backup", None, hour, "test").await).await;
    root.create_role("writer", &[Grant::Write("a".into())]).await.unwrap();
    root.create_user("ada", &["writer"]).await.unwrap();
    let token = root.create_token("ada", hour).await.unwrap().token;
    root.set_balance_policy("dead_after", "17m", "test").await.unwrap();
    cluster.kill_all().unwrap();

    apply_and_start(&cluster, &plan_with(&cluster, &[2], "--keep-users").await).await;
    let ada = cluster.certs().builder(None).token(token).endpoints(cluster.endpoints()).deadline(TIMEOUT);
    let ada = eventually("ada to connect", async || ada.clone().connect().await).await;
    ada.put("a", "v").await.unwrap();
    assert!(ada.put("z", "v").await.unwrap_err().is_permission_denied());
    assert!(cluster.client().await.unwrap().holds().await.unwrap().holds.is_empty());
    assert!(Cli::of(&cluster).text("balance show").await.contains("17m"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_and_a_deleted_user_do_not_return_with_an_old_catalog() {
    let cluster = layout([&[1, 2, 3]; 3]).with_tls().start().await.unwrap();
    let root = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    let role = async || root.create_role("writer", &[Grant::Write("a".into())]).await;
    eventually("a role", role).await;
    for user in ["ada", "bob"] {
        root.create_user(user, &["writer"]).await.unwrap();
    }
    let token = root.create_token("ada", Duration::from_secs(3600)).await.unwrap();
    cluster.certs().issue("bob");
    for group in cluster.groups() {
        cluster.wait_caught_up(group, TIMEOUT).await.unwrap();
    }
    cluster.node(NodeId(3)).terminate(TIMEOUT).await.unwrap();
    root.revoke_token(&token.id).await.unwrap();
    root.delete_user("bob").await.unwrap();
    cluster.kill_all().unwrap();

    let plan = plan(&cluster, &[3]).await;
    apply_and_start(&cluster, &plan).await;
    let put = async |login: ClientBuilder| {
        login.endpoints([cluster.node(NodeId(3)).grpc_address()]).deadline(TIMEOUT).connect().await?.put("a", "v").await
    };
    // A node answers no credential until it has elected itself and read the users.
    let serves = async || put(cluster.certs().builder(Some("root"))).await;
    eventually("the recovered node to serve", serves).await;
    let with_token = |token: &str| cluster.certs().builder(None).token(token);
    for login in [with_token(&token.token), cluster.certs().builder(Some("bob"))] {
        let error = put(login).await.unwrap_err();
        assert!(error.is_unauthenticated(), "{error}");
    }

    assert_eq!(plan.user_commands, ["ada", "bob"].map(|user| format!("drover user create {user} --role writer")));
    let cli = Cli::of(&cluster);
    cli.text(&plan.user_commands[0].replace("drover", "--timeout 1m")).await;
    assert!(put(with_token(&token.token)).await.unwrap_err().is_unauthenticated());
    put(with_token(cli.text("token create ada --timeout 1m").await.trim())).await.unwrap();
}
