//! `--follow`, with a writer on the source.

use std::process::Stdio;
use std::time::Duration;

use drover_resp::{Client, Reply};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::terminal::Terminal;
use drover_testkit::valkey::ReferenceValkey;
use drover_testkit::wait::eventually;
use drover_testkit::wait_for_match;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use super::{Setup, assert_same};
use crate::cli::Cli;
use crate::redis::{Redis, call, pipeline, text};

/// Adds the element `i` to each collection. The lists and the stream get `pad` with it.
const PRODUCE: &str = "
    c('lpush', 'left', i .. pad) c('rpush', 'right', i) c('hset', 'hash', i, i) c('sadd', 'set', i)
    c('zadd', 'zset', i / 7, i) c('xadd', 'stream', i .. '-1', 'job', pad)";
/// Removes the element `old`. Some entries stay pending after their deletion.
const CONSUME: &str = "
    c('rpop', 'left') c('lpop', 'right') c('hdel', 'hash', old) c('srem', 'set', old) c('zpopmin', 'zset')
    c('hincrby', 'hash', i - 9, 1) c('zincrby', 'zset', 0.1, i - 9)
    c('xreadgroup', 'group', 'g', 'c' .. i % 3, 'count', 1, 'streams', 'stream', '>')
    if old % 3 > 0 then c('xack', 'stream', 'g', old .. '-1') end
    if old % 2 > 0 then c('xdel', 'stream', old .. '-1') end
    c('xtrim', 'stream', 'minid', math.max(old - 20, 0))
    c('del', 'shifty') c(({'set', 'rpush', 'sadd'})[i % 3 + 1], 'shifty', i)
    c('set', 'brief' .. i % 9, i, 'px', 20) c('set', 'skipped', i) c('expire', 'hash', 3600)
    c('select', 3) c('incr', 'left')";
const READS: &str = "LLEN left,LRANGE left -99 -1,LRANGE right 0 -1,HLEN hash,PEXPIRETIME hash,SCARD set,ZRANGE zset 0 -1,\
    XLEN stream,XINFO GROUPS stream,XPENDING stream g,XREADGROUP GROUP g c0 STREAMS stream 0,\
    XREADGROUP GROUP g c0 COUNT 1 STREAMS stream >,TYPE shifty,SELECT 3,GET left";

impl Setup {
    async fn with_redis() -> Self {
        let (reference, drover) = tokio::join!(ReferenceValkey::start_redis(&[]), Redis::single());
        Self { reference: reference.unwrap(), drover }
    }

    pub(super) fn follow_flags(&self) -> String {
        format!("--follow --cut-over-when {}/stopped", self.drover.cluster.dir().display())
    }

    pub(super) fn confirm(&self) {
        std::fs::write(self.drover.cluster.dir().join("stopped"), "").unwrap();
    }

    fn command(&self, flags: &str) -> tokio::process::Command {
        let source = self.reference.address();
        let target = self.drover.address(1);
        Cli::of(&self.drover.cluster).command(&format!("redis import {source} --to {target} --timeout 60s {flags}"))
    }

    /// Starts an import that waits for [`Setup::confirm`], and returns when it has caught up.
    async fn follow(&self) -> Child {
        let mut command =
            self.command(&format!("{} --quiet-for 1ms --skip-key skipped --replace", self.follow_flags()));
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let line = BufReader::new(child.stdout.as_mut().unwrap()).lines().next_line().await.unwrap();
        assert!(line.is_some_and(|line| line.starts_with("following")), "{:?}", child.wait_with_output().await);
        child
    }
}

/// Returns all that the import printed.
async fn ended(import: Child, code: i32) -> String {
    let output = import.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

async fn wait_for(target: &mut Client, commands: &str, wanted: &str) {
    wait_for_match!(commands, 10 * TIMEOUT, pipeline(target, commands).await, found if found == wanted);
}

/// Every collection has `size` elements, and changes until the cut-over.
async fn follow_a_writer(setup: &Setup, size: usize, pad: usize, meanwhile: impl Future<Output = ()>) {
    let start = format!("local pad = ('x'):rep({pad})");
    setup.fill(&format!("{start} for i = 1, {size} do {PRODUCE} end c('xgroup', 'create', 'stream', 'g', 0)")).await;
    let mut source = setup.source().await;
    let mut target = setup.drover.client(1).await;
    call(&mut source, "XGROUP CREATE stream stuck 0").await;
    call(&mut source, &format!("XREADGROUP GROUP stuck c COUNT {} STREAMS stream >", size / 10)).await;
    let mut work = Box::pin(async {
        let import = setup.follow().await;
        meanwhile.await;
        for round in ["1", "2"] {
            call(&mut source, "INCR round").await;
            wait_for(&mut target, "GET round", round).await;
        }
        import
    });
    let mut old = 0;
    let import = loop {
        old += 1;
        setup.fill(&format!("{start} local old, i = {old}, {} {PRODUCE} {CONSUME}", old + size)).await;
        if let Ok(import) = tokio::time::timeout(Duration::from_millis(20), &mut work).await {
            break import;
        }
    };
    drop(work);
    setup.confirm();
    let printed = ended(import, 0).await;
    // A warning would say that the cut-over had to copy a key from its start.
    assert!(printed.contains("key skipped: --skip-key") && !printed.contains("warning"), "{printed}");
    assert_eq!(text(&mut target, "EXISTS skipped").await, "0");
    assert_same(&mut source, &mut target, READS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_patches_collections_that_never_stop_changing() {
    follow_a_writer(&Setup::with_redis().await, 300, 1, async {}).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_import_follows_100_000_jobs_of_4_kb() {
    follow_a_writer(&Setup::with_redis().await, 100_000, 4096, async {}).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_import_follows_valkey_during_moves() {
    let setup = Setup::start(&[]).await;
    let moves = async {
        let churn = setup.drover.churn().await.start(&["m", "st"]);
        churn.wait_moves(2).await;
        churn.finish().await;
    };
    follow_a_writer(&setup, 3000, 4096, moves).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_finds_what_tracking_does_not_report() {
    let setup = Setup::with_redis().await;
    let mut source = setup.source().await;
    let mut target = setup.drover.client(1).await;
    call(&mut source, "SET a 1").await;
    let import = setup.follow().await;
    let stream = "XADD s 1 f v; XADD s 2 f v; XGROUP CREATE s g 0; XGROUP CREATE s gone $; XADD t 1 f v";
    for (change, read, wanted) in [
        ("SWAPDB 0 1", "SELECT 1; GET a; SELECT 0; GET a", "OK; 1; OK; nil"),
        ("FLUSHALL", "SELECT 1; GET a; SELECT 0", "OK; nil; OK"),
        ("CLIENT KILL TYPE normal; SET b 1", "GET b", "1"),
        (&format!("RPUSH list {}", "same ".repeat(300)), "LLEN list", "300"),
        (stream, "XLEN s; XLEN t", "2; 1"),
        ("XREADGROUP GROUP g c STREAMS s >; XGROUP DESTROY s gone", "XPENDING s g", "[2, 1-0, 2-0, [[c, 2]]]"),
    ] {
        pipeline(&mut source, change).await;
        wait_for(&mut target, read, wanted).await;
    }
    pipeline(&mut source, "XCLAIM s g c 0 2 IDLE 9000000 RETRYCOUNT 7; XGROUP CREATE t g 0; LSET list 150 other").await;
    call(&mut target, "SET intruder 1").await;
    setup.confirm();
    let printed = ended(import, 0).await;
    for part in ["swapped", "flushed", "was interrupted", "copying 1 keys again", "verified 4 keys"] {
        assert!(printed.contains(part), "{printed}");
    }
    assert_same(&mut source, &mut target, "XINFO GROUPS s,XINFO GROUPS t,LRANGE list 0 -1,DBSIZE").await;
    let idle = text(&mut target, "XPENDING s g IDLE 8000000 - + 9").await;
    assert!(idle.starts_with("[[2-0, c, ") && idle.ends_with(", 7]]"), "{idle}");

    // Tracking reports nothing of this writer, and it leaves nothing to compare.
    let writer = async {
        loop {
            pipeline(&mut source, "XGROUP SETID s g $").await;
        }
    };
    let flags = format!("{} --replace --quiet-for 20s", setup.follow_flags());
    tokio::select! {
        () = setup.assert_import(&flags, 1, &["was written during the cut-over"]) => {}
        () = writer => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_import_stops_for_a_key_that_outgrows_drover_and_asks_again_at_a_terminal() {
    let setup = Setup::with_redis().await;
    let import = setup.follow().await;
    setup.fill("c('rpush', 'big', ('a'):rep(9e6))").await;
    assert!(ended(import, 4).await.contains("key big: an element"));

    let mut terminal = Terminal::start(setup.command("--follow --skip-key big --quiet-for 5s").into_std()).unwrap();
    terminal.wait_for("type yes", TIMEOUT).unwrap();
    terminal.press("yes\n").unwrap();
    let mut source = setup.source().await;
    let refused = async || {
        std::assert_matches!(call(&mut source, "INCR busy").await, Reply::Integer(_));
        // The count of writes can rise before tracking names the key.
        terminal.wait_for("cannot cut over: the source was written", Duration::from_millis(50))
    };
    eventually("a refusal", refused).await;
    terminal.press("yes\n").unwrap();
    terminal.wait_for("imported and verified 1 keys", TIMEOUT).unwrap();
    assert!(terminal.end().unwrap().0.success());
}
