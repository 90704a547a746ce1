//! Translates between etcd's dense revisions and Drover's sparse ones.

use std::collections::BTreeMap;

use drover_etcdtypes::pb::compare::TargetUnion;
use drover_etcdtypes::pb::{self, request_op, response_op};

use super::message::{Request, Response};

/// A revision that Drover does not reach during a run.
const FUTURE: i64 = 1 << 45;

/// Drover's revisions while etcd was at one revision.
#[derive(Clone, Copy)]
struct Span {
    /// The revision of the write.
    commit: i64,
    /// The highest header before the next write.
    last: i64,
}

/// Drover's revisions by etcd's.
pub struct Revisions(BTreeMap<i64, Span>);

impl Revisions {
    pub fn new() -> Self {
        Self([(1, Span { commit: 1, last: 1 })].into())
    }

    /// etcd's current revision.
    pub fn newest(&self) -> i64 {
        *self.0.last_key_value().unwrap().0
    }

    /// Records the headers of one request. Returns whether Drover's is in order: a write's is above every earlier one,
    /// and no other is below.
    pub fn record(&mut self, etcd: i64, drover: i64) -> bool {
        let least = self.span(self.newest()).last + i64::from(etcd > self.newest());
        self.0.entry(etcd).or_insert(Span { commit: drover, last: drover }).last = drover;
        drover >= least
    }

    fn span(&self, revision: i64) -> Span {
        let only = |commit| Span { commit, last: commit };
        match self.0.range(..=revision).next_back() {
            _ if revision > self.newest() => only(revision.max(FUTURE)),
            Some((_, span)) => *span,
            None => only(revision),
        }
    }

    /// Translates the start of a watch.
    pub fn start(&self, revision: i64) -> i64 {
        if revision - 1 == self.newest() { self.span(revision - 1).last + 1 } else { self.span(revision).commit }
    }

    /// Translates a request for Drover.
    pub fn request(&self, mut request: Request) -> Request {
        match &mut request {
            Request::Range(range) => self.range(range),
            Request::Txn(txn) => self.txn(txn),
            Request::Compact(compact) => compact.revision = self.span(compact.revision).commit,
            _ => {}
        }
        request
    }

    fn range(&self, range: &mut pb::RangeRequest) {
        // A read must be the same anywhere between two writes.
        let Span { commit, last } = self.span(range.revision);
        range.revision = if range.revision % 2 == 0 { commit } else { last };
        let pb::RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } =
            range;
        for bound in [min_mod_revision, min_create_revision] {
            // The next revision selects the earlier writes of the same Txn.
            *bound = self.start(*bound);
        }
        for bound in [max_mod_revision, max_create_revision] {
            *bound = self.span(*bound).commit;
        }
    }

    fn txn(&self, txn: &mut pb::TxnRequest) {
        for operand in txn.compare.iter_mut().flat_map(|compare| &mut compare.target_union) {
            if let TargetUnion::CreateRevision(revision) | TargetUnion::ModRevision(revision) = operand {
                *revision = self.span(*revision).commit;
            }
        }
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut operation.request {
                Some(request_op::Request::RequestRange(range)) => self.range(range),
                Some(request_op::Request::RequestTxn(txn)) => self.txn(txn),
                _ => {}
            }
        }
    }

    /// Translates Drover's response.
    pub fn response(&self, response: &mut Response) {
        self.header(response.header());
        match response {
            Response::Range(range) => self.rows(&mut range.kvs),
            Response::Put(put) => self.rows(&mut put.prev_kv),
            Response::Delete(delete) => self.rows(&mut delete.prev_kvs),
            Response::Txn(txn) => self.operations(txn),
            _ => {}
        }
    }

    fn operations(&self, txn: &mut pb::TxnResponse) {
        for response in txn.responses.iter_mut().flat_map(|operation| &mut operation.response) {
            let (header, rows) = match response {
                response_op::Response::ResponseRange(range) => (&mut range.header, &mut range.kvs[..]),
                response_op::Response::ResponsePut(put) => (&mut put.header, put.prev_kv.as_mut_slice()),
                response_op::Response::ResponseDeleteRange(delete) => (&mut delete.header, &mut delete.prev_kvs[..]),
                response_op::Response::ResponseTxn(txn) => {
                    self.operations(txn);
                    (&mut txn.header, Default::default())
                }
            };
            self.header(header);
            self.rows(rows);
        }
    }

    /// A header stands for the last write at or below it.
    pub fn header(&self, header: &mut Option<pb::ResponseHeader>) {
        if let Some(pb::ResponseHeader { revision, .. }) = header {
            *revision = self.0.iter().rfind(|(_, span)| span.commit <= *revision).map_or(*revision, |(etcd, _)| *etcd);
        }
    }

    pub fn rows<'a>(&self, rows: impl IntoIterator<Item = &'a mut pb::KeyValue>) {
        for row in rows {
            row.create_revision = self.commit(row.create_revision);
            row.mod_revision = self.commit(row.mod_revision);
        }
    }

    /// Translates the revision of a write. Any other revision becomes negative, so that it matches nothing.
    pub fn commit(&self, revision: i64) -> i64 {
        self.0.iter().rfind(|(_, span)| span.commit == revision).map_or(-revision, |(etcd, _)| *etcd)
    }
}

#[test]
fn only_revisions_in_the_same_order_translate() {
    let mut revisions = Revisions::new();
    assert!(
        [(1, 40), (2, 50), (2, 50), (2, 60), (3, 70)].iter().all(|(etcd, drover)| revisions.record(*etcd, *drover))
    );
    assert_eq!([0, 50, 60, 70].map(|revision| revisions.commit(revision)), [0, 2, -60, 3]);
    assert_eq!([0, 2, 4, 5].map(|revision| revisions.start(revision)), [0, 50, 71, FUTURE]);
    assert!(!revisions.record(4, 70), "two writes share a revision");
    assert!(!revisions.record(4, 69), "a header falls");
}
