//! kube-apiserver, BullMQ and a bank outlast the loss of the leaders' zone, and then of their whole site.

use std::collections::BTreeSet;
use std::sync::Arc;

use drover_testkit::cluster::Node;
use drover_types::NodeId;
use drover_workloads::{Bank, BankReport};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::etcd::programs::kubernetes::server::ApiServer;
use crate::port::{wait_all_serving, with_all_ports};
use crate::programs::{Process, balancer, confined, program, script};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const BANK: Bank = Bank { accounts: 20, initial_balance: 100 };

async fn site() -> Site {
    let zoned = |builder: ClusterBuilder, (node, zone)| builder.set_on(NodeId(node), "node.zone", zone);
    let site =
        Site::start((1..).zip(["a", "b", "c"]).fold(with_all_ports(Cluster::builder().data_groups(2)), zoned)).await;
    wait_all_serving(&site.cluster).await;
    site
}

async fn create(server: &ApiServer, name: &str) {
    let reply = server.send("POST", MAPS, Some(&json!({"metadata": {"name": name}}))).await;
    assert!(reply.status == 201 || (reply.was_retried && reply.status == 409), "{reply:?}");
}

/// Runs `events` during transfers on `site`.
async fn while_transferring(site: &Site, events: impl AsyncFnOnce(&BankReport)) {
    let report = Arc::new(BankReport::default());
    let stop = CancellationToken::new();
    let clients = vec![site.client.with_deadline(Duration::from_secs(5)); 4];
    tokio::join!(BANK.run(clients, Vec::new(), &report, &stop), async {
        events(&report).await;
        stop.cancel();
    });
}

async fn wait_transfers(report: &BankReport) {
    let wanted = report.transfers() + 20;
    eventually("transfers", async || (report.transfers() >= wanted).then_some(()).ok_or(0)).await;
}

#[test]
#[ignore = "deep tier"]
fn programs_continue_after_a_zone_and_then_the_site_is_lost_as_root() {
    confined(Box::pin(async {
        let (first, second) = tokio::join!(site(), site());
        let second = Site { repository: first.repository.clone(), ..second };
        let nodes = || first.cluster.nodes().iter().chain(second.cluster.nodes());
        let [etcd, redis] = [Node::etcd_address, Node::redis_address].map(|port| nodes().map(port).collect());
        let (etcd, redis) = tokio::join!(balancer::over(etcd, 0), balancer::over(redis, 0));
        let server = ApiServer::start(first.cluster.dir(), &format!("http://127.0.0.1:{etcd}"), &[]).await;

        // `programs/outages.rs` describes these files.
        let dir = first.cluster.dir().join("bullmq");
        let round = first.cluster.dir().join("round");
        std::fs::create_dir(&dir).and(std::fs::write(&round, "")).unwrap();
        let bullmq = |role: &str| {
            let mut command = program("bullmq");
            command.arg(script("outages/with_bullmq.cjs")).arg(role).env("PORT", redis.to_string());
            Process::start(command, dir.join(format!("{role}.log")))
        };
        let jobs = |file: &str| -> BTreeSet<String> {
            std::fs::read_to_string(dir.join(file)).unwrap_or_default().lines().map(str::to_owned).collect()
        };
        let wait_round = async |number: usize, file: &str| {
            std::fs::write(&round, vec![0; number]).unwrap();
            let has_job =
                async || jobs(file).iter().find(|job| job.starts_with(&format!("{number}-"))).map(drop).ok_or(0);
            wait_until(&format!("a job of round {number} in {file}"), 2 * TIMEOUT, has_job).await.unwrap();
        };
        let _producer = bullmq("produce");
        let worker = bullmq("work");

        first.run(&["balance set leader_zones a,b", "balance set mode full", "backup create REPO"]).await;
        let mut schedule = first.command("backup schedule REPO --every 2s --full-every 20s");
        let mut schedule = schedule.stdout(Stdio::null()).stderr(Stdio::inherit()).spawn().unwrap();
        let _follower = second.follow("");
        BANK.fill(&first.client).await.unwrap();
        let mut waiting = BTreeSet::new();
        let mut expected = Vec::new();
        while_transferring(&first, async |report| {
            create(&server, "before").await;
            wait_round(0, "done").await;
            for group in first.cluster.groups() {
                let is_home =
                    async || (first.cluster.leader(group, TIMEOUT).await.unwrap().0 == 1).then_some(()).ok_or(0);
                wait_until("the leaders to be in zone a", 3 * TIMEOUT, is_home).await.unwrap();
            }
            first.run(&["node can-stop --zone a --wait 1m"]).await;
            first.cluster.node(NodeId(1)).kill().unwrap();
            tokio::join!(create(&server, "without-a-zone"), wait_round(1, "done"), wait_transfers(report));

            // Jobs pile up, and the site is lost while a slow backup runs.
            drop(worker);
            wait_round(2, "sent").await;
            waiting = jobs("sent");
            schedule.kill().await.unwrap();
            let last = first.json("backup create REPO --incremental").await;
            expected = first.rows(Some(text(&last["at"]).parse().unwrap())).await;
            tokio::join!(create(&server, "lost"), wait_transfers(report));
            let mut slow = first.command("backup create REPO --incremental --max-rate 1").spawn().unwrap();
            let has_begun = async || {
                let listed = first.json("backup list REPO").await;
                Some(()).filter(|()| listed["backups"].as_array().unwrap().last().unwrap()["id"] != last["id"]).ok_or(0)
            };
            eventually("the backup to begin", has_begun).await;
            first.cluster.kill_all().unwrap();
            slow.kill().await.unwrap();
        })
        .await;

        second.run(&["standby promote REPO --yes"]).await;
        assert_eq!(second.rows(None).await, expected);
        let _worker = bullmq("work");
        while_transferring(&second, async |report| {
            tokio::join!(create(&server, "after"), wait_round(3, "done"), wait_transfers(report));
        })
        .await;
        BANK.audit(&second.client).await.unwrap();
        let has_run_all = async || jobs("done").is_superset(&waiting).then_some(()).ok_or(0);
        wait_until("the jobs of the first site", 2 * TIMEOUT, has_run_all).await.unwrap();
        // The server's cache must forget what was lost.
        let is_current = async || {
            let listed = server.get(&format!("{MAPS}?resourceVersion=0")).await;
            let names =
                listed["items"].as_array().unwrap().iter().map(|item| text(&item["metadata"]["name"]).to_owned());
            Some(Vec::from_iter(names).join(" "))
                .filter(|names| names != "after before without-a-zone")
                .map_or(Ok(()), Err)
        };
        eventually("the cache of kube-apiserver", is_current).await;
    }));
}
