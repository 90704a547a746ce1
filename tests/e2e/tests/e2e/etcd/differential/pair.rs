//! Keeps etcd and Drover in the same state, and compares what they return.

use std::ops::RangeInclusive;
use std::time::Duration;

use drover_etcdtypes::{Client, pb};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::etcd::ReferenceEtcd;
use drover_tls::Dialer;
use tonic::Status;

use super::generate::LEASES;
use super::message::{Outcome, Request, failure};
use super::report::Report;
use super::revisions::Revisions;
use super::tolerated;
use super::watch::Watch;
use crate::etcd::{dial, put, range_all};

/// Watches stay open until there are this many, so that they get both past and new events.
const MAX_WATCHES: usize = 8;
const PROGRESS_RETRY: Duration = Duration::from_millis(10);

/// Arrays of two have etcd's item first.
pub struct Pair {
    _process: ReferenceEtcd,
    etcd: Client,
    /// Drover's nodes, which take turns.
    nodes: Vec<Client>,
    revisions: Revisions,
    /// etcd's compaction revision.
    mark: i64,
    watches: Vec<(String, [Result<Watch, Status>; 2])>,
    report: Report,
}

impl Pair {
    pub async fn start(nodes: Vec<Client>) -> Self {
        let _process = ReferenceEtcd::start(&["--unsafe-no-fsync"]).await.unwrap();
        let etcd = dial(&Dialer::default(), &_process.address());
        let revisions = Revisions::new();
        Self { _process, etcd, nodes, revisions, mark: 1, watches: Vec::new(), report: Report::default() }
    }

    /// The revisions that etcd can read.
    pub fn retained(&self) -> RangeInclusive<i64> {
        self.mark..=self.revisions.newest()
    }

    /// Compares the outcomes of a request.
    pub async fn call(&mut self, request: Request) {
        if matches!(request, Request::Compact(_)) {
            // Whether a compaction cancels a watch depends on how far the watch has got.
            self.finish_watches().await;
        }
        let is_equal = self.compare(&request).await;
        if !is_equal && (request.may_write() || !self.compare(&Request::Range(range_all())).await) {
            self.reset().await;
        }
    }

    async fn compare(&mut self, request: &Request) -> bool {
        let description = format!("at revisions {:?}: {request:?}", self.retained());
        let outcomes = self.send(request.clone()).await;
        self.report.compare(request.method(), &description, outcomes)
    }

    /// Returns both outcomes, with etcd's revisions.
    pub async fn send(&mut self, request: Request) -> [Outcome; 2] {
        self.nodes.rotate_left(1);
        let translated = self.revisions.request(request.clone());
        let (mut etcd, mut drover) = tokio::join!(request.clone().send(&self.etcd), translated.send(&self.nodes[0]));
        if let (Ok(etcd), Ok(drover)) = (&mut etcd, &mut drover) {
            if let (Some(dense), Some(sparse)) = (*etcd.header(), *drover.header())
                && !self.revisions.record(dense.revision, sparse.revision)
            {
                self.report.add(format!("{}: a header is out of order", request.method()), format!("{request:?}"));
            }
            if let Request::Compact(compact) = request {
                self.mark = compact.revision.max(1);
            }
            self.revisions.response(drover);
        }
        [etcd, drover].map(|outcome| outcome.map(tolerated::response))
    }

    /// Makes the states equal again, so that one difference does not cause others.
    async fn reset(&mut self) {
        self.watches.clear();
        let all = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
        let revocations = LEASES.map(|id| Request::Revoke(pb::LeaseRevokeRequest { id }));
        // These outcomes may still differ.
        for request in revocations.into_iter().chain([Request::Delete(all), Request::Put(put("a", ""))]) {
            let _ = self.send(request).await;
        }
        let revision = self.revisions.newest();
        self.compare(&Request::Compact(pb::CompactionRequest { revision, physical: false })).await;
    }

    /// Opens a watch, whose events are compared later.
    pub async fn watch(&mut self, request: pb::WatchCreateRequest) {
        if self.watches.len() == MAX_WATCHES {
            self.finish_watches().await;
        }
        let description = format!("at revisions {:?}: {request:?}", self.retained());
        let watches = self.open(request).await;
        self.watches.push((description, watches));
    }

    async fn open(&self, request: pb::WatchCreateRequest) -> [Result<Watch, Status>; 2] {
        let start_revision = self.revisions.start(request.start_revision);
        let translated = pb::WatchCreateRequest { start_revision, ..request.clone() };
        [Watch::open(&self.etcd, request).await, Watch::open(&self.nodes[0], translated).await]
    }

    async fn finish_watches(&mut self) {
        for (description, [etcd, drover]) in std::mem::take(&mut self.watches) {
            let mut drover = async { drover?.finish(TIMEOUT).await }.await;
            let mut etcd = async { etcd?.finish(PROGRESS_RETRY).await }.await;
            if let (Ok(etcd), Ok(drover)) = (&mut etcd, &mut drover) {
                for response in [&mut drover.created, &mut drover.last] {
                    self.revisions.header(&mut response.header);
                    response.compact_revision = self.revisions.commit(response.compact_revision);
                }
                self.revisions
                    .rows(drover.events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv)));
                tolerated::watched(etcd, drover, self.mark);
            }
            self.report.compare("Watch", &description, [etcd, drover].map(|watched| watched.map_err(failure)));
        }
    }

    /// Panics if anything differed.
    pub async fn finish(mut self) {
        self.finish_watches().await;
        self.compare(&Request::Range(range_all())).await;
        self.report.assert_equal(&[Request::METHODS, &["Watch"]].concat());
    }
}
