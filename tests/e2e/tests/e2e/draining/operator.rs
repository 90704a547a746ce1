//! Every command of the CLI on a full disk. `operator.txt` is the table.

use drover_testkit::Cluster;
use serde_json::{Map, Value};

use super::{FULL_MEGABYTES, Small};
use crate::cli::{Cli, CommandResult};
use crate::registered::all_can_move;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn only_commands_that_add_data_are_refused_on_a_full_disk_as_root() {
    let table = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/draining/operator.txt"));
    let mut small = Small::start(Cluster::builder().nodes(1).data_groups(2).with_tls()).await;
    let cli = Cli::of(&small.cluster);
    let dir = small.cluster.dir().display().to_string();
    let mut covered = Vec::new();
    let mut fields = Map::new();
    for row in table.unwrap().lines().filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let mut row = row.replace("DIR", &dir);
        for (name, value) in &fields {
            row = row.replace(&format!("{{{name}}}"), value.to_string().trim_matches('"'));
        }
        let (action, rest) = row.split_once(' ').unwrap_or((&row, ""));
        let (line, part) = rest.split_once(" => ").unwrap_or((rest, ""));
        covered.push(format!("drover-{}-", line.replace(' ', "-")));
        let check = async |expected: i32| {
            let CommandResult { code, out, err } = cli.run(&format!("--timeout 60s {line}")).await;
            let is_expected = code == expected && (out.contains(part) || err.contains(part));
            if is_expected { Ok(out) } else { Err(format!("{row}: exit code {code}: {out}{err}")) }
        };
        match action {
            "skip" => {}
            "fill" => {
                small.leave_free(1, FULL_MEGABYTES).await;
                covered.clear();
            }
            "join" => {
                small.cluster.join().await.unwrap();
                all_can_move(&small.cluster.client().await.unwrap()).await;
            }
            code => {
                if let Ok(Value::Object(new)) = serde_json::from_str(&check(code.parse().unwrap()).await.unwrap()) {
                    fields = new;
                }
            }
        }
    }
    // The table has written a manual page for each command.
    let pages = std::fs::read_dir(format!("{dir}/man")).unwrap().map(|page| page.unwrap().file_name());
    let mut missing: Vec<_> = pages.map(|page| page.to_str().unwrap().replace(".1", "-")).collect();
    assert!(missing.len() > 100, "{missing:?}");
    missing.retain(|page| !covered.iter().any(|line| line.starts_with(page) || page.starts_with(line)));
    assert!(missing.is_empty(), "operator.txt lacks {missing:?}");
}
