//! Creating and revoking access, and how nodes learn of it.

use std::time::Instant;

use drover_client::{GroupId, RetryPolicy};
use drover_testkit::wait_for_match;
use serde_json::json;

use super::*;
use crate::cli::Cli;
use crate::upgrade::{OWN_VERSION, cluster_version};

async fn until_get_is(client: &Client, expected: &str, timeout: Duration) {
    wait_for_match!(expected, timeout, outcome(client.get("app/k").await), found if found == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn access_is_granted_at_once_and_revoked_from_open_streams_on_another_node() {
    let (mut cluster, root) = start().await;
    root.set_balance_policy("mode", "off", "").await.unwrap();
    cluster.add_node(None).await.unwrap();
    let cli = Cli::of(&cluster);
    assert_eq!(cli.text("role create app --read app/").await, "role app: created\n");
    assert_eq!(cli.json("user create ada --role app").await, json!({ "user": "ada", "outcome": "created" }));
    let token = cli.text("token create ada --ttl 2d").await;
    let ada = as_bearer(&cluster, 2, token.trim()).await.unwrap();
    assert_eq!(outcome(ada.put("app/k", "v").await), "PERMISSION_DENIED");
    cli.text("role grant app --write app/").await;
    ada.put("app/k", "v").await.unwrap();

    cluster.certs().issue("ada");
    let me = cli.text("user whoami --user ada").await;
    assert!(me.starts_with("user: ada\nroles: app\ngrants: read \"app/\""), "{me}");
    cli.refused("status --user ada", "PERMISSION_DENIED").await;
    let not_after = root.new_idempotency().not_after;
    let settled = cli.run(&format!("kv settle app/k --idempotency-key 01 --not-after {not_after}")).await;
    assert!(settled.out.starts_with("it did not happen"), "{}{}", settled.out, settled.err);
    let file = cluster.dir().join("token");
    std::fs::write(&file, &token).unwrap();
    let status = cli.run(&format!("txn status {:032} app/k --json --token-file {}", 1, file.display())).await;
    assert!(status.out.contains(r#""user":"ada""#), "{}{}", status.out, status.err);

    // Node 2 forwards this call to the catalog's leader.
    cli.text("user grant ada operator").await;
    eventually("a group", async || ada.create_group(&[NodeId(1)], "someone-else").await).await;
    let events = root.audit_events(100).await.unwrap();
    let actor = |action| events.iter().rev().find(|event| event.action == action).unwrap().actor.as_str();
    assert_eq!([actor("create-token"), actor("create-group")], ["root", "ada"]);

    let mut watch = ada.watch_routes(None).await.unwrap();
    watch.next().await.unwrap();
    let id = ada.who_am_i().await.unwrap().token_id.unwrap();
    assert_eq!(cli.json("token list").await["tokens"][0]["id"], id);
    cli.text(&format!("token revoke {id}")).await;
    assert_eq!(outcome(tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap()), "UNAUTHENTICATED");
    assert_eq!(outcome(ada.put("app/k", "late").await), "UNAUTHENTICATED");
    assert_eq!(outcome(as_bearer(&cluster, 2, token.trim()).await), "UNAUTHENTICATED");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn users_are_prepared_before_enforcement_and_survive_a_restart_and_an_export() {
    let cluster = Cluster::builder().with_tls().set("tls.stage", "dial").start_alone(None).await.unwrap();
    let node = cluster.node(NodeId(1));
    let anonymous = Cli::plaintext(&cluster);
    let cli = Cli::of(&cluster);
    anonymous.text("role create app --read app/ --write app/ --read \\xff --backup").await;
    anonymous.text("user create ada --role app,monitor").await;
    assert_eq!(anonymous.json("user whoami").await["enforced"], false);
    let token = anonymous.json("token create ada").await["token"].as_str().unwrap().to_owned();
    assert_eq!(outcome(as_bearer(&cluster, 1, &token).await.unwrap().put("other", "v").await), "PERMISSION_DENIED");

    node.terminate(TIMEOUT).await.unwrap();
    node.add_flags(&["--tls-stage", "require"]);
    cluster.start_all(TIMEOUT).await.unwrap();
    let root = as_user(&cluster, 1, "root").await;
    let ada = as_bearer(&cluster, 1, &token).await.unwrap();
    assert_eq!([outcome(ada.get("app/k").await), outcome(ada.get("other").await)], ["OK", "PERMISSION_DENIED"]);

    for (line, reason) in [
        ("user create ada", "FAILED_PRECONDITION"),
        ("user create node", "INVALID_ARGUMENT"),
        ("user grant ada nothing", "FAILED_PRECONDITION"),
        ("role delete app", "FAILED_PRECONDITION"),
        ("role revoke app --read app", "FAILED_PRECONDITION"),
        ("token create root", "INVALID_ARGUMENT"),
        ("token create ada --ttl 367d", "INVALID_ARGUMENT"),
    ] {
        cli.refused(line, reason).await;
    }
    assert_eq!(cli.run("role grant app").await.code, 2);
    for line in ["token revoke", "token create", "user delete"] {
        let pasted = cli.run(&format!("{line} {token}")).await;
        assert!(pasted.code == 4 && !pasted.err.contains(&token), "{}", pasted.err);
    }

    let exported = ada.export_access().await.unwrap();
    let roles = cli.json("role list").await;
    assert_eq!(roles["roles"][0]["grants"][1], json!({ "grant": "read", "prefix_hex": "ff" }));
    cli.text("role revoke app --read app/").await;
    until_get_is(&ada, "PERMISSION_DENIED", TIMEOUT).await;
    for line in ["user revoke ada app", "role delete app", "user delete ada"] {
        cli.text(line).await;
    }
    assert_eq!(outcome(root.import_access(&exported[..exported.len() - 1]).await), "INVALID_ARGUMENT");
    for _ in 0..2 {
        assert_eq!(root.import_access(&exported).await.map(|done| (done.users, done.roles)), Ok((1, 1)));
    }
    assert_eq!(cli.json("role list").await, roles);
    assert_eq!(cli.json("user list").await, json!({ "users": [{ "user": "ada", "roles": ["app", "monitor"] }] }));
    until_get_is(&ada, "UNAUTHENTICATED", TIMEOUT).await;

    let brief = root.create_token("ada", Duration::from_secs(1)).await.unwrap();
    let expired = async || as_bearer(&cluster, 1, &brief.token).await.err().ok_or("still valid");
    assert!(eventually("the expiry", expired).await.message.contains("has expired"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_cut_off_leader_of_the_catalog_fails_closed_and_then_learns_the_revocation() {
    let cluster = Cluster::builder().with_tls().with_proxies().data_groups(1).start().await.unwrap();
    let root = as_user(&cluster, 2, "root").await;
    cluster_version(&root, OWN_VERSION).await;
    create(&root, "ada", &read_write("app/")).await;
    cluster.lead(GroupId::DEFAULT, NodeId(1), TIMEOUT).await.unwrap();
    let ada = connect(&cluster, 1, cluster.certs().builder(Some("ada")).retry(RetryPolicy::never())).await.unwrap();
    let mut watch = ada.watch_routes(None).await.unwrap();
    watch.next().await.unwrap();

    let cut = Instant::now();
    cluster.isolate(NodeId(1));
    root.delete_user("ada").await.unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(60) + TIMEOUT, watch.next()).await.unwrap();
    assert_eq!(outcome(ended), "UNAVAILABLE");
    assert!(cut.elapsed() > Duration::from_secs(30));
    assert_eq!(outcome(ada.put("app/k", "v").await), "UNAVAILABLE");
    assert_eq!(outcome(as_user(&cluster, 1, "root").await.routes().await), "OK");
    cluster.heal();
    until_get_is(&ada, "UNAUTHENTICATED", TIMEOUT).await;
}
