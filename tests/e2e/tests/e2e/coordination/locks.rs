use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use drover_client::{GroupId, Interval, LockOptions, Reason};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary};
use drover_testkit::terminal::{CTRL_C, Terminal};
use rustix::process::Signal;

use super::{Running, readme, soon, start};
use crate::cli::Cli;

/// Keeps a lock however slow the machine is.
pub(super) const RELAXED: &str = "--ttl 5m --timeout 1m";
/// Prints the token from a child, which only a signal to the whole group reaches.
const WITH_CHILD: &str = "sh -c 'echo $DROVER_FENCING_TOKEN; exec sleep 300' & wait";

pub(super) fn relaxed() -> LockOptions {
    LockOptions::default().ttl(Duration::from_secs(300))
}

fn script(cli: &Cli, line: &str, script: &str) -> Running {
    Running::start(cli.command(line).args(["--", "sh", "-c", script]))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_runs_only_while_it_holds_the_lock() {
    let (cluster, client, cli) = start(Cluster::builder().nodes(1)).await;
    soon(readme::run(&cluster.endpoints()[0])).await;
    let lock = format!("lock l {RELAXED}");
    let mut observer = Running::start(&mut cli.command("elect l --observe --timeout 1m"));
    assert_eq!(observer.line().await, "vacant");
    let mut leader = Running::start(&mut cli.command(&format!("elect l db1 {RELAXED}")));
    let first = leader.line().await;
    assert_eq!(observer.line().await, format!("{first}\tdb1"));

    let mut next = script(&cli, &lock, WITH_CHILD);
    for wait in ["0s", "50ms"] {
        assert_eq!(script(&cli, &format!("{lock} --wait {wait}"), "echo ran").end().await, Some(1));
    }
    leader.signal(Signal::TERM);
    assert_eq!(leader.end().await, Some(0));
    let second = next.line().await;
    assert!(first.parse::<u64>().unwrap() < second.parse().unwrap());
    assert_eq!([observer.line().await, observer.line().await], ["vacant".to_owned(), format!("{second}\t")]);
    client.delete("l").await.unwrap();
    assert_eq!(next.end().await, Some(7));

    assert_eq!(script(&cli, &lock, "sleep 300 & exit 42").end().await, Some(42));
    assert_eq!(cli.run(&format!("{lock} -- /no/such/program")).await.code, 5);
    for (signal, code) in [(Signal::TERM, Some(143)), (Signal::KILL, None)] {
        assert_eq!(client.holder("l").await.unwrap(), None);
        // The watchdog may linger until the orphans are reaped, so it must not hold the test's own output.
        let mut command = cli.command(&lock);
        let mut holder =
            Running::start(command.args(["--", "sh", "-c", WITH_CHILD]).stderr(std::process::Stdio::null()));
        holder.line().await;
        holder.signal(signal);
        assert_eq!(holder.end().await, code);
    }

    // A waiter takes over when a dead holder's key expires.
    let dead = client.get("l").await.unwrap().unwrap().value;
    client.put_ttl("l", dead, Duration::from_millis(200)).await.unwrap();
    let guard = soon(client.lock_with("l", relaxed())).await.unwrap().unwrap();
    let txn = client.begin();
    guard.check(&txn).await.unwrap();
    txn.put("fenced", "v");
    client.put("l", "data").await.unwrap();
    assert_eq!(txn.commit().await.unwrap_err().reason, Reason::TxnConflict);
    assert_eq!(guard.release().await.unwrap_err().reason, Reason::FailedPrecondition);
    cli.refused(&lock, "FAILED_PRECONDITION").await;
}

/// Hazard H73.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_holder_that_was_stopped_past_its_ttl_kills_its_command_and_leaves_the_new_lock() {
    let (_cluster, client, cli) = start(Cluster::builder().nodes(1)).await;
    let mut observer = client.observe("l").await.unwrap();
    let mut writes = client.watch(Interval::point("l")).await.unwrap();
    let mut old = script(&cli, "lock l --ttl 15s", &format!("trap '' TERM; {WITH_CHILD}"));
    let token: u64 = old.line().await.parse().unwrap();
    // A renewal keeps the token, and observers do not report it.
    while soon(writes.next()).await.unwrap().events.iter().all(|event| event.timestamp.raw() == token) {}
    old.signal(Signal::STOP);
    let new = soon(client.lock_with("l", relaxed())).await.unwrap().unwrap();
    assert!(token < new.token());
    old.signal(Signal::CONT);
    assert_eq!(old.end().await, Some(7));
    for expected in [None, Some(token), None, Some(new.token())] {
        assert_eq!(soon(observer.next()).await.unwrap().map(|holder| holder.token), expected);
    }
    new.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn holders_exclude_each_other_through_a_leader_kill() {
    let (cluster, client, _) = start(Cluster::builder().data_groups(1)).await;
    let tokens = tokio::sync::Mutex::new(Vec::new());
    let contender = async || {
        for _ in 0..10 {
            let guard = soon(client.lock_with("l", relaxed())).await.unwrap().unwrap();
            let mut tokens = tokens.try_lock().expect("one holder at a time");
            tokens.push(guard.token());
            guard.check(&client.begin()).await.unwrap();
            if tokens.len() == 20 {
                cluster.node(cluster.leader(GroupId(2), TIMEOUT).await.unwrap()).kill().unwrap();
            }
            drop(tokens);
            guard.release().await.unwrap();
        }
    };
    futures::future::join_all((0..8).map(|_| contender())).await;
    assert!(tokens.into_inner().is_sorted_by(|earlier, later| earlier < later));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_command_borrows_the_terminal() {
    let (cluster, client, _) = start(Cluster::builder().nodes(1)).await;
    let lock =
        format!("{} lock l {RELAXED} --endpoints {} --", drover_binary().unwrap().display(), cluster.endpoints()[0]);
    let ask = "sh -c 'echo ready; read word; echo got $word'";
    let sleep = "perl -e 'print qq(ready\\n); sleep 300'";
    let mut shell = std::process::Command::new("bash");
    shell.args([
        "-c",
        &format!("{lock} {ask}; {lock} /no/such; {lock} {ask} | cat; {ask}; {lock} {sleep}; echo went on"),
    ]);
    let mut terminal = Terminal::start(shell).unwrap();
    for (keys, word) in [("\x1a", "suspended"), ("", "piped"), ("", "returned")] {
        terminal.wait_for("ready", TIMEOUT).unwrap();
        terminal.press(&format!("{keys}{word}\r")).unwrap();
        terminal.wait_for(&format!("got {word}"), TIMEOUT).unwrap();
    }
    terminal.wait_for("ready", TIMEOUT).unwrap();
    terminal.press(CTRL_C).unwrap();
    let (status, rest) = terminal.end().unwrap();
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()), "{rest}");
    assert_eq!(client.holder("l").await.unwrap(), None);
}
