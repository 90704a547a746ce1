//! `drover redis export` into a real Redis or Valkey.

use std::process::Stdio;

use drover_resp::{Client, Reply};
use drover_testkit::Cluster;
use drover_testkit::cluster::Port;
use drover_testkit::valkey::ReferenceValkey;
use drover_testkit::wait::eventually;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

use super::import::{EVERY_TYPE, EVERY_TYPE_READS, assert_same};
use super::{Redis, call, pipeline, text};
use crate::cli::Cli;
use crate::port::with_all_ports;
use crate::upgrade::mixed::{self, NEW, OLD};

struct Setup {
    drover: Redis,
    reference: ReferenceValkey,
    source: Client,
    target: Client,
}

impl Setup {
    async fn of(drover: Redis, reference: ReferenceValkey) -> Self {
        let source = drover.client(1).await;
        let target = Client::connect(reference.address()).await.unwrap();
        Self { drover, reference, source, target }
    }

    /// Runs a script on Drover, with `c` for `redis.call`.
    async fn fill(&mut self, script: &str) {
        let script = format!("local c = redis.call {script}");
        assert_eq!(self.source.call(["EVAL", &script, "0"]).await.unwrap(), Reply::Null);
    }

    fn export_to(&self, target: &str, quiet: &str) -> Child {
        let line = format!("redis export {target} --from {} --timeout 60s --quiet-for {quiet}", self.drover.address(1));
        Cli::of(&self.drover.cluster).command(&line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn export(&self) -> Child {
        self.export_to(&self.reference.address(), "1ms")
    }

    /// Empties the target, starts an export, and returns once that has copied a key.
    async fn start_export(&mut self, quiet: &str) -> Child {
        call(&mut self.target, "FLUSHALL").await;
        let export = self.export_to(&self.reference.address(), quiet);
        let copied = async || (text(&mut self.target, "DBSIZE").await != "0").then_some(()).ok_or("none");
        eventually("a key", copied).await;
        export
    }
}

async fn assert_ends(export: Child, code: i32, part: &str) {
    let output = export.wait_with_output().await.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(code) && printed.contains(part), "{part}: {} {printed}", output.status);
    assert!(!printed.contains("secret"), "{printed}");
}

async fn export_every_type(drover: Redis, reference: ReferenceValkey) -> Setup {
    let mut setup = Setup::of(drover, reference).await;
    setup.fill(EVERY_TYPE).await;
    pipeline(&mut setup.source, "SELECT 15; SET far 1 EX 3600; PFADD log a b; SETBIT bits 9000000 1; SELECT 0").await;
    assert_ends(setup.export(), 0, "verified 262 keys").await;
    let reads = format!("{EVERY_TYPE_READS},PFCOUNT log,BITPOS bits 1");
    assert_same(&mut setup.source, &mut setup.target, &reads).await;
    assert_ends(setup.export(), 4, "is not empty").await;
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_copies_every_type_with_its_expiry_and_consumer_groups() {
    export_every_type(Redis::single().await, ReferenceValkey::start(&[]).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_works_with_redis_7_0() {
    export_every_type(Redis::single().await, ReferenceValkey::start_redis(&[]).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_fails_for_any_one_write_but_not_for_expiries() {
    let drover = Redis::start(Cluster::builder().nodes(1).set("redis.keyspace", "app")).await;
    let mut setup = Setup::of(drover, ReferenceValkey::start(&[]).await.unwrap()).await;
    setup.fill("for i = 1, 700 do c('hset', 'h', i, i) end c('xadd', 's', 1, 'f', 1) c('setbit', 'b', 1e6, 1)").await;
    for write in [
        "SET k 1",
        "INCR k",
        "EXPIRE h 3600",
        "DEL k",
        "HSET h 1 2",
        "SETBIT b 1 1",
        "LPUSH jobs a; RPOP jobs",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
        "XCLAIM s g c 0 1 RETRYCOUNT 7",
        "XACK s g 1",
        "XGROUP DELCONSUMER s g c",
        "XGROUP DESTROY s g",
        "SELECT 7; SET k 1; SELECT 0",
        "FLUSHALL",
    ] {
        let export = setup.start_export("60s").await;
        for line in write.split(';') {
            eprintln!("{line}: {}", text(&mut setup.source, line).await);
        }
        assert_ends(export, 1, "a client wrote to keyspace app").await;
    }
    call(&mut setup.source, "SET stays 1").await;
    let export = setup.start_export("1h").await;
    kill_process(Pid::from_raw(export.id().unwrap().cast_signed()).unwrap(), Signal::INT).unwrap();
    assert_ends(export, 3, "FLUSHALL").await;

    let script = "for i = 1, 60 do
        for n = 1, 200 do c('hset', 'h' .. i, n, n) end
        c('set', 'k' .. i, 1) c('xadd', 's' .. i, 1, 'f', 1) c('xgroup', 'create', 's' .. i, 'g', 0)
        c('xreadgroup', 'group', 'g', 'c', 'streams', 's' .. i, '>') end";
    setup.fill(script).await;
    setup
        .fill("for i = 1, 60 do for kind in ('hks'):gmatch('.') do c('pexpire', kind .. i, 3050 - 50 * i) end end")
        .await;
    let export = setup.start_export("4s").await;
    // These reads share transactions with the writes of their cursors, so the node postpones the keys' expiries.
    let reads = Vec::from_iter((0..600).map(|n| format!("HSCAN h{0} 0; HLEN h{0}", n % 60))).join("; ");
    while text(&mut setup.source, "EXISTS h1").await == "1" {
        pipeline(&mut setup.source, &reads).await;
    }
    assert_ends(export, 0, "exported").await;
    assert_eq!(text(&mut setup.target, "KEYS *").await, "[stays]");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_waits_for_a_popped_job_that_may_return_and_names_the_setting_of_notifications() {
    let drover = Redis::start(Cluster::builder().nodes(1).set("redis.redeliver", "jobs")).await;
    let mut setup = Setup::of(drover, ReferenceValkey::start(&[]).await.unwrap()).await;
    assert_eq!(pipeline(&mut setup.source, "CONFIG SET notify-keyspace-events xE; RPUSH jobs a b").await, "OK; 2");
    let mut worker = setup.drover.client(1).await;
    let id = text(&mut worker, "CLIENT ID").await;
    assert_eq!(text(&mut worker, "LPOP jobs").await, "a");
    assert_ends(setup.export(), 4, "may yet return to jobs").await;
    call(&mut setup.source, &format!("CLIENT KILL ID {id}")).await;
    // The node writes when it announces this expiry, but no client does.
    call(&mut setup.source, "SET brief 1 EX 3").await;
    assert_ends(setup.start_export("6s").await, 0, "CONFIG SET notify-keyspace-events xE").await;
    assert_eq!(pipeline(&mut setup.target, "LRANGE jobs 0 -1; EXISTS brief").await, "[a, b]; 0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_logs_in_to_both_sides_and_refuses_to_copy_a_part() {
    let drover = Redis::start(Cluster::builder().nodes(1).with_tls()).await;
    let port = Port::take().unwrap();
    let dir = drover.cluster.certs_dir().unwrap().display().to_string();
    let cli = Cli::of(&drover.cluster);
    let flags = format!(
        "--tls-port {} --tls-cert-file {dir}/node.crt --tls-key-file {dir}/node.key --tls-ca-cert-file {dir}/ca.crt \
         --databases 2 --proto-max-bulk-len 1mb",
        port.number()
    );
    let mut setup = Setup::of(drover, ReferenceValkey::start(&Vec::from_iter(flags.split(' '))).await.unwrap()).await;
    setup.fill("c('mset', 'key', 1, 'other', 1) c('rpush', 'big', ('a'):rep(2e6))").await;
    assert_ends(setup.export(), 4, "key big: it exceeds the target's proto-max-bulk-len").await;
    pipeline(&mut setup.source, "DEL big; SELECT 1; SET k 1; SELECT 2; SET k 1").await;
    assert_ends(setup.export(), 4, "needs each database").await;
    call(&mut setup.source, "DEL k").await;
    call(&mut setup.target, "CONFIG SET maxmemory 1").await;
    assert_ends(setup.export(), 4, "OOM").await;
    pipeline(&mut setup.target, "CONFIG SET maxmemory 0; ACL SETUSER u on >secret ~* +@all -@admin").await;

    let tls =
        format!("--redis-cacert {dir}/ca.crt --redis-cert {dir}/client.root.crt --redis-key {dir}/client.root.key");
    assert_ends(setup.export_to(&format!("rediss://{} {tls}", setup.drover.address(1)), "1ms"), 4, "is Drover").await;
    for (user, grant, code, part) in [
        ("prefix", "--all-keyspaces --read=k", 4, "the export did not start"),
        ("database", "--keyspace redis --read=", 4, "the export did not start"),
        ("all", "--all-keyspaces --read=", 0, "verified 3 keys"),
    ] {
        cli.text(&format!("role create {user} {grant}")).await;
        cli.text(&format!("user create {user} --role {user} --role monitor")).await;
        std::fs::write(format!("{dir}/token"), cli.run(&format!("token create {user}")).await.out).unwrap();
        let target = format!("rediss://u:secret@{} {tls} --token-file {dir}/token", port.address());
        assert_ends(setup.export_to(&target, "1ms"), code, part).await;
    }
    call(&mut setup.target, "FLUSHALL").await;
    cli.text("keyspace detach redis-1").await;
    assert_ends(setup.export(), 4, "redis-1 is detached").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_copies_collections_of_100_000_and_values_of_200_kb_during_moves() {
    let mut setup = Setup::of(Redis::single().await, ReferenceValkey::start_redis(&[]).await.unwrap()).await;
    call(&mut setup.source, "XGROUP CREATE stream g 0 MKSTREAM").await;
    for n in 0..200 {
        let script = format!(
            "local one, two, large = {{}}, {{}}, ('%4d'):format({n}):rep(5e4)
            for i = 1, 500 do
                local id = {n} * 500 + i
                one[i], two[2 * i - 1], two[2 * i] = id, id, id c('xadd', 'stream', id, 'f', id)
            end
            c('rpush', 'list', unpack(one)) c('sadd', 'set', unpack(one)) c('hset', 'hash', unpack(two))
            c('zadd', 'zset', unpack(two)) c('xreadgroup', 'group', 'g', 'c' .. {n} % 3, 'streams', 'stream', '>')
            c('set', 'value{n}', large) c('rpush', 'jobs', large)"
        );
        setup.fill(&script).await;
    }
    // These leave background work, which is no write: an index for the list, and rows to sweep.
    pipeline(&mut setup.source, "LREM list 1 50000; LTRIM list 9000 -1; XTRIM stream MINID 9000; XDEL stream 70000")
        .await;
    let export = setup.start_export("1ms").await;
    let churn = setup.drover.churn().await.start(&["m", "st"]);
    churn.wait_moves(2).await;
    churn.finish().await;
    assert_ends(export, 0, "verified 206 keys").await;
    let reads = "LRANGE list 0 -1,SCARD set,HLEN hash,ZRANGE zset 0 -1,XLEN stream,XPENDING stream g,XINFO GROUPS stream,\
                 GET value199,LINDEX jobs 199";
    assert_same(&mut setup.source, &mut setup.target, reads).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_export_reads_from_the_last_release_and_notices_a_write_whichever_release_leads() {
    let drover = Redis::of(mixed::start(with_all_ports(Cluster::builder()).data_groups(1)).await.0);
    let mut setup = export_every_type(drover, ReferenceValkey::start(&[]).await.unwrap()).await;
    for leader in [OLD, NEW] {
        setup.drover.cluster.lead_all(leader).await.unwrap();
        let export = setup.start_export("60s").await;
        text(&mut setup.source, "INCR late").await;
        assert_ends(export, 1, "a client wrote to keyspace redis").await;
    }
}
