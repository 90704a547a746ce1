//! `drover load` writes batches to a real cluster.

use std::collections::BTreeSet;

use drover_testkit::Cluster;

use crate::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_the_last_row_and_a_refusal_names_its_line_and_the_rows_written() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let (cli, path) = (Cli::of(&cluster), cluster.dir().join("rows.csv"));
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
