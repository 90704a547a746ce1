//! Provokes each error and finding that names commands, runs those as printed, and checks that the problem is gone.
//!
//! `table.txt` has the cases and describes its syntax. `crates/drover/src/tests/advice.rs` checks that it lacks no message.
//! `ADVICE_CLUSTER=NAME` selects the cases of one cluster.

mod fragment;
mod site;

use std::panic::AssertUnwindSafe;

use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::{eventually, wait_until};
use futures::{FutureExt, StreamExt, stream};
use site::Site;

use crate::size::sample;

/// Most of a cluster's time goes to timers.
const CLUSTERS_AT_ONCE: usize = 3;

/// A command that shows a problem, and a part of the message that it prints.
struct Symptom<'a> {
    probe: &'a str,
    fragment: &'a str,
}

/// Runs the lines of one cluster.
async fn run(header: &str, lines: impl Iterator<Item = &str>) {
    let mut site = Site::start(header).await;
    let mut probe = "";
    let mut symptoms = Vec::new();
    let mut advised = Vec::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (action, rest) = line.split_once(' ').unwrap_or((line, ""));
        match action {
            "$" => drop(site.shell(rest).await.unwrap_or_else(|output| panic!("{line}: {output}"))),
            // An adoption counts as stalled only after two minutes.
            "~" => drop(wait_until(line, 3 * TIMEOUT, async || site.shell(rest).await).await.unwrap()),
            "&" => site.spawn(rest),
            "?" => probe = rest,
            ">" => {
                let (_file, fragment) = rest.split_once(": ").unwrap();
                let shown = async || {
                    let (Ok(output) | Err(output)) = site.shell(probe).await;
                    fragment::find(&output, fragment).map(fragment::commands).ok_or(output)
                };
                let commands = eventually(line, shown).await;
                advised.extend(Vec::from_iter(commands.into_iter().filter(|command| !advised.contains(command))));
                symptoms.push(Symptom { probe, fragment });
            }
            "follow" => {
                assert!(!advised.is_empty(), "{header}: no command to follow");
                for command in advised.drain(..) {
                    site.follow(&command, rest).await;
                }
            }
            "gone" => {
                assert!(advised.is_empty(), "{header}: {advised:?} was not followed");
                for Symptom { probe, fragment } in symptoms.drain(..) {
                    let check = if rest.is_empty() { probe } else { rest };
                    let is_gone = async || match site.shell(check).await {
                        Ok(output) if fragment::find(&output, fragment).is_none() => Ok(()),
                        Ok(output) | Err(output) => Err(output),
                    };
                    eventually(&format!("`{check}` to succeed without {fragment}"), is_gone).await;
                }
            }
            _ => site.change_processes(action, rest).await,
        }
    }
    assert!(symptoms.is_empty(), "{header}: the last case has no check");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn following_the_commands_in_a_message_solves_its_problem() {
    let table = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/advice/table.txt")).unwrap();
    let selected = std::env::var("ADVICE_CLUSTER").ok();
    let is_selected =
        |lines: &&str| selected.as_deref().is_none_or(|name| lines.split([' ', '\n']).next() == Some(name));
    let clusters = sample(table.split("\ncluster ").skip(1).filter(is_selected), CLUSTERS_AT_ONCE, 0);
    let clusters = stream::iter(clusters).map(|lines| async move {
        let (header, rest) = lines.split_once('\n').unwrap();
        AssertUnwindSafe(run(header, rest.lines())).catch_unwind().await.is_err().then_some(header)
    });
    let results: Vec<_> = clusters.buffer_unordered(CLUSTERS_AT_ONCE).collect().await;
    let failed = Vec::from_iter(results.iter().flatten());
    assert!(failed.is_empty(), "{failed:?}");
}
