//! An application that names no keyspace. It is the only writer, so it knows every answer in advance.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_client::{Reason, Timestamp};
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::proto::v1::txn_client::TxnClient;
use drover_wire::proto::v1::*;
use drover_wire::status_to_error;
use tonic::transport::Channel;

const TIMEOUT_MS: u32 = 60_000;
const PAGE_ROWS: u64 = 15;

/// Sends a request to the next node, once. The node retries through elections until the timeout.
macro_rules! call {
    ($application:expr, $service:ident.$method:ident($request:expr)) => {{
        let response = $service::new($application.next_node()).$method($request.to_owned()).await;
        response.map(tonic::Response::into_inner).map_err(|status| status_to_error(&status))
    }};
}

pub struct Application {
    nodes: Vec<Channel>,
    calls: usize,
    not_after: u64,
    /// What `default` must hold.
    pub rows: BTreeMap<Bytes, Version>,
}

/// The requests of one round, and their results.
#[derive(Clone)]
pub struct Round {
    compare: (CompareAndSetRequest, CompareAndSetResponse),
    range_delete: Vec<(DeleteRangeRequest, DeleteRangeResponse)>,
    commit: (TxnCommitRequest, u64),
    /// Scans that stopped after one page, and the rest of their rows.
    scans: Vec<(ScanRequest, Vec<KeyValue>)>,
}

fn read_options() -> Option<Options> {
    Some(Options { timeout_ms: TIMEOUT_MS, ..Options::default() })
}

impl Application {
    /// Writes keys for each stage, which nothing changes before it. During the copy, only the fallback has them.
    pub async fn new(endpoints: &[String], last_stage: usize) -> Self {
        let connect = |endpoint| Channel::from_shared(format!("http://{endpoint}")).unwrap().connect_lazy();
        let mut this =
            Self { nodes: endpoints.iter().map(connect).collect(), calls: 0, not_after: 0, rows: BTreeMap::new() };
        let names = ["compare", "delete", "range/1", "range/2", "txn"];
        let keys = (0..=last_stage).flat_map(|stage| names.map(|name| format!("app/{stage}/{name}").into()));
        let (_, now) = this.commit(keys.chain(["a", "app/", "app0"].map(Bytes::from)).collect()).await;
        this.not_after = Timestamp::new(Timestamp::from_raw(now).physical().saturating_add_ms(3_600_000), 0).raw();
        this
    }

    /// Makes every kind of read and write on the keys of `stage`.
    pub async fn round(&mut self, stage: usize) -> Round {
        let key = |name: &str| Bytes::from(format!("app/{stage}/{name}"));
        self.check(["compare", "delete", "txn"].map(key).to_vec()).await;
        let compare = self.compare(key("compare")).await;
        let delete = DeleteRequest { key: key("delete"), options: self.write_options() };
        call!(self, KvClient.delete(delete)).unwrap();
        self.rows.remove(&delete.key);
        let range_delete = self.delete_range(key("range/"), key("range0")).await;
        // A range delete that ran again would remove this key.
        let put = PutRequest { key: key("range/1"), value: self.value(), ttl_ms: 0, options: self.write_options() };
        let commit_ts = call!(self, KvClient.put(put)).unwrap().commit_ts;
        self.wrote(put.key, put.value, commit_ts);
        // The primary is adopted, and the last key is not.
        let commit = self.commit(vec![key("txn"), "app/hot".into(), "z".into()]).await;
        self.check(vec![key("delete"), "app/".into()]).await;
        let scans = vec![self.start_scan(false).await, self.start_scan(true).await];
        Round { compare, range_delete, commit, scans }
    }

    /// Resends the writes of an earlier round, as if their responses were lost, and finishes its scans.
    pub async fn repeat(&mut self, round: &Round) {
        let (compare, response) = &round.compare;
        assert_eq!(call!(self, KvClient.compare_and_set(compare)).unwrap(), *response);
        let settle = SettleRequest { key: compare.key.clone(), options: compare.options.clone(), ..Default::default() };
        assert_eq!(call!(self, KvClient.settle(settle)).unwrap().commit_ts, response.commit_ts);
        for (batch, response) in &round.range_delete {
            assert_eq!(call!(self, KvClient.delete_range(batch)).unwrap(), *response);
        }
        let commit = TxnCommitRequest { attempt: 2, ..round.commit.0.clone() };
        let commit_ts = round.commit.1;
        assert_eq!(call!(self, TxnClient.commit(commit)).unwrap().commit_ts, commit_ts);
        let TxnCommitRequest { txn_id, start_ts, mutations, timeout_ms, .. } = commit;
        let abort = TxnAbortRequest { txn_id, primary: mutations[0].key.clone(), start_ts, timeout_ms, keyspace_id: 0 };
        assert_eq!(call!(self, TxnClient.abort(abort)).unwrap().commit_ts, commit_ts);
        for (mut scan, rest) in round.scans.clone() {
            let mut rows = Vec::new();
            while !scan.cursor.is_empty() {
                let page = call!(self, KvClient.scan(scan)).unwrap();
                rows.extend(page.entries);
                scan.cursor = page.cursor;
            }
            assert_eq!(rows, rest);
        }
    }

    async fn check(&mut self, keys: Vec<Bytes>) {
        let batch = BatchGetRequest { keys: keys.clone(), options: read_options() };
        let expect: Vec<_> = keys.iter().map(|key| MaybeVersion { version: self.rows.get(key).cloned() }).collect();
        assert_eq!(call!(self, KvClient.batch_get(batch)).unwrap().versions, expect);
        let get = GetRequest { key: keys[0].clone(), options: read_options() };
        assert_eq!(call!(self, KvClient.get(get)).unwrap().version, expect[0].version);
        let range = Some(KeyRange::default());
        let mut scan = ScanRequest { range, count_only: true, options: read_options(), ..ScanRequest::default() };
        let mut count = 0;
        loop {
            let page = call!(self, KvClient.scan(scan)).unwrap();
            count += page.count;
            scan.cursor = page.cursor;
            if scan.cursor.is_empty() {
                break;
            }
        }
        assert_eq!(count, self.rows.len() as u64);
    }

    async fn compare(&mut self, key: Bytes) -> (CompareAndSetRequest, CompareAndSetResponse) {
        let value = self.value();
        let request = CompareAndSetRequest {
            key: key.clone(),
            expect: Some(Expectation { expect: Some(expectation::Expect::CommitTs(self.rows[&key].commit_ts)) }),
            update: Some(compare_and_set_request::Update::Put(PutUpdate { value: value.clone(), ttl_ms: 0 })),
            options: self.write_options(),
        };
        let response = call!(self, KvClient.compare_and_set(request)).unwrap();
        assert!(response.succeeded, "{request:?} got {response:?}");
        self.wrote(key, value, response.commit_ts);
        (request, response)
    }

    async fn delete_range(&mut self, start: Bytes, end: Bytes) -> Vec<(DeleteRangeRequest, DeleteRangeResponse)> {
        let before = self.rows.len();
        self.rows.retain(|key, _| !(&start..&end).contains(&key));
        let range = Some(KeyRange { start, end: Some(end) });
        let mut cursor = Bytes::new();
        let mut batches = Vec::new();
        while batches.is_empty() || !cursor.is_empty() {
            let request = DeleteRangeRequest { range: range.clone(), cursor, options: self.write_options() };
            let response = call!(self, KvClient.delete_range(request)).unwrap();
            cursor = response.cursor.clone();
            batches.push((request, response));
        }
        assert_eq!(batches.iter().map(|(_, done)| done.deleted).sum::<u64>(), (before - self.rows.len()) as u64);
        batches
    }

    /// Writes `keys` in a transaction, and runs it again after a conflict.
    async fn commit(&mut self, keys: Vec<Bytes>) -> (TxnCommitRequest, u64) {
        let value = self.value();
        let until = std::time::Instant::now() + super::TIMEOUT;
        let update = Some(mutation::Update::Put(PutUpdate { value: value.clone(), ttl_ms: 0 }));
        loop {
            let begun = call!(self, TxnClient.begin(TxnBeginRequest { timeout_ms: TIMEOUT_MS })).unwrap();
            let request = TxnCommitRequest {
                txn_id: begun.txn_id,
                attempt: 1,
                start_ts: begun.start_ts,
                mutations: keys.iter().map(|key| Mutation { key: key.clone(), update: update.clone() }).collect(),
                read_keys: keys.clone(),
                read_ranges: vec![KeyRange::default()],
                timeout_ms: TIMEOUT_MS,
                ..Default::default()
            };
            match call!(self, TxnClient.commit(request)) {
                Ok(TxnCommitResponse { commit_ts }) => {
                    keys.into_iter().for_each(|key| self.wrote(key, value.clone(), commit_ts));
                    return (request, commit_ts);
                }
                Err(error) => {
                    let is_conflict = matches!(error.reason, Reason::TxnConflict | Reason::TxnAborted);
                    assert!(is_conflict && std::time::Instant::now() < until, "{error}");
                }
            }
        }
    }

    /// Reads the first page of all keys.
    async fn start_scan(&mut self, reverse: bool) -> (ScanRequest, Vec<KeyValue>) {
        let row = |(key, version)| KeyValue { key, version: Some(version) };
        let mut rows: Vec<_> = self.rows.clone().into_iter().map(row).collect();
        if reverse {
            rows.reverse();
        }
        let range = Some(KeyRange::default());
        let scan =
            ScanRequest { range, reverse, limit_rows: PAGE_ROWS, options: read_options(), ..ScanRequest::default() };
        let page = call!(self, KvClient.scan(scan)).unwrap();
        let rest = rows.split_off(page.entries.len());
        assert_eq!(page.entries, rows);
        (ScanRequest { cursor: page.cursor, ..scan }, rest)
    }

    fn wrote(&mut self, key: Bytes, value: Bytes, commit_ts: u64) {
        self.rows.insert(key, Version { value, commit_ts, expire_at: 0 });
    }

    /// A value that differs for each call.
    fn value(&self) -> Bytes {
        self.calls.to_string().into()
    }

    fn write_options(&self) -> Option<Options> {
        Some(Options { idempotency_key: self.value(), not_after: self.not_after, ..read_options()? })
    }

    fn next_node(&mut self) -> Channel {
        self.calls += 1;
        self.nodes[self.calls % self.nodes.len()].clone()
    }
}
