//! Patroni, which uses the JSON gateway, with real PostgreSQL servers.

use std::path::Path;
use std::time::{Duration, Instant};

use drover_testkit::Cluster;
use drover_testkit::cluster::{Port, TIMEOUT, http_get};
use drover_testkit::wait::wait_until;
use drover_types::GroupId;
use serde_json::json;

use crate::etcd::{Etcd, range};
use crate::programs::{Process, confined, program, wrapper};

/// Patroni's default.
const TTL: Duration = Duration::from_secs(30);
const LEADER: &str = "/service/shop/leader";
/// PostgreSQL runs as `nobody`, who must still read the programs in root's cache.
const AS_NOBODY: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups --securebits +no_setuid_fixup \
    --inh-caps +dac_read_search --ambient-caps +dac_read_search --pdeathsig keep";

/// Patroni and its PostgreSQL. Dropping it kills both, as the loss of their machine does.
pub struct Member {
    process: Process,
    postgres: Port,
    api: Port,
}

impl Member {
    pub fn start(etcd: &Etcd, name: &str) -> Self {
        let dir = etcd.cluster.dir().join(name);
        let postgres = Port::take().unwrap();
        let api = Port::take().unwrap();
        std::fs::create_dir(&dir).unwrap();
        std::os::unix::fs::chown(&dir, Some(65534), Some(65534)).unwrap();
        let config = json!({
            "scope": "shop",
            "name": name,
            "etcd3": { "hosts": ([1, 2, 3].map(|node| etcd.address(node))) },
            "restapi": { "listen": api.address(), "connect_address": api.address() },
            "watchdog": { "mode": "off" },
            "bootstrap": { "dcs": { "ttl": TTL.as_secs(), "loop_wait": 2 }, "initdb": ["no-sync", { "auth": "trust" }] },
            "postgresql": {
                "listen": postgres.address(),
                "connect_address": postgres.address(),
                "bin_dir": Path::new(program("postgresql").get_program()).parent(),
                "data_dir": dir.join("data"),
                "pgpass": dir.join("pgpass"),
                "authentication": { "superuser": { "username": "postgres" }, "replication": { "username": "replicator" } },
                "basebackup": { "checkpoint": "fast" },
                "parameters": { "unix_socket_directories": "", "dynamic_shared_memory_type": "mmap", "fsync": "off" },
            },
        });
        std::fs::write(dir.join("patroni.yml"), config.to_string()).unwrap();
        let mut patroni = wrapper("unshare", "patroni");
        patroni.args(["--pid", "--ipc", "--kill-child", "--mount-proc"]).args(AS_NOBODY.split_whitespace());
        patroni.args(["patroni", "patroni.yml"]);
        Self { process: Process::start(patroni, dir.join("patroni.log")), postgres, api }
    }

    /// Succeeds if Patroni holds the leader's key, has reached etcd after `unix_s`, and runs a writable PostgreSQL.
    pub async fn check_primary(&mut self, unix_s: u64) -> Result<(), String> {
        self.process.assert_running();
        let response = http_get(&self.api.address(), "/primary").await.map_err(|error| error.to_string())?;
        let state: serde_json::Value = serde_json::from_str(&response.body).unwrap_or_default();
        if response.status != 200 || state["dcs_last_seen"].as_u64() <= Some(unix_s) {
            return Err(response.body);
        }
        self.query("create temporary table probe ()").await.map(drop)
    }

    /// The `host:port` of the etcd server that Patroni selected last.
    pub fn etcd_address(&self) -> String {
        let log = self.process.log();
        let (_, rest) = log.rsplit_once("Selected new etcd server http://").expect("Patroni logs its choice");
        rest.lines().next().unwrap().to_owned()
    }

    async fn query(&mut self, sql: &str) -> Result<String, String> {
        self.process.assert_running();
        let mut psql = tokio::process::Command::from(program("postgresql"));
        psql.args(["-XAtqc", sql, &format!("postgresql://postgres@{}", self.postgres.address())]);
        let output = psql.kill_on_drop(true).output().await.unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    async fn wait_result(&mut self, sql: &str, expected: &str) {
        let poll = async || {
            tokio::time::sleep(Duration::from_millis(500)).await;
            self.query(sql).await.and_then(|result| if result == expected { Ok(()) } else { Err(result) })
        };
        wait_until(&format!("`{sql}` to return {expected}"), 3 * TIMEOUT, poll).await.unwrap();
    }
}

async fn fail_over() {
    let etcd = Etcd::start(Cluster::builder().data_groups(2)).await;
    let leader_key = async || etcd.client(1).call(range(LEADER)).await.unwrap().kvs.remove(0);
    let churn = etcd.churn().await.start(&[LEADER, "/service/shop/members/second"]);
    let mut first = Member::start(&etcd, "first");
    first.wait_result("select count(*) from pg_roles where rolname = 'replicator'", "1").await;
    let mut second = Member::start(&etcd, "second");
    second.wait_result("select pg_is_in_recovery()", "t").await;
    first.query("create table orders as select 1 as id").await.unwrap();
    second.wait_result("select id from orders", "1").await;

    // The primary keeps its lease for longer than the TTL without one of Drover's nodes.
    let before = leader_key().await;
    assert_eq!(before.value, "first");
    etcd.cluster.node(etcd.cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap()).kill().unwrap();
    tokio::join!(tokio::time::sleep(TTL + TTL / 4), churn.wait_moves(2));
    etcd.cluster.start_all(TIMEOUT).await.unwrap();
    etcd.wait_serving().await;
    assert_eq!(leader_key().await, before);
    assert!(!first.process.log().to_lowercase().contains("demot"), "the primary stepped down");

    let lost = Instant::now();
    let moves = churn.moves();
    drop(first);
    second.wait_result("select pg_is_in_recovery()", "f").await;
    // A primary that had not renewed its lease for half the TTL would have stepped down.
    assert!(lost.elapsed() > TTL / 2, "the replica was promoted after only {:?}", lost.elapsed());
    assert!(churn.moves() > moves, "no range moved during the failover");
    assert_eq!(leader_key().await.value, "second");
    assert_eq!(second.query("insert into orders values (2); select sum(id) from orders").await.unwrap(), "3");
    churn.finish().await;
}

#[test]
#[ignore = "deep tier"]
fn a_replica_is_promoted_only_when_the_primary_is_lost_as_root() {
    confined(fail_over());
}
