//! Grants through the life of a keyspace.

use drover_client::{Interval, TxnId};
use serde_json::json;

use super::*;
use crate::cli::Cli;

/// Reads `app/k` in `default`, and `k` in `app` and `other`. An `x` is a success, and a dot a denial.
async fn reads(user: &Client) -> String {
    let mut marks = String::new();
    for (keyspace, key) in [("default", "app/k"), ("app", "k"), ("other", "k")] {
        marks += outcome(user.keyspace(keyspace).await.unwrap().get(key).await);
    }
    marks.replace("PERMISSION_DENIED", ".").replace("OK", "x")
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_follow_an_adoption_and_open_no_other_keyspace() {
    let (cluster, root) = start().await;
    let cli = Cli::of(&cluster);
    let run = async |line: &str| cli.text(&format!("{line} --timeout 60s")).await;
    create(&root, "old", &read_write("app/")).await;
    create(&root, "wide", &read_write("")).await;
    let old = as_user(&cluster, 1, "old").await;
    let wide = as_user(&cluster, 1, "wide").await;
    old.put("app/k", "v").await.unwrap();
    run("keyspace create app --from-prefix app/").await;
    run("keyspace create other --from-prefix other/").await;
    assert_eq!([reads(&old).await, reads(&wide).await], ["xx.", "x.."]);

    run("keyspace adopt app --max-pause 60s").await;
    let copied = [Grant::ReadIn, Grant::WriteIn].map(|grant| grant("app".into(), "".into()));
    let is_copied = async || (root.roles().await.unwrap()[0].grants == copied).then_some(()).ok_or("pending");
    eventually("the bootstrap copy", is_copied).await;
    run("role grant old --keyspace other --read k").await;
    assert_eq!([reads(&old).await, reads(&wide).await], ["xxx", "x.."]);
    for (user, expected) in [(&old, "OK"), (&wide, "PERMISSION_DENIED")] {
        let app = user.keyspace("app").await.unwrap();
        assert_eq!(outcome(app.put("k", "w").await), expected);
        assert_eq!(outcome(app.watch(Interval::all()).await), expected);
        assert_eq!(outcome(app.transaction_status(TxnId([1; 16]), "k").await), expected);
    }

    let denial = wide.keyspace("app").await.unwrap().get("k").await.unwrap_err();
    assert!(denial.message.contains("in keyspace app;"), "{denial}");
    assert!(run("role list").await.contains("read all keys in default"));

    let exported = root.export_access().await.unwrap();
    run("keyspace drop other --yes").await;
    assert_eq!(root.import_access(&exported).await.unwrap().missing_keyspaces, ["other"]);
    run("keyspace create other").await;
    assert_eq!(reads(&old).await, "xx.");
    run("role revoke old --read app/").await;
    run("role grant wide --all-keyspaces --read k").await;
    // A policy that knows this grant also knows the revocation.
    assert_eq!([reads(&wide).await, reads(&old).await], ["xxx", "..."]);
    let listed: serde_json::Value = run("role list --json").await.parse().unwrap();
    assert_eq!(listed["roles"][0]["grants"], json!([{ "grant": "write", "keyspace": "app", "prefix": "" }]));
    assert_eq!(cli.run("role grant old --all-keyspaces --keyspace app --read k").await.code, 2);
}
