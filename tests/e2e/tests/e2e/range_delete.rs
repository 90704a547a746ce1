//! A range delete on the command line can be previewed and undone.

use drover_testkit::Cluster;
use drover_testkit::cluster::drover_binary;
use drover_testkit::wait::eventually;
use tokio::process::Command;

use crate::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_timestamp_and_command_restore_every_batch() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    eventually("the cluster version to allow holds", async || client.holds().await).await;
    let cli = Cli::of(&cluster);
    let path = cluster.dir().join("rows.csv");
    let text = async |line: &str| cli.text(&format!("{line} --timeout 60s")).await;
    // Each group has more keys than one batch deletes.
    let rows = (0..2_200).map(|row| format!("{}{row},{row}\n", ["b", "y"][row % 2]));
    std::fs::write(&path, rows.collect::<String>() + "zoe,kept\n").unwrap();
    text(&format!("load {}", path.display())).await;
    let before = text("scan").await;

    let deleted = cli.run(r"del a'$\ zoe --timeout 60s").await;
    assert!(deleted.out.starts_with("2200 keys deleted") && deleted.err.contains("the range"), "{}", deleted.err);
    assert_eq!(text("scan").await, "zoe\tkept\n");
    let undo = format!(r#"drover() {{ "$0" --timeout 60s "$@"; }}; {}"#, deleted.err.lines().last().unwrap());
    let undone = Command::new("sh").args(["-c", &undo]).arg(drover_binary().unwrap()).output().await.unwrap();
    assert!(undone.status.success(), "{undone:?}");
    assert!(text("del a zoe --dry-run").await.starts_with("2200 keys would be deleted"));
    assert_eq!(text("scan").await, before);

    let deleted = cli.json("kv delete-range --all --timeout 60s").await;
    assert!(deleted["batches"].as_u64() > Some(2), "{deleted}");
    assert_eq!(text(&format!("scan --at {}", deleted["restore_at"].as_str().unwrap())).await, before);
    assert!(cli.json("del a zoe --timeout 60s").await["restore_at"].is_null());
}
