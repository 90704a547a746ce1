//! Reads the keys and leases of one etcd member. Every read is linearizable.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use drover_client::{Error, Reason};
use drover_etcdtypes::{Client, Method, pb};
use futures::{StreamExt, stream};
use tonic::{Code, Status, Streaming};

use super::args::SourceArgs;
use super::{dial, refusal, retry};
use crate::cli::importing::read_password;

/// As a key, the lowest one. As the end of a range, no bound.
pub const NUL: Bytes = Bytes::from_static(b"\0");
/// The size that a page aims at. etcd limits only the number of its keys.
pub const PAGE_BYTES: usize = 4 << 20;
const MAX_PAGE_KEYS: usize = 2_000;
/// A larger page is dropped unread, and requested again with fewer keys.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

pub struct Source {
    url: String,
    timeout: Duration,
    anonymous: Client,
    login: Option<pb::AuthenticateRequest>,
    /// The client with the current token.
    authenticated: RefCell<Option<Client>>,
    cluster_id: u64,
    newest: Cell<i64>,
    page_keys: Cell<usize>,
}

impl Source {
    /// Checks that all keys can be read. This does not retry, so a wrong argument fails at once.
    pub async fn connect(args: &SourceArgs, timeout: Duration) -> Result<Self> {
        let password = args.etcd_password_file.as_deref().map(read_password).transpose()?;
        let mut source = Self {
            url: args.url.clone(),
            timeout,
            anonymous: Client::new(dial::channel(args)?).with_max_response_bytes(MAX_RESPONSE_BYTES),
            login: args
                .etcd_user
                .clone()
                .zip(password)
                .map(|(name, password)| pb::AuthenticateRequest { name, password }),
            authenticated: RefCell::default(),
            cluster_id: 0,
            newest: Cell::new(0),
            page_keys: Cell::new(16),
        };
        let response = source.send(count_all()).await.map_err(|status| source.error(status));
        let advice = "nothing was changed; check the URL, and that the --etcd-* options give access to all keys";
        let response = response.map_err(|error| Error { message: format!("{}; {advice}", error.message), ..error })?;
        source.cluster_id = response.header.unwrap_or_default().cluster_id;
        Ok(source)
    }

    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    pub async fn revision(&self) -> Result<i64> {
        self.revision_of(self.call(pb::RangeRequest { range_end: Bytes::new(), ..count_all() }).await?.header)
    }

    /// The number of keys, and the revision at which they were counted.
    pub async fn count(&self) -> Result<(u64, i64)> {
        let response = self.call(count_all()).await?;
        Ok((response.count.unsigned_abs(), self.revision_of(response.header)?))
    }

    /// Some keys from `key` on, and their revision. That is the current one, so no compaction can fail the read.
    pub async fn page(&self, key: &Bytes) -> Result<(pb::RangeResponse, i64)> {
        loop {
            let keys = self.page_keys.get();
            let request = pb::RangeRequest { key: key.clone(), limit: keys as i64, count_only: false, ..count_all() };
            match retry(is_temporary, async || self.send(request.clone()).await).await {
                Ok(page) => {
                    let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
                    self.page_keys.set((keys * PAGE_BYTES / bytes.max(1)).clamp(1, MAX_PAGE_KEYS.min(2 * keys)));
                    return self.revision_of(page.header).map(|revision| (page, revision));
                }
                Err(status) if matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted) && keys > 1 => {
                    self.page_keys.set(keys.div_ceil(4));
                }
                Err(status) => return Err(self.error(status).into()),
            }
        }
    }

    pub async fn lease_ids(&self) -> Result<Vec<i64>> {
        Ok(self.call(pb::LeaseLeasesRequest {}).await?.leases.iter().map(|lease| lease.id).collect())
    }

    /// The granted TTL of a lease in seconds, unless the lease has ended.
    pub async fn granted_ttl(&self, id: i64) -> Result<Option<i64>> {
        let granted = self.call(pb::LeaseTimeToLiveRequest { id, keys: false }).await?.granted_ttl;
        Ok((granted > 0).then_some(granted))
    }

    /// Watches all keys. Fragments keep the responses small however far the reader lags.
    pub async fn watch(&self, start_revision: i64) -> Result<Streaming<pb::WatchResponse>, Status> {
        let create =
            pb::WatchCreateRequest { key: NUL, range_end: NUL, start_revision, fragment: true, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
        // A watch does not report an expired token with a status.
        self.authenticated.take();
        self.timed(self.client().await?.stream(stream::iter([request]).chain(stream::pending()))).await
    }

    pub async fn timed<T>(&self, response: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let response = tokio::time::timeout(self.timeout, response).await;
        response.map_err(|_| Status::deadline_exceeded("no response within --timeout"))?
    }

    pub fn error(&self, status: Status) -> Error {
        let causes = std::iter::successors(std::error::Error::source(&status), |cause| cause.source());
        let why = causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string);
        let reason = if is_temporary(&status) { Reason::Unavailable } else { Reason::FailedPrecondition };
        Error::definite(reason, format!("cannot read etcd at {}: {why}", self.url))
    }

    fn revision_of(&self, header: Option<pb::ResponseHeader>) -> Result<i64> {
        let pb::ResponseHeader { cluster_id, revision, .. } = header.unwrap_or_default();
        if cluster_id != self.cluster_id || revision < self.newest.replace(revision) {
            return Err(refusal(format!("etcd at {} was replaced or restored during the import", self.url)));
        }
        Ok(revision)
    }

    async fn call<M: Method + Clone>(&self, request: M) -> Result<M::Response, Error> {
        retry(is_temporary, async || self.send(request.clone()).await).await.map_err(|status| self.error(status))
    }

    async fn send<M: Method>(&self, request: M) -> Result<M::Response, Status> {
        // Tokens expire, and a restart of etcd forgets them.
        self.timed(self.client().await?.call(request)).await.inspect_err(|_| drop(self.authenticated.take()))
    }

    async fn client(&self) -> Result<Client, Status> {
        let Some(login) = &self.login else { return Ok(self.anonymous.clone()) };
        if let Some(client) = self.authenticated.borrow().clone() {
            return Ok(client);
        }
        let token = self.timed(self.anonymous.call(login.clone())).await?.token;
        let token = token.parse().map_err(|_| Status::invalid_argument("its token is not ASCII"))?;
        Ok(self.authenticated.borrow_mut().insert(self.anonymous.clone().with_metadata("token", token)).clone())
    }
}

/// A broken connection can have any of the first five codes.
pub fn is_temporary(status: &Status) -> bool {
    use Code::{Cancelled, DeadlineExceeded, Internal, Unauthenticated, Unavailable, Unknown};
    matches!(status.code(), Unavailable | Unknown | Internal | Cancelled | DeadlineExceeded | Unauthenticated)
}

fn count_all() -> pb::RangeRequest {
    pb::RangeRequest { key: NUL, range_end: NUL, count_only: true, ..Default::default() }
}
