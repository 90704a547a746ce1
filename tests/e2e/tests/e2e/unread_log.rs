//! A node whose standard error is a pipe that nobody reads, or a terminal that has closed.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary, http_get, spawn};
use drover_testkit::wait::{eventually, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};

/// Waits until the node has dropped more than `before` lines, and returns their number.
async fn dropped(cluster: &Cluster, before: u64) -> u64 {
    eventually("dropped lines", async || {
        let scrape = http_get(&cluster.nodes()[0].admin_address(), "/metrics").await.map_err(|_| "no response")?.body;
        let count = scrape.lines().find_map(|line| line.strip_prefix("drover_log_dropped_lines_total ")?.parse().ok());
        count.filter(|count: &u64| *count > before).ok_or("too few")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_drops_and_counts_unread_lines_and_still_serves_and_stops() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("log.filter", "warn,drover_fsm::writes=trace");
    let cluster = builder.prepare().unwrap();
    let mut command = Command::new(drover_binary().unwrap());
    command.args(["server", "--found", "--config"]).arg(cluster.nodes()[0].config_path());
    command.env_remove("DROVER_BIN").stderr(Stdio::piped());
    let mut node = spawn(command).unwrap();
    let mut log = BufReader::new(node.stderr.take().unwrap()).lines();
    let client = eventually("the node", async || cluster.client().await).await.with_deadline(TIMEOUT);
    // The log has each key, with four characters for each of its bytes.
    let fill_log = async || {
        let puts = (0..=u8::MAX).map(|last| client.put([&[1; 2_000][..], &[last]].concat(), "v"));
        futures::future::try_join_all(puts).await.unwrap();
    };

    fill_log().await;
    let first = dropped(&cluster, 0).await;
    assert!(log.any(|line| line.unwrap().contains("dropped log lines")));

    fill_log().await;
    dropped(&cluster, first).await;
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    let exit = wait_until("the exit", TIMEOUT, async || node.try_wait().unwrap().ok_or("running")).await;
    assert_eq!(exit.unwrap().code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_outlives_sighup_and_its_terminal_from_its_start_to_its_drain() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("log.filter", "info,drover_fsm::writes=trace");
    let cluster = builder.prepare().unwrap();
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let terminal = std::fs::File::from(openpt(flags).unwrap());
    unlockpt(&terminal).unwrap();
    // The tests may run under `nohup`.
    let mut command = Command::new("env");
    command.arg("--default-signal=HUP").arg(drover_binary().unwrap());
    command.args(["server", "--found", "--config"]).arg(cluster.nodes()[0].config_path());
    command.env_remove("DROVER_BIN").stderr(ioctl_tiocgptpeer(&terminal, flags).unwrap());
    let mut node = spawn(command).unwrap();
    let pid = Pid::from_child(&node);
    // The terminal closes after the first line of the log.
    BufReader::new(terminal).lines().next().unwrap().unwrap();
    kill_process(pid, Signal::HUP).unwrap();

    let client = eventually("the node", async || cluster.client().await).await.with_deadline(TIMEOUT);
    kill_process(pid, Signal::HUP).unwrap();
    client.put("k", "v").await.unwrap();
    dropped(&cluster, 0).await;
    for signal in [Signal::TERM, Signal::HUP] {
        kill_process(pid, signal).unwrap();
    }
    let exit = wait_until("the exit", TIMEOUT, async || node.try_wait().unwrap().ok_or("running")).await;
    assert_eq!(exit.unwrap().code(), Some(0));
}
