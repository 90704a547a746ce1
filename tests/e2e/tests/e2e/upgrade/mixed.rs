//! One node of the last release and one of this build. Every election and every commit needs both.

use drover_client::{Atomic, Grant, Reason, Timestamp};
use drover_etcdtypes::pb;
use drover_testkit::cluster::{ClusterBuilder, Node, drover_binary};
use serde_json::Value;

use super::*;
use crate::catch_up::{with_short_log, write_past};
use crate::port::wait_all_serving;
use crate::redis::forwarding::forwarded;
use crate::{etcd, redis, s3};

pub const OLD: NodeId = NodeId(1);
pub const NEW: NodeId = NodeId(2);
const HOUR: Duration = Duration::from_secs(3600);

pub async fn start(builder: ClusterBuilder) -> (Cluster, Client) {
    let cluster = builder.nodes(2).prepare().unwrap();
    cluster.node(OLD).set_binary(Some(released_binary()));
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, LAST_RELEASE).await;
    wait_all_serving(&cluster).await;
    (cluster, client)
}

/// The clients of one node, while the leaders stay in place.
struct Round<'a> {
    cluster: &'a Cluster,
    node: &'a Node,
    client: Client,
    /// Part of every key of this round.
    name: String,
}

impl Round<'_> {
    async fn use_atomic_operations(&self) {
        let client = &self.client;
        let key = || self.name.clone();
        let id = self.client.new_idempotency();
        let create = async || client.write_atomic(key(), Atomic::Increment { by: 5, ttl: Some(HOUR) }, &id).await;
        assert_eq!(create().await.unwrap(), create().await.unwrap());
        let expire_at = client.get(key()).await.unwrap().unwrap().expire_at.unwrap();
        assert_eq!(client.increment(key(), -1).await, Ok(4));
        assert_eq!(client.append(key(), "2").await, Ok(2));
        let previous = client.swap(key(), "text").await.unwrap().unwrap();
        assert_eq!((previous.value, previous.expire_at), ("42".into(), Some(expire_at)));
        let error = client.increment(key(), 1).await.unwrap_err();
        assert!(error.message.contains("not a decimal") && !error.is_unknown(), "{error}");
    }

    /// Commits in one group, and then in two.
    async fn use_absolute_expiries(&self) {
        for keys in [["a", "b"], ["a", "z"]] {
            let now = self.client.put("clock", "").await.unwrap();
            let txn = self.client.begin();
            let at = Timestamp::new(now.physical().saturating_add_ms(3_600_000), 7);
            keys.into_iter().for_each(|key| txn.put_until(key, "v", at));
            txn.commit().await.unwrap();
            for key in keys {
                assert_eq!(self.client.get(key).await.unwrap().unwrap().expire_at, Some(at));
            }
        }
    }

    async fn provoke_errors(&self) {
        let error = self.client.keyspace("full").await.unwrap().put("k", "v").await.unwrap_err();
        assert!(error.reason == Reason::DiskFull && error.message.contains("full is over its quota"), "{error}");
        assert_eq!(error.detail_name(), Some("OVER_QUOTA"));

        let builder =
            |user| self.cluster.certs().builder(user).endpoints([self.node.grpc_address()]).only_these_endpoints();
        let error = builder(Some("app")).connect().await.unwrap().put("k", "v").await.unwrap_err();
        assert!(error.is_permission_denied(), "{error}");
        let error = async { builder(None).token("wrong").connect().await?.get("k").await }.await.unwrap_err();
        assert!(error.is_unauthenticated(), "{error}");

        // The leader names the stored key, and the client's node translates it.
        let keyspace = self.client.keyspace("app").await.unwrap();
        let txn = keyspace.begin();
        txn.get("contended").await.unwrap();
        keyspace.put("contended", "first").await.unwrap();
        txn.put("contended", "second");
        let error = txn.commit().await.unwrap_err();
        assert!(error.reason == Reason::TxnConflict && error.message.starts_with("contended changed at"), "{error}");
    }

    /// A put is an atomic operation, and a list of keys reads only the first bytes of each value.
    async fn use_etcd(&self) {
        let client = etcd::dial(&self.cluster.dialer(), &self.node.etcd_address());
        let lease = client.call(pb::LeaseGrantRequest { ttl: 3_600, id: 0 }).await.unwrap().id;
        let put =
            |suffix, lease| pb::PutRequest { lease, ..etcd::put(format!("{}/{suffix}", self.name), vec![7; 4_096]) };
        for request in [put("a", 0), put("a", 0), put("b", lease)] {
            client.call(request).await.unwrap();
        }
        let success = vec![put("a", 0).into(), put("c", 0).into()];
        client.call(pb::TxnRequest { success, ..Default::default() }).await.unwrap();

        let all = || pb::RangeRequest { range_end: format!("{}0", self.name).into(), ..etcd::range(self.name.clone()) };
        let mut kvs = client.call(all()).await.unwrap().kvs;
        let found = Vec::from_iter(kvs.iter().map(|kv| (kv.version, kv.lease, kv.value.len())));
        assert_eq!(found, [(3, 0, 4_096), (1, lease, 4_096), (1, 0, 4_096)]);
        let page = client.call(pb::RangeRequest { limit: 1, ..all() }).await.unwrap();
        assert_eq!((page.count, &page.kvs[..]), (3, &kvs[..1]));
        kvs.iter_mut().for_each(|kv| kv.value.clear());
        assert_eq!(client.call(pb::RangeRequest { keys_only: true, ..all() }).await.unwrap().kvs, kvs);
    }

    async fn use_redis(&self, leader: NodeId) {
        let dial = async |user| redis::dial(&self.cluster.certs().dialer(Some(user)), &self.node.redis_address()).await;
        let root = &mut dial("root").await;
        let app = &mut dial("app").await;
        let replies = redis::pipeline(root, "SET n 1 PXAT 4000000000000; INCR n; PEXPIRETIME n").await;
        assert_eq!(replies, "OK; 2; 4000000000000");

        // The leader checks the grants of a forwarded script. It hands a denied one back, so only the other counts.
        let count = async || forwarded(self.cluster, self.node.id().0, "ran").await;
        let before = count().await;
        let is_run_by_leader = async || {
            let reply = redis::text(app, "EVAL return(redis.call('get','n')) 1 app").await;
            assert!(reply.starts_with("NOPERM"), "{reply}");
            assert_eq!(redis::text(root, "EVAL return(redis.call('get','n')) 1 n").await, "2");
            (self.node.id() == leader || count().await > before).then_some(()).ok_or("it was not forwarded")
        };
        eventually("the leader to run a script", is_run_by_leader).await;

        // This needs the large transaction, which postpones the expiry of the lock.
        redis::pipeline(root, "DEL list; SET lock mine EX 500").await;
        let expiry = redis::text(root, "PEXPIRETIME lock").await;
        let script = "for n = 1, 300 do redis.call('rpush', 'list', redis.call('get', 'lock')) end";
        assert_eq!(redis::show(&root.call(["EVAL", script, "0"]).await.unwrap()), "nil");
        for node in self.cluster.nodes() {
            let reader = &mut redis::dial(&self.cluster.dialer(), &node.redis_address()).await;
            assert_eq!(redis::pipeline(reader, "LLEN list; PEXPIRETIME lock").await, format!("300; {expiry}"));
        }
    }

    /// Each release uploads one part of an object, and reads all of it.
    async fn use_s3(&self) {
        let dial = |node: &Node| s3::Client::new(self.cluster.dialer(), &node.s3_address());
        let client = dial(self.node);
        let path = format!("/{}/object", self.name);
        let mut parts = Vec::new();
        client.put(&format!("/{}", self.name), "").await;
        let upload = client.start_upload(&path, &[]).await;
        let content = s3::content(1, (5 << 20) + 100);
        for (node, part) in self.cluster.nodes().iter().zip(content.chunks(5 << 20)) {
            parts.push(dial(node).put(&format!("{upload}&partNumber={}", node.id()), part).await);
        }
        client.ok("POST", &upload, &[], s3::completion(&parts)).await;
        assert_eq!(client.send("PUT", &path, &[("if-none-match", "*")], "").await.code(), "PreconditionFailed");
        assert_eq!(client.get(&format!("/{}", self.name)).await.all("Size"), [content.len().to_string()]);
        for node in self.cluster.nodes() {
            assert!(dial(node).get(&path).await.body == content);
        }
    }

    /// Each command line undoes its own revert and that of the other.
    async fn revert_and_undo(&self) {
        let revert = async |binary: &PathBuf, options: String| {
            let mut command = tokio::process::Command::new(binary);
            command.args(format!("revert --json --timeout 1m --yes --prefix undo/ {options}").split(' '));
            command
                .env("DROVER_ENDPOINTS", self.node.grpc_address())
                .env("DROVER_CERTS_DIR", self.cluster.certs().dir());
            let output = command.output().await.unwrap();
            assert!(output.status.success(), "{command:?}: {output:?}");
            let value = self.client.get("undo/k").await.unwrap().unwrap().value;
            (value, serde_json::from_slice::<Value>(&output.stdout).unwrap())
        };
        let old = released_binary();
        let new = drover_binary().unwrap();
        for (reverts, undoes) in [(&old, &old), (&old, &new), (&new, &old), (&new, &new)] {
            let to = self.client.put("undo/k", "before").await.unwrap();
            self.client.put("undo/k", "after").await.unwrap();
            let (value, job) = revert(reverts, format!("--to {to}")).await;
            assert_eq!(value, "before");
            let [until, id] = ["until", "id"].map(|field| job[field].as_str().unwrap());
            assert_eq!(revert(undoes, format!("--to {to} --until {until} --undo {id}")).await.0, "after");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn requests_get_the_same_answers_whichever_release_receives_them_or_leads() {
    let builder = with_all_ports(Cluster::builder()).with_tls().data_groups(2).set("txn.max_mutations", 200);
    let (cluster, root) = start(builder).await;
    root.create_role("app", &[Grant::WriteIn("redis".into(), "app".into())]).await.unwrap();
    root.create_user("app", &["app"]).await.unwrap();
    for line in ["keyspace create app", "keyspace create full", "keyspace quota full --bytes 1"] {
        Cli::of(&cluster).text(&format!("--timeout 1m {line}")).await;
    }
    for node in [OLD, NEW] {
        let full = cluster.client_of(node).await.unwrap().with_deadline(TIMEOUT).keyspace("full").await.unwrap();
        eventually("the quota", async || full.put("k", "v").await.err().ok_or("a put passed")).await;
    }

    for (oracle, leader) in [(OLD, OLD), (OLD, NEW), (NEW, NEW), (NEW, OLD)] {
        for group in cluster.groups() {
            cluster.lead(group, if group == GroupId::DEFAULT { oracle } else { leader }, TIMEOUT).await.unwrap();
        }
        for node in cluster.nodes() {
            let name = format!("oracle-{oracle}-leader-{leader}-through-{}", node.id());
            eprintln!("{name}");
            let client = cluster.client_of(node.id()).await.unwrap().with_deadline(TIMEOUT);
            let round = Round { cluster: &cluster, node, client, name };
            round.use_atomic_operations().await;
            round.use_absolute_expiries().await;
            round.provoke_errors().await;
            round.use_etcd().await;
            round.use_redis(leader).await;
            round.use_s3().await;
            round.revert_and_undo().await;
        }
    }
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn each_release_installs_the_snapshot_and_replays_the_log_of_the_other() {
    let (cluster, client) = start(with_short_log()).await;
    let group = GroupId(2);
    let change = async |command: &str, node: NodeId| {
        let result = Cli::of(&cluster).run(&format!("--timeout 1m group {command} {group} {node}")).await;
        assert_eq!(result.code, 0, "{command}: {}", result.err);
    };
    for (count, leader, follower) in [(1, OLD, NEW), (2, NEW, OLD)] {
        cluster.lead(group, leader, TIMEOUT).await.unwrap();
        change("remove-replica", follower).await;
        write_past(&cluster, &client, 100).await;
        change("add-replica", follower).await;
        assert_eq!(client.increment("count", 1).await, Ok(count));
        cluster.node(leader).restart().unwrap();
        cluster.wait_ready(TIMEOUT).await.unwrap();
        cluster.assert_replicas_equal().await.unwrap();
    }

    // After a kill, each release continues from the files of the other.
    let id = client.with_deadline(5 * TIMEOUT).new_idempotency();
    let increment = async || client.write_atomic("count", Atomic::Increment { by: 1, ttl: None }, &id).await.unwrap();
    let answer = increment().await;
    cluster.kill_all().unwrap();
    cluster.node(OLD).set_binary(None);
    cluster.node(NEW).set_binary(Some(released_binary()));
    cluster.start_all(TIMEOUT).await.unwrap();
    for leader in cluster.node_ids() {
        cluster.lead(group, leader, TIMEOUT).await.unwrap();
        assert_eq!(increment().await, answer);
    }
    assert_eq!(client.increment("count", 1).await, Ok(4));
    cluster.assert_replicas_equal().await.unwrap();
}
