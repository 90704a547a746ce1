//! A fixture for sending raw job requests to a cluster with known contents.

use std::collections::HashMap;

use drover_client::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::{Certainty, Error, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::split_job::Phase;
use drover_wire::proto::v1::start_split_migration_request::What;
use drover_wire::status_to_error;
use tonic::transport::Channel;

use crate::registered::all_can_move;

/// The groups that own the left and the right route.
pub const LEFT: u64 = 2;
pub const RIGHT: u64 = 3;

pub struct Fixture {
    pub cluster: Cluster,
    pub distribution: DistributionClient<Channel>,
    pub client: Client,
    /// The counter for request ids.
    next: u8,
}

impl Fixture {
    /// Starts a single node, for tests that do not involve replication.
    pub async fn new() -> Self {
        Self::over(Cluster::builder().nodes(1).data_groups(2).start().await.unwrap()).await
    }

    /// Connects to node 1 of `cluster`.
    pub async fn over(cluster: Cluster) -> Self {
        let distribution = DistributionClient::connect(format!("http://{}", cluster.endpoints()[0])).await.unwrap();
        let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        // Moves are refused until all nodes have registered their capabilities.
        all_can_move(&client).await;
        Self { cluster, distribution, client, next: 0 }
    }

    /// Reconnects after node 1 has restarted.
    pub async fn reconnect(&mut self) {
        let endpoint = format!("http://{}", self.cluster.endpoints()[0]);
        self.distribution = DistributionClient::connect(endpoint).await.unwrap();
    }

    /// Returns a valid request to move the left route, from "c" on, to the right group.
    pub async fn good(&mut self) -> v1::StartSplitMigrationRequest {
        let routes = self.client.routes().await.unwrap();
        self.next += 1;
        v1::StartSplitMigrationRequest {
            keyspace_id: 0,
            expected_version: routes.version.0,
            route_id: routes.routes[0].route_id,
            what: Some(What::SplitKey("c".into())),
            target_group: RIGHT,
            request_id: vec![self.next; 16].into(),
            actor: "test".to_owned(),
            timeout_ms: 20_000,
            ..v1::StartSplitMigrationRequest::default()
        }
    }

    pub async fn start(&mut self, request: v1::StartSplitMigrationRequest) -> Result<v1::SplitJob, Error> {
        let response =
            self.distribution.start_split_migration(request).await.map_err(|status| status_to_error(&status))?;
        Ok(response.into_inner().job.unwrap())
    }

    pub async fn plan(&mut self, request: v1::StartSplitMigrationRequest) -> v1::MovePlan {
        let request = v1::StartSplitMigrationRequest { dry_run: true, ..request };
        let response = self.distribution.start_split_migration(request).await.unwrap().into_inner();
        assert_eq!(response.job, None, "a dry run creates nothing");
        response.plan.unwrap()
    }

    /// Returns the ids of all jobs, newest first.
    pub async fn ids(&mut self) -> Vec<u64> {
        let request = v1::ListSplitJobsRequest { timeout_ms: 20_000, ..v1::ListSplitJobsRequest::default() };
        let jobs = self.distribution.list_split_jobs(request).await.unwrap().into_inner().jobs;
        jobs.iter().map(|status| status.job.as_ref().unwrap().job_id).collect()
    }

    /// Like [`Fixture::good`], at the lowest copy rate.
    pub async fn slow(&mut self) -> v1::StartSplitMigrationRequest {
        let options = options(&[("max_bytes_per_second", "65536")]);
        v1::StartSplitMigrationRequest { options, ..self.good().await }
    }

    /// Starts a slow move and pauses it immediately. The range must hold data; see [`Fixture::fill`].
    pub async fn start_paused(&mut self, request: v1::StartSplitMigrationRequest) -> v1::SplitJob {
        let job = self.start(request).await.unwrap();
        let pause = self.change(job.job_id);
        self.distribution.pause_split_job(pause).await.unwrap();
        job
    }

    /// Writes 1 MiB to each of the keys "a" to "f", which are in the left route.
    pub async fn fill(&self) {
        for key in ["a", "b", "c", "d", "e", "f"] {
            self.client.put(key, noise(1 << 20)).await.unwrap();
        }
    }

    /// Waits until node 1 knows this version of the catalog.
    pub async fn wait_version(&self, version: u64) {
        eventually("node 1 to know the routes", || async {
            let known = self.client.routes().await.map_err(|error| error.to_string())?.version.0;
            if known >= version { Ok(()) } else { Err(known.to_string()) }
        })
        .await;
    }

    /// Asserts that a move is definitely refused, that a dry run agrees, and that nothing changed. Returns the error
    /// message.
    pub async fn refused(&mut self, request: v1::StartSplitMigrationRequest, reason: Reason, case: &str) -> String {
        let before = (self.ids().await, self.audit().await, self.client.routes().await.unwrap().version);
        let error = self.start(request.clone()).await.expect_err(case);
        assert_eq!((error.reason, error.certainty), (reason, Certainty::Definite), "{case}: {error}");
        assert!(error.message.contains("nothing was changed"), "{case}: {error}");
        let refusal = self.plan(request).await.refusal.expect(case);
        assert_eq!(refusal.reason, reason.as_str(), "{case}: {refusal:?}");
        assert!(refusal.message.contains("nothing was changed"), "{case}: {refusal:?}");
        let after = (self.ids().await, self.audit().await, self.client.routes().await.unwrap().version);
        assert_eq!(after, before, "{case}");
        error.message
    }

    /// Returns the subject and actor of each job start in the audit log.
    pub async fn audit(&self) -> Vec<(String, String)> {
        let events = self.client.audit_events(100).await.unwrap();
        events
            .into_iter()
            .filter(|event| event.action == "start-job")
            .map(|event| (event.subject, event.actor))
            .collect()
    }

    /// Watches a job until it is done.
    pub async fn wait_done(&mut self, job: u64) {
        let watch = v1::WatchSplitJobRequest { job_id: job };
        let mut events = self.distribution.watch_split_job(watch).await.unwrap().into_inner();
        let is_done = |status: &v1::SplitJobStatus| status.job.as_ref().unwrap().phase() == Phase::Done;
        while !is_done(&events.message().await.unwrap().expect("the stream lasts until the job ends")) {}
    }

    /// Returns a request for pausing, resuming, retrying or abandoning a job.
    pub fn change(&mut self, job: u64) -> v1::ChangeSplitJobRequest {
        self.next += 1;
        let request_id = vec![self.next; 16].into();
        v1::ChangeSplitJobRequest { job_id: job, request_id, actor: "test".to_owned(), timeout_ms: 20_000 }
    }
}

/// Returns incompressible bytes.
pub fn noise(bytes: usize) -> Vec<u8> {
    let mut state = 1u64;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    };
    (0..bytes).map(|_| next()).collect()
}

pub fn key_range(start: &'static str, end: Option<&'static str>) -> Option<What> {
    Some(What::Range(v1::KeyRange { start: start.into(), end: end.map(Into::into) }))
}

pub fn options(named: &[(&str, &str)]) -> HashMap<String, String> {
    named.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}
