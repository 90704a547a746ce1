//! `drover redis import` from a real Valkey.

mod follow;

use drover_resp::{Client, Reply};
use drover_testkit::Cluster;
use drover_testkit::cluster::Port;
use drover_testkit::valkey::ReferenceValkey;

use super::{Redis, call, show, text};
use crate::cli::Cli;

/// A script that writes 259 keys.
pub const EVERY_TYPE: &str = r"
    for i = 1, 700 do
        c('rpush', 'list', i) c('sadd', 'set', 'm' .. i) c('hset', 'hash', i, i) c('zadd', 'zset', i / 7, i)
        c('xadd', 'stream', '5-' .. i, 'a', i, 'a', '') c('set', 'k' .. i % 250, i)
    end
    for i = 1, 3 do c('rpush', 'list', string.rep(i, 3e5)) end
    c('mset', '', '', '\0\255', '\0', 'long', string.rep('abc', 3e5)) c('zadd', 'zset', '-inf', 'low', '-0', 'zero')
    c('xgroup', 'create', 'stream', 'g', 0) c('xreadgroup', 'group', 'g', 'c', 'streams', 'stream', '>')
    c('xgroup', 'createconsumer', 'stream', 'g', 'idle') c('xack', 'stream', 'g', '5-2') c('xtrim', 'stream', 'minid', '5-9')
    c('xdel', 'stream', '5-700') c('xadd', 'empty', 'maxlen', 0, '9-9', 'a', 1)
    c('expire', 'hash', 3600) c('expire', 'k1', 1e12)";
pub const EVERY_TYPE_READS: &str = "DBSIZE,GET long,LRANGE list 0 -1,SCARD set,HMGET hash 1 700,PEXPIRETIME hash,TTL list,ZRANGE zset 0 -1,\
    XPENDING stream g,XINFO GROUPS stream,XREADGROUP GROUP g c STREAMS stream 0,\
    XRANGE stream - +,XADD stream 5-* a 1,XADD empty 9-* a 1,XLEN empty,SELECT 15,PEXPIRETIME far";

struct Setup {
    reference: ReferenceValkey,
    drover: Redis,
}

impl Setup {
    async fn start(flags: &[&str]) -> Self {
        let (reference, drover) = tokio::join!(ReferenceValkey::start(flags), Redis::single());
        Self { reference: reference.unwrap(), drover }
    }

    async fn source(&self) -> Client {
        Client::connect(self.reference.address()).await.unwrap()
    }

    /// Runs a script on the source, with `c` for `redis.call`.
    async fn fill(&self, script: &str) {
        let script = format!("local c = redis.call {script}");
        assert_eq!(self.source().await.call(["EVAL", &script, "0"]).await.unwrap(), Reply::Null);
    }

    async fn assert_import(&self, flags: &str, code: i32, parts: &[&str]) {
        let line = format!("redis://{} --to {} {flags}", self.reference.address(), self.drover.address(1));
        self.assert_ends(&line, code, parts).await;
    }

    async fn assert_ends(&self, line: &str, code: i32, parts: &[&str]) {
        let result = Cli::of(&self.drover.cluster).run(&format!("redis import {line} --timeout 60s")).await;
        let all = result.out + &result.err;
        assert!(result.code == code && parts.iter().all(|part| all.contains(part)), "{line}: {} {all}", result.code);
        assert!(!all.contains("secret"), "{all}");
    }
}

/// Commas separate the commands.
pub async fn assert_same(source: &mut Client, target: &mut Client, commands: &str) {
    for line in commands.split(',') {
        let original = call(source, line).await;
        let copy = call(target, line).await;
        assert!(original == copy, "{line}: {:.500} became {:.500}", show(&original), show(&copy));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_copies_every_type_with_its_expiry_and_notices_a_writer() {
    let setup = Setup::start(&[]).await;
    setup.fill(&format!("{EVERY_TYPE} c('select', 15) c('set', 'far', 1, 'ex', 3600)")).await;
    setup.assert_import("", 0, &["verified 260 keys"]).await;
    let mut source = setup.source().await;
    let mut target = setup.drover.client(1).await;
    assert_same(&mut source, &mut target, EVERY_TYPE_READS).await;
    setup.assert_import("", 4, &["is not empty", "nothing was changed"]).await;

    let writer = async {
        loop {
            call(&mut source, "INCR busy").await;
        }
    };
    tokio::select! {
        () = setup.assert_import("--replace", 1, &["written during the import"]) => {}
        () = writer => {}
    }

    // Keys that expire during an import are no difference.
    setup.fill("c('flushall') for i = 1, 300 do c('set', i, i, 'px', 10 * i) end c('set', 'k', 1)").await;
    setup.assert_import("--replace --json", 0, &[r#""state":"imported""#]).await;
    assert_eq!(text(&mut target, "EXISTS far").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_import_replaces_more_keys_than_one_flush_deletes() {
    let drover = Redis::start(drover_testkit::Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 50));
    let setup = Setup { reference: ReferenceValkey::start(&[]).await.unwrap(), drover: drover.await };
    setup.fill("c('select', 3) for i = 1, 600 do c('set', i, i) end").await;
    setup.assert_import("", 0, &["verified 600 keys"]).await;
    setup.fill("c('flushall') c('set', 'k', 1)").await;
    setup.assert_import("--replace", 0, &["verified 1 key"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_lists_what_it_cannot_copy() {
    let setup = Setup::start(&["--databases", "17"]).await;
    setup.fill("c('set', 'k', 1) c('set', ('k'):rep(70000), 1) c('rpush', 'big', 1, ('a'):rep(9e6))").await;
    setup.fill("for i = 1, 99 do c('zadd', 'wide', i, i) end c('zadd', 'wide', 100, ('a'):rep(5000))").await;
    setup.fill("c('hset', 'both', 'a', 1, ('f'):rep(5e6), ('v'):rep(5e6))").await;
    let follow = setup.follow_flags();
    let large = ["key big: an element", "key both: ", "(70000 bytes)"];
    setup
        .assert_import(
            &format!("{follow} --allow-partial"),
            4,
            &[&large[..], &["nothing was changed", "--skip-key"]].concat(),
        )
        .await;
    setup.assert_import("", 1, &[&large[..], &["warning: cannot copy", "verified 2 keys"]].concat()).await;
    let skip = format!("--replace --skip-key big --skip-key both --skip-key {}", "k".repeat(70_000));
    setup.assert_import(&skip, 0, &["skipped: database 0: key big", "verified 2 keys"]).await;

    let script = "c('flushall') c('xgroup', 'create', 's', 'g', '$', 'mkstream') c('hset', 'h', 'f', 1)
                  c('hexpire', 'h', 3600, 'fields', 1, 'f') c('select', 16) c('set', 'k', 1)";
    setup.fill(script).await;
    let library = "#!lua name=a\nredis.register_function('f', function() end)";
    setup.source().await.call(["FUNCTION", "LOAD", library]).await.unwrap();
    let omitted = ["TTLs of fields in 1 ", "database 16: 1 keys", "1 functions"];
    let mut target = setup.drover.client(1).await;
    setup.assert_import("--replace", 4, &omitted).await;
    setup.assert_import(&format!("{follow} --replace --allow-partial"), 4, &omitted).await;
    assert_eq!(text(&mut target, "KEYS *").await, "[k, wide]");
    setup.assert_import("--replace --allow-partial", 0, &omitted).await;
    assert_eq!(text(&mut target, "KEYS *").await, "[h, s]");

    setup.fill("c('flushall') c('setbit', 'bits', 7, 1) c('setbit', 'bits', 9 * 2 ^ 23 - 1, 1)").await;
    setup.confirm();
    let flags = format!("{follow} --replace --allow-partial --quiet-for 1ms");
    setup.assert_import(&flags, 0, &["key bits is copied as a bitmap", "already exists"]).await;
    assert_eq!(text(&mut target, "BITCOUNT bits").await, "2");

    setup.assert_import("--follow", 2, &["--cut-over-when"]).await;
    setup.assert_ends(&format!("dump.rdb --to {}", setup.drover.address(1)), 2, &["--dbfilename"]).await;
    let source = setup.reference.address();
    let drover = setup.drover.address(1);
    setup.assert_ends(&format!("{drover} --to {source} --replace"), 4, &["is not Drover"]).await;
    setup.assert_ends(&format!("{drover} --to {drover} --replace"), 4, &["is Drover"]).await;
    setup.assert_import(&format!("--replace --expect-cluster {}", "1".repeat(32)), 4, &["--expect-cluster"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_logs_in_to_both_sides_and_never_prints_a_password() {
    let drover = Redis::start(Cluster::builder().nodes(1).with_tls()).await;
    let port = Port::take().unwrap();
    let dir = drover.cluster.certs_dir().unwrap().display().to_string();
    let address = port.address();
    // Without PEXPIRETIME, the source is read like one before Redis 7.0.
    let flags = format!(
        "--tls-port {} --tls-cert-file {dir}/node.crt --tls-key-file {dir}/node.key --tls-ca-cert-file {dir}/ca.crt \
         --rename-command pexpiretime hidden",
        address.rsplit_once(':').unwrap().1
    );
    let setup = Setup { reference: ReferenceValkey::start(&Vec::from_iter(flags.split(' '))).await.unwrap(), drover };
    let cli = Cli::of(&setup.drover.cluster);
    let mut source = setup.source().await;
    for line in [
        "SET k 1 EX 3600",
        "ACL SETUSER u on >a/secret ~* +@read +@connection +info +time",
        "CONFIG SET requirepass secret",
    ] {
        assert_eq!(text(&mut source, line).await, "OK");
    }
    cli.text("user create mover --role admin").await;
    std::fs::write(format!("{dir}/token"), cli.run("token create mover").await.out).unwrap();
    std::fs::write(format!("{dir}/password"), "secret\n").unwrap();

    let tls = format!(
        "--redis-cacert {dir}/ca.crt --redis-cert {dir}/client.root.crt --redis-key {dir}/client.root.key --to {}",
        setup.drover.address(1)
    );
    for (start, code, why) in [
        ("rediss://", 4, "NOAUTH"),
        ("rediss://u:secret@", 4, "WRONGPASS"),
        ("rediss://u:a/secret@", 2, "percent-encoded"),
        ("redis://:secret@", 2, "rediss URL"),
        ("extra rediss://:secret@", 2, "unexpected argument"),
        ("rediss://u:a%2Fsecret@", 0, "verified 1 keys"),
    ] {
        setup.assert_ends(&format!("{start}{address} {tls}"), code, &[why]).await;
    }
    setup.confirm();
    let follow = format!("rediss://u:a%2Fsecret@{address} {tls} {} --quiet-for 1ms --replace", setup.follow_flags());
    setup.assert_ends(&follow, 0, &["verified 1 keys"]).await;
    let files = format!("--replace --token-file {dir}/token --redis-password-file {dir}/password");
    setup.assert_import(&files, 0, &["verified 1 keys"]).await;
    std::assert_matches!(call(&mut setup.drover.client(1).await, "TTL k").await, Reply::Integer(3000..=3601));
}
