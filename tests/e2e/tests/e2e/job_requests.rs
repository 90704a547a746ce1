//! Requests about jobs, as any client may send them, to a cluster of which a test knows what it holds.

use std::collections::HashMap;

use drover_client::Client;
use drover_kv::{Certainty, Error, Reason};
use drover_testkit::Cluster;
use drover_testkit::cluster::PATIENCE;
use drover_testkit::wait::wait_until;
use drover_wire::proto::v1;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::split_job::Phase;
use drover_wire::proto::v1::start_split_migration_request::What;
use drover_wire::status_to_error;
use tonic::transport::Channel;

use crate::registered::all_can_move;

/// The group of the left route, and that of the right one.
pub const LEFT: u64 = 2;
pub const RIGHT: u64 = 3;

pub struct Fixture {
    pub cluster: Cluster,
    pub distribution: DistributionClient<Channel>,
    pub client: Client,
    /// Names the next request.
    next: u8,
}

impl Fixture {
    /// One node is enough where nothing is about replication.
    pub async fn new() -> Self {
        Self::over(Cluster::builder().nodes(1).data_groups(2).start().await.unwrap()).await
    }

    /// Talks to node 1.
    pub async fn over(cluster: Cluster) -> Self {
        let distribution = DistributionClient::connect(format!("http://{}", cluster.endpoints()[0])).await.unwrap();
        let client = cluster.client().await.unwrap().with_deadline(PATIENCE);
        // Until the nodes have said what they can do, nothing is moved.
        all_can_move(&client).await;
        Self { cluster, distribution, client, next: 0 }
    }

    /// After node 1 was away.
    pub async fn reconnect(&mut self) {
        let endpoint = format!("http://{}", self.cluster.endpoints()[0]);
        self.distribution = DistributionClient::connect(endpoint).await.unwrap();
    }

    /// A move of the left route from "c" on to the right group, as the routes are.
    pub async fn good(&mut self) -> v1::StartSplitMigrationRequest {
        let routes = self.client.routes().await.unwrap();
        self.next += 1;
        v1::StartSplitMigrationRequest {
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
        let answer =
            self.distribution.start_split_migration(request).await.map_err(|status| status_to_error(&status))?;
        Ok(answer.into_inner().job.unwrap())
    }

    pub async fn plan(&mut self, request: v1::StartSplitMigrationRequest) -> v1::MovePlan {
        let request = v1::StartSplitMigrationRequest { dry_run: true, ..request };
        let answer = self.distribution.start_split_migration(request).await.unwrap().into_inner();
        assert_eq!(answer.job, None, "a dry run creates nothing");
        answer.plan.unwrap()
    }

    /// The numbers of all jobs, the newest first.
    pub async fn ids(&mut self) -> Vec<u64> {
        let request = v1::ListSplitJobsRequest { timeout_ms: 20_000, ..v1::ListSplitJobsRequest::default() };
        let jobs = self.distribution.list_split_jobs(request).await.unwrap().into_inner().jobs;
        jobs.iter().map(|status| status.job.as_ref().unwrap().job_id).collect()
    }

    /// As [`Fixture::good`], at the lowest rate.
    pub async fn slow(&mut self) -> v1::StartSplitMigrationRequest {
        let options = options(&[("max_bytes_per_second", "65536")]);
        v1::StartSplitMigrationRequest { options, ..self.good().await }
    }

    /// Starts a slow move and pauses it, so soon that the job stays as it is. The range holds something: see
    /// [`Fixture::fill`].
    pub async fn start_held(&mut self, request: v1::StartSplitMigrationRequest) -> v1::SplitJob {
        let job = self.start(request).await.unwrap();
        let pause = self.change(job.job_id);
        self.distribution.pause_split_job(pause).await.unwrap();
        job
    }

    /// Writes a megabyte under each letter of the left route up to "f".
    pub async fn fill(&self) {
        for key in ["a", "b", "c", "d", "e", "f"] {
            self.client.put(key, noise(1 << 20)).await.unwrap();
        }
    }

    /// Waits until node 1 knows this version of the catalog.
    pub async fn knows(&self, version: u64) {
        wait_until("node 1 to know the routes", PATIENCE, || async {
            let known = self.client.routes().await.map_err(|error| error.to_string())?.version.0;
            if known >= version { Ok(()) } else { Err(known.to_string()) }
        })
        .await
        .unwrap();
    }

    /// That a move is refused, definitely, that a dry run tells the same, and that nothing was changed; what was said.
    pub async fn refused(&mut self, request: v1::StartSplitMigrationRequest, reason: Reason, case: &str) -> String {
        let before = (self.ids().await, self.audit().await, self.client.routes().await.unwrap().version);
        let error = self.start(request.clone()).await.expect_err(case);
        assert_eq!((error.reason, error.certainty), (reason, Certainty::Definite), "{case}: {error}");
        assert!(error.message.contains("nothing was changed"), "{case}: {error}");
        let told = self.plan(request).await.refusal.expect(case);
        assert_eq!(told.reason, reason.as_str(), "{case}: {told:?}");
        assert!(told.message.contains("nothing was changed"), "{case}: {told:?}");
        let after = (self.ids().await, self.audit().await, self.client.routes().await.unwrap().version);
        assert_eq!(after, before, "{case}");
        error.message
    }

    /// The jobs that were started, by the audit log: subject and actor.
    pub async fn audit(&self) -> Vec<(String, String)> {
        let events = self.client.audit_events(100).await.unwrap();
        events
            .into_iter()
            .filter(|event| event.action == "start-job")
            .map(|event| (event.subject, event.actor))
            .collect()
    }

    /// Follows a job until its range was moved.
    pub async fn done(&mut self, job: u64) {
        let watch = v1::WatchSplitJobRequest { job_id: job };
        let mut events = self.distribution.watch_split_job(watch).await.unwrap().into_inner();
        let is_done = |status: &v1::SplitJobStatus| status.job.as_ref().unwrap().phase() == Phase::Done;
        while !is_done(&events.message().await.unwrap().expect("it goes on until the job has ended")) {}
    }

    /// What is asked of a job, whatever it is.
    pub fn change(&mut self, job: u64) -> v1::ChangeSplitJobRequest {
        self.next += 1;
        let request_id = vec![self.next; 16].into();
        v1::ChangeSplitJobRequest { job_id: job, request_id, actor: "test".to_owned(), timeout_ms: 20_000 }
    }
}

/// Bytes that do not compress.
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
