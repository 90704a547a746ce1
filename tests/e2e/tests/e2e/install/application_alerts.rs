//! The alerts on ports, tokens, backlogs, leases, backups and quotas, with a real Prometheus and real faults.

use std::time::Duration;

use drover_etcdtypes::pb;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::{GroupId, NodeId};
use serde_json::json;

use super::alerts::Prometheus;
use super::monitoring::assert_exports_application_metrics;
use crate::cli::Cli;
use crate::etcd::{Etcd, put};
use crate::health::shows;
use crate::port::{wait_all_serving, with_all_ports};
use crate::port_health::restart_without;
use crate::{aws, redis, s3};

/// Repeats `request` until `goal` completes.
async fn during<T>(goal: impl Future<Output = ()>, mut request: impl AsyncFnMut() -> T) {
    let repeat = async {
        loop {
            request().await;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        () = goal => {}
        _ = repeat => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn backlogs_a_quota_a_stopped_backup_an_expired_token_and_a_detached_keyspace_alert() {
    let builder = Cluster::builder().nodes(1).data_groups(1).with_tls().set("redis.queues", "jobs");
    let cluster = with_all_ports(builder).start().await.unwrap();
    wait_all_serving(&cluster).await;
    let prometheus = Prometheus::start(&[&cluster]).await;
    let cli = Cli::of(&cluster);
    let node = &cluster.nodes()[0];

    let repository = cluster.dir().join("backups");
    let schedule = format!("backup schedule {} --every 5s --full-every 1d --label prod", repository.display());
    let mut schedule = cli.command(&schedule).spawn().unwrap();
    prometheus.wait("drover_backup_period_seconds == 5").await;
    schedule.kill().await.unwrap();

    let sqs = aws::Client::new(cluster.dialer(), &node.aws_address());
    let queue = aws::sqs(&sqs, "CreateQueue", json!({ "QueueName": "mail" })).await;
    aws::sqs(&sqs, "SendMessage", json!({ "QueueUrl": queue["QueueUrl"], "MessageBody": "unread" })).await;
    let mut producer = redis::dial(&cluster.dialer(), &node.redis_address()).await;
    for _ in 0..11 {
        redis::call(&mut producer, &format!("RPUSH jobs {}", format!("{:0100} ", 0).repeat(1_000))).await;
    }
    cli.text("keyspace quota redis --bytes 1MiB --timeout 1m").await;
    cli.text("keyspace detach etcd --timeout 1m").await;
    cli.text("keyspace detach s3 --timeout 1m").await;
    let s3 = s3::Client::new(cluster.dialer(), &node.s3_address());
    let etcd = crate::etcd::dial(&cluster.dialer(), &node.etcd_address());

    let root = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    root.create_user("shop", &["monitor"]).await.unwrap();
    let token = root.create_token("shop", Duration::from_secs(10)).await.unwrap().token;
    let shop = aws::Client::new(cluster.certs().dialer(None), &node.aws_address()).with_token(&token);

    let alerts = async {
        for labels in ["protocol='etcd'", "protocol='s3'"] {
            prometheus.fires("DroverPortDown", labels).await;
            prometheus.fires("DroverPortFailing", labels).await;
        }
        prometheus.fires("DroverBackupOld", "repository='prod'").await;
        prometheus.fires("DroverBacklogDeep", "keyspace='redis', queue='jobs'").await;
        prometheus.fires("DroverBacklogOld", "keyspace='sqs', queue='mail'").await;
        prometheus.fires("DroverQuotaFilling", "keyspace='redis'").await;
        prometheus.fires("DroverQuotaFull", "keyspace='redis'").await;
        prometheus.fires("DroverTokenExpiring", "user='shop'").await;
    };
    let requests = async || {
        tokio::join!(etcd.call(put("a", "1")), s3.send("GET", "/", &[], ""), shop.sqs("ListQueues", json!({})))
    };
    during(alerts, requests).await;
    // An expired token is the client's mistake.
    prometheus.wait("absent(ALERTS{alertname='DroverPortFailing', protocol='sqs'})").await;
    assert_exports_application_metrics(&crate::tls::metrics(&cluster, node).await.unwrap());

    cli.text("keyspace attach etcd --timeout 1m").await;
    cli.text("keyspace attach s3 --timeout 1m").await;
    assert_eq!(redis::text(&mut producer, "DEL jobs").await, "1");
    for alert in ["DroverPortDown", "DroverBacklogDeep", "DroverQuotaFull"] {
        prometheus.clears(alert).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lease_whose_keys_are_unavailable_a_slow_disk_and_a_forgotten_port_alert() {
    let mut cluster = with_all_ports(Cluster::builder().nodes(1).data_groups(1).with_preload()).start().await.unwrap();
    cluster.add_node(None).await.unwrap();
    wait_all_serving(&cluster).await;
    let prometheus = Prometheus::start(&[&cluster]).await;
    let cli = Cli::of(&cluster);
    cli.text("group create --nodes 2 --timeout 1m").await;
    let etcd = Etcd::of(cluster);
    let [first, second] = [1, 2].map(|id| etcd.cluster.node(NodeId(id)));
    let client = etcd.client(1);
    etcd.churn().await.place(b"lock", GroupId(3)).await.unwrap();

    let lease = client.call(pb::LeaseGrantRequest { ttl: 15, id: 0 }).await.unwrap().id;
    client.call(pb::PutRequest { lease, ..put("lock", "held") }).await.unwrap();
    second.kill().unwrap();
    prometheus.wait("drover_etcd_leases == 1").await;
    prometheus.fires("DroverLeasesOverdue", "").await;
    second.start().unwrap();
    prometheus.clears("DroverLeasesOverdue").await;
    prometheus.wait("max(drover_etcd_leases) == 0").await;

    restart_without(first, "aws").await;
    let mut writer = redis::dial(&etcd.cluster.dialer(), &first.redis_address()).await;
    let alerts = async {
        prometheus.fires("DroverPortNotReady", &format!("instance='{}', port='aws'", first.admin_address())).await;
        prometheus.fires("DroverPortSlow", "protocol='redis'").await;
        shows(&cli, "health", 1, "degraded\n", "redis commands on node 1 took over 0.8 s").await;
    };
    during(alerts, async || {
        first.faults().hang_syncs("").unwrap();
        let release = async {
            tokio::time::sleep(Duration::from_millis(1_200)).await;
            first.faults().release_syncs().unwrap();
        };
        tokio::join!(redis::call(&mut writer, "SET a 1"), release)
    })
    .await;
}
