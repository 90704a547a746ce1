//! `drover load` writes batches to a real cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_client::{Grant, LockOptions};
use drover_testkit::Cluster;
use serde_json::json;

use crate::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_the_last_row_and_a_refusal_names_its_line_and_the_rows_written() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let path = cluster.dir().join("rows.csv");
    let load = format!("load {} --timeout 60s", path.display());

    // More rows than one round holds, with keys in both groups.
    let key = |row: usize| format!("{}{}", ["a", "z"][row % 2], row % 1_000);
    std::fs::write(&path, (0..9_000).map(|row| format!("{},{row}\n", key(row))).collect::<String>()).unwrap();
    let loaded = cli.run(&load).await;
    assert_eq!((loaded.code, &*loaded.out), (0, "9000 of 9000 rows written, 0 malformed\n"), "{}", loaded.err);
    assert!(loaded.err.contains("; 1000 key(s) repeat"), "{}", loaded.err);
    let stored = cli.objects("kv scan").await;
    let field = |name: &str| stored.iter().map(|row| row[name].as_str().unwrap().to_owned()).collect::<BTreeSet<_>>();
    assert_eq!(field("value"), (8_000..9_000).map(|row| row.to_string()).collect());
    assert!(field("commit_ts").len() < 1_000, "no rows were written together");
    assert_eq!(cli.run(&format!("{load} --verify")).await.code, 0);

    let key = |line: usize| if line == 50 { "b".repeat(5_000) } else { format!("b{line}") };
    std::fs::write(&path, (1..=100).map(|line| key(line) + ",v\n").collect::<String>()).unwrap();
    let refused = cli.run(&load).await;
    assert!(refused.code == 4 && refused.err.contains("line 50: KEY_TOO_LARGE"), "{}", refused.err);
    let count = cli.text("kv count --prefix b").await;
    assert!(refused.err.starts_with(&format!("error: {} rows were written", count.trim())), "{}", refused.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_and_a_load_keep_expiry_times_or_refuse() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let dir = cluster.dir().display();
    for put in ["put lock a --ttl 1h", "put plain b", "put session c --ttl 2h"] {
        cli.text(put).await;
    }
    let stored = async || {
        let rows = cli.objects("kv scan").await;
        Vec::from_iter(rows.iter().map(|row| (row["key"].clone(), row["expire_at"].clone())))
    };
    let before = stored().await;
    for format in ["tsv", "csv"] {
        let refused = cli.run(&format!("dump -o {dir}/rows.{format}")).await;
        assert!(refused.code == 5 && refused.err.contains("--drop-expiry"), "{}", refused.err);
        assert!(["", ".part"].iter().all(|end| !cluster.dir().join(format!("rows.{format}{end}")).exists()));
    }
    assert_eq!(cli.run("dump --drop-expiry").await.out, "lock\ta\nplain\tb\nsession\tc\n");
    assert_eq!(cli.run(&format!("dump -o {dir}/rows.jsonl")).await.code, 0);
    let load = async |flags: &str| cli.run(&format!("load {dir}/rows.jsonl --timeout 60s {flags}")).await;
    for flags in ["", "--parallel 1"] {
        assert_eq!(load("--drop-expiry").await.code, 0);
        assert!(stored().await.iter().all(|(_, expiry)| expiry.is_null()));
        assert!(load("--verify").await.err.contains("lock has a different expiry"));
        assert_eq!((load(flags).await.code, load("--verify").await.code), (0, 0));
        assert_eq!(stored().await, before);
    }

    let expired = r#"{"key":"lock","value":"a","expire_at":"1500000000000.0"}"#;
    std::fs::write(cluster.dir().join("rows.jsonl"), expired).unwrap();
    let dry = load("--dry-run").await;
    assert!(dry.out.contains("would delete the key") && dry.err.contains("1 row(s) have expired"), "{}", dry.err);
    assert!(load("").await.err.contains("1 row(s) had already expired"));
    assert_eq!((stored().await, load("--verify").await.code), (before[1..].to_vec(), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_neither_breaks_nor_revives_a_lock() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let client = cluster.client().await.unwrap();
    let path = cluster.dir().join("old.jsonl");
    let options = LockOptions::default().ttl(Duration::from_hours(1));
    let guard = client.lock_with("held", options).await.unwrap().expect("the lock is free");
    let lock = "drover-lock/1 000000000000000000000000000000ab 65537 ";
    let expired = "1500000000000.0";
    for held in [
        json!({"key": "held", "value": lock, "expire_at": expired}),
        json!({"key": "held", "value": "data", "expire_at": expired}),
        json!({"key": "held", "value": "data"}),
    ] {
        let free = json!({"key": "free", "value": lock, "expire_at": "4000000000000.0"});
        let plain = json!({"key": "plain", "value": "1"});
        std::fs::write(&path, format!("{held}\n{free}\n{plain}\n")).unwrap();
        for flags in ["", "--parallel 1", "--drop-expiry"] {
            let loaded = cli.run(&format!("load {} --timeout 60s {flags}", path.display())).await;
            assert_eq!(loaded.out, "1 of 3 rows written, 0 malformed, 2 skipped (lock)\n", "{}", loaded.err);
            assert_eq!(loaded.code, 0);
            assert_eq!(client.holder("held").await.unwrap().map(|holder| holder.token), Some(guard.token()));
            assert_eq!(cli.text("kv scan --keys-only").await, "held\nplain\n");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_unsorted_file_keeps_expiries_and_locks_and_a_refusal_names_its_line() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let client = cluster.client().await.unwrap();
    let options = LockOptions::default().ttl(Duration::from_hours(1));
    let guard = client.lock_with("held", options).await.unwrap().expect("the lock is free");
    client.put("expired", "old").await.unwrap();
    let path = cluster.dir().join("rows.jsonl");
    let load = format!("load {} --timeout 60s", path.display());

    // These make the file large, but only the last two are written.
    let filler = |row: usize| {
        let key = ["z", "a"][row % 2];
        json!({"key": key, "value": format!("{row:04}").repeat(16_000)})
    };
    let rows = (0..140).map(filler).chain([
        json!({"key": "session", "value": "1", "expire_at": "4000000000000.0"}),
        json!({"key": "held", "value": "2"}),
        json!({"key": "expired", "value": "3", "expire_at": "1500000000000.0"}),
    ]);
    let text: String = rows.map(|row| row.to_string() + "\n").collect();
    std::fs::write(&path, &text).unwrap();
    let loaded = cli.run(&load).await;
    let summary = "142 of 143 rows written, 0 malformed, 1 skipped (lock); used transactions\n";
    assert_eq!(loaded.out, summary, "{}", loaded.err);
    assert!(loaded.code == 0 && loaded.err.contains("1 row(s) had already expired"), "{}", loaded.err);
    assert_eq!(client.holder("held").await.unwrap().map(|holder| holder.token), Some(guard.token()));
    assert_eq!(cli.text("kv scan --keys-only").await, "a\nheld\nsession\nz\n");
    let verified = cli.run(&format!("{load} --verify")).await;
    assert!(verified.out.starts_with("5 keys compared: 0 missing, 1 different"), "{}", verified.err);
    assert!(verified.err.contains("line 142: held has a different value"), "{}", verified.err);

    let oversized = json!({"key": "b".repeat(5_000), "value": "4"});
    std::fs::write(&path, format!("{text}{oversized}\n")).unwrap();
    let refused = cli.run(&load).await;
    assert!(refused.code == 4 && refused.err.contains("line 144: KEY_TOO_LARGE"), "{}", refused.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_may_only_write_loads_with_a_warning() {
    let cluster = Cluster::builder().with_tls().start_alone(None).await.unwrap();
    let root = cluster.client().await.unwrap();
    root.create_role("ingest", &[Grant::Write("".into())]).await.unwrap();
    root.create_user("ingest", &["ingest"]).await.unwrap();
    cluster.certs().issue("ingest");
    let path = cluster.dir().join("rows.csv");
    std::fs::write(&path, "a,1\nb,2\n").unwrap();
    let cli = Cli::of(&cluster);
    let loaded = cli.run(&format!("load {} --user ingest --timeout 60s", path.display())).await;
    assert!(loaded.code == 0 && loaded.err.contains("could not check that none holds a lock"), "{}", loaded.err);
    assert_eq!(cli.text("kv scan").await, "a\t1\nb\t2\n");
}
