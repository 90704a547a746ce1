//! Existing jobs can be listed, watched, paused, adjusted and abandoned. Invalid requests are refused and change
//! nothing.

use drover_client::NodeId;
use drover_guards::{CrashPoint, JobMark, Moment};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::{Certainty, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::split_job::Phase;
use drover_wire::status_to_error;

use crate::job_requests::{Fixture, LEFT, RIGHT, key_range};

#[tokio::test]
async fn a_job_is_paused_resumed_and_abandoned_and_invalid_changes_are_refused() {
    let mut this = Fixture::new().await;
    this.fill().await;
    let slow = this.slow().await;
    let job = this.start_paused(slow).await.job_id;
    let resume = this.change(job);
    this.distribution.resume_split_job(resume).await.unwrap();
    let error = |status: tonic::Status| status_to_error(&status);

    let unknown = this.change(99);
    let responses = [
        this.distribution.abandon_split_job(unknown.clone()).await,
        this.distribution.retry_split_job(unknown.clone()).await,
        this.distribution.pause_split_job(unknown.clone()).await,
        this.distribution.resume_split_job(unknown).await,
    ];
    for response in responses {
        let error = error(response.unwrap_err());
        assert_eq!((error.reason, error.is_unknown()), (Reason::UnknownJob, false), "{error}");
    }
    let get = v1::GetSplitJobRequest { job_id: 99, timeout_ms: 20_000 };
    assert_eq!(error(this.distribution.get_split_job(get).await.unwrap_err()).reason, Reason::UnknownJob);
    let watch = v1::WatchSplitJobRequest { job_id: 99 };
    assert_eq!(error(this.distribution.watch_split_job(watch).await.unwrap_err()).reason, Reason::UnknownJob);

    let retry = this.change(job);
    let refused = error(this.distribution.retry_split_job(retry).await.unwrap_err());
    assert_eq!((refused.reason, refused.is_unknown()), (Reason::FailedPrecondition, false));
    assert!(refused.message.contains("only a failed job can be retried"), "{refused}");

    let pause = this.change(job);
    let paused = this.distribution.pause_split_job(pause.clone()).await.unwrap().into_inner().job.unwrap();
    assert!(paused.paused);
    let again = this.distribution.pause_split_job(pause).await.unwrap().into_inner().job.unwrap();
    assert_eq!(again, paused, "a retry gets the same response");
    let resume = this.change(job);
    assert!(!this.distribution.resume_split_job(resume).await.unwrap().into_inner().job.unwrap().paused);

    let abandon = this.change(job);
    let abandoned = this.distribution.abandon_split_job(abandon).await.unwrap().into_inner().job.unwrap();
    assert!(matches!(abandoned.phase(), Phase::Abandoning | Phase::Abandoned), "{abandoned:?}");
    assert_eq!(abandoned.epoch, paused.epoch + 1);
    let actions = this.client.audit_events(10).await.unwrap();
    let details: Vec<&str> =
        actions.iter().filter(|event| event.action == "job").map(|event| event.details.as_str()).collect();
    assert!(details.iter().any(|text| text.starts_with("abandon: ")), "{details:?}");
}

#[tokio::test]
async fn a_running_job_accepts_only_valid_pause_and_rate_limits() {
    let mut this = Fixture::new().await;
    this.fill().await;
    let slow = this.slow().await;
    let before = this.start_paused(slow).await;
    type Options = &'static [(&'static str, &'static str)];
    let mut adjust = async |job_id: u64, options: Options| {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let v1::ChangeSplitJobRequest { request_id, actor, timeout_ms, .. } = this.change(job_id);
        let request = v1::AdjustSplitJobRequest { job_id, options, request_id, actor, timeout_ms };
        let response = this.distribution.adjust_split_job(request).await;
        response.map(|response| response.into_inner().job.unwrap()).map_err(|status| status_to_error(&status))
    };
    let table: [(u64, Options, Reason); 5] = [
        (99, &[("max_pause_ms", "50")], Reason::UnknownJob),
        (before.job_id, &[("max_pause_ms", "5")], Reason::InvalidArgument),
        (before.job_id, &[("max_pause_ms", "70000")], Reason::InvalidArgument),
        (before.job_id, &[("max_bytes_per_second", "1")], Reason::InvalidArgument),
        (before.job_id, &[("max_pause_ms", "50"), ("colour", "blue")], Reason::InvalidArgument),
    ];
    for (job, options, expect) in table {
        let error = adjust(job, options).await.unwrap_err();
        assert_eq!((error.reason, error.certainty), (expect, Certainty::Definite), "{options:?}: {error}");
    }
    let same = adjust(before.job_id, &[]).await.unwrap();
    let allowed = |job: &v1::SplitJob| (job.max_pause_ms, job.max_bytes_per_second);
    assert_eq!(allowed(&same), allowed(&before), "refused requests changed nothing");
    let longer = adjust(before.job_id, &[("max_pause_ms", "4000")]).await.unwrap();
    assert_eq!((longer.max_pause_ms, longer.max_bytes_per_second), (4_000, before.max_bytes_per_second));
    assert_eq!((longer.epoch, longer.starts), (before.epoch, before.starts), "the job does not restart");
    let faster = adjust(before.job_id, &[("max_bytes_per_second", "0")]).await.unwrap();
    assert_eq!((faster.max_pause_ms, faster.max_bytes_per_second), (4_000, 0), "a rate of 0 means unlimited");
}

#[tokio::test]
async fn a_finished_move_cannot_be_changed() {
    let mut this = Fixture::new().await;
    this.fill().await;
    let good = this.good().await;
    let job = this.start(good).await.unwrap().job_id;
    this.wait_done(job).await;
    let get = v1::GetSplitJobRequest { job_id: job, timeout_ms: 20_000 };
    let before = (
        this.distribution.get_split_job(get).await.unwrap().into_inner(),
        this.client.routes().await.unwrap(),
        this.client.audit_events(100).await.unwrap(),
    );
    let change = this.change(job);
    let responses = [
        this.distribution.abandon_split_job(change.clone()).await,
        this.distribution.retry_split_job(change.clone()).await,
        this.distribution.pause_split_job(change.clone()).await,
        this.distribution.resume_split_job(change).await,
    ];
    for response in responses {
        let error = status_to_error(&response.unwrap_err());
        assert_eq!((error.reason, error.certainty), (Reason::FailedPrecondition, Certainty::Definite), "{error}");
        assert!(error.message.contains("nothing was changed"), "{error}");
    }
    let after = (
        this.distribution.get_split_job(get).await.unwrap().into_inner(),
        this.client.routes().await.unwrap(),
        this.client.audit_events(100).await.unwrap(),
    );
    assert_eq!(after, before);
}

#[tokio::test]
async fn a_move_cannot_be_abandoned_after_the_cutover() {
    /// The target serves the range, but the catalog has not yet recorded that.
    const SERVES: CrashPoint = CrashPoint::Job(JobMark::Activated, Moment::Unsent);
    let mut this = Fixture::new().await;
    this.client.put("c", "value").await.unwrap();
    this.cluster.node(NodeId(1)).arm(None, Some(SERVES)).unwrap();
    let good = this.good().await;
    let job = this.start(good).await.unwrap().job_id;
    this.cluster.node(NodeId(1)).wait_held(SERVES, 1, TIMEOUT).await.unwrap();
    let get = v1::GetSplitJobRequest { job_id: job, timeout_ms: 20_000 };
    let before = this.distribution.get_split_job(get).await.unwrap().into_inner().job.unwrap();
    assert_eq!(before.phase(), Phase::Cutover);
    assert_ne!(before.handed_over_version, 0, "the catalog names the target");

    let abandon = this.change(job);
    let retry = this.change(job);
    let responses = [
        (this.distribution.abandon_split_job(abandon).await, "the range was handed over, so the job cannot roll back"),
        (this.distribution.retry_split_job(retry).await, "only a failed job can be retried"),
    ];
    for (response, why) in responses {
        let error = status_to_error(&response.unwrap_err());
        assert_eq!((error.reason, error.certainty), (Reason::FailedPrecondition, Certainty::Definite), "{error}");
        assert!(error.message.contains("nothing was changed") && error.message.contains(why), "{error}");
    }
    let after = this.distribution.get_split_job(get).await.unwrap().into_inner().job.unwrap();
    assert_eq!(after, before);

    this.cluster.node(NodeId(1)).arm(None, None).unwrap();
    this.wait_done(job).await;
    assert_eq!(this.client.get("c").await.unwrap().unwrap().value, "value");
}

#[tokio::test]
async fn jobs_are_filtered_and_paginated() {
    let mut this = Fixture::new().await;
    this.fill().await;
    let ranges = [("a", "b"), ("b", "c"), ("c", "d"), ("d", "e"), ("e", "f")];
    let mut ids = Vec::new();
    for (start, end) in ranges {
        let target_group = if start < "c" { RIGHT } else { 1 };
        let request = this.slow().await;
        let what = key_range(start, Some(end));
        ids.push(this.start_paused(v1::StartSplitMigrationRequest { what, target_group, ..request }).await.job_id);
    }
    ids.reverse();
    assert_eq!(this.ids().await, ids);

    let mut list = v1::ListSplitJobsRequest { limit: 2, timeout_ms: 20_000, ..v1::ListSplitJobsRequest::default() };
    let mut pages = Vec::new();
    loop {
        let page = this.distribution.list_split_jobs(list.clone()).await.unwrap().into_inner();
        pages.push(page.jobs.iter().map(|status| status.job.as_ref().unwrap().job_id).collect::<Vec<_>>());
        if page.next_page_token.is_empty() {
            break;
        }
        list.page_token = page.next_page_token;
        let other = v1::ListSplitJobsRequest { target_group: RIGHT, ..list.clone() };
        let error = status_to_error(&this.distribution.list_split_jobs(other).await.unwrap_err());
        assert_eq!(error.reason, Reason::CursorInvalid, "the token belongs to another filter: {error}");
    }
    assert_eq!(pages, ids.chunks(2).map(<[u64]>::to_vec).collect::<Vec<_>>());

    let count = async |this: &mut Fixture, request: v1::ListSplitJobsRequest| {
        let request = v1::ListSplitJobsRequest { timeout_ms: 20_000, ..request };
        this.distribution.list_split_jobs(request).await.unwrap().into_inner().jobs.len()
    };
    let all = v1::ListSplitJobsRequest::default;
    assert_eq!(count(&mut this, v1::ListSplitJobsRequest { target_group: RIGHT, ..all() }).await, 2);
    assert_eq!(count(&mut this, v1::ListSplitJobsRequest { source_group: RIGHT, ..all() }).await, 0);
    assert_eq!(count(&mut this, v1::ListSplitJobsRequest { source_group: LEFT, ..all() }).await, 5);
    let bad = [
        (v1::ListSplitJobsRequest { page_token: "nonsense".into(), ..all() }, Reason::CursorInvalid),
        (v1::ListSplitJobsRequest { which: 7, ..all() }, Reason::InvalidArgument),
        (v1::ListSplitJobsRequest { phases: vec![0], ..all() }, Reason::InvalidArgument),
    ];
    for (request, reason) in bad {
        let error = status_to_error(&this.distribution.list_split_jobs(request).await.unwrap_err());
        assert_eq!((error.reason, error.is_unknown()), (reason, false), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_shows_and_watches_a_job() {
    let mut this = Fixture::over(Cluster::builder().data_groups(2).start().await.unwrap()).await;
    this.fill().await;
    let slow = this.slow().await;
    let job = this.start_paused(slow).await;
    for endpoint in this.cluster.endpoints() {
        let mut node = DistributionClient::connect(format!("http://{endpoint}")).await.unwrap();
        let get = v1::GetSplitJobRequest { job_id: job.job_id, timeout_ms: 20_000 };
        let shown = node.get_split_job(get).await.unwrap().into_inner();
        assert_eq!(shown.job.map(|shown| (shown.job_id, shown.start)), Some((job.job_id, job.start.clone())));
        let watch = v1::WatchSplitJobRequest { job_id: job.job_id };
        let mut events = node.watch_split_job(watch).await.unwrap().into_inner();
        let first = events.message().await.unwrap().unwrap().job.unwrap();
        assert_eq!(first.job_id, job.job_id);
        assert!(first.paused);
        // The stream reports changes made through another node.
        let resume = this.change(job.job_id);
        let pause = this.change(job.job_id);
        this.distribution.resume_split_job(resume).await.unwrap();
        while events.message().await.unwrap().unwrap().job.unwrap().paused {}
        this.distribution.pause_split_job(pause).await.unwrap();
        while !events.message().await.unwrap().unwrap().job.unwrap().paused {}
    }
}
