//! A connection to one etcd member, or to the etcd port of a Drover node. Every read is linearizable.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{ClusterId, Error, Reason};
use drover_etcdtypes::{Client, Method, pb};
use futures::{StreamExt, TryStreamExt, stream};
use tonic::transport::Endpoint;
use tonic::{Code, Status, Streaming};

use super::dial;
use super::target::PARALLEL;
use crate::connect::{NodePort, read_password};
use crate::error::{Result, local, refusal};
use crate::retry::retry;
use crate::{Monitor, Phase};

/// As a key, the lowest one. As the end of a range, no bound.
pub const NUL: Bytes = Bytes::from_static(b"\0");
/// The size that a page aims at. etcd limits only the number of its keys.
pub const PAGE_BYTES: usize = 4 << 20;
const MAX_PAGE_KEYS: usize = 2_000;
/// A larger page is dropped unread, and requested again with fewer keys.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// How to reach one etcd member.
pub struct MemberOptions {
    /// The member's client URL.
    pub url: String,
    /// The CAs that verify the member. Without them, the connection does not use TLS.
    pub ca_file: Option<PathBuf>,
    /// A client certificate.
    pub cert_file: Option<PathBuf>,
    /// The key of that certificate.
    pub key_file: Option<PathBuf>,
    /// A user with access to all keys.
    pub user: Option<String>,
    /// A file whose first line is that user's password.
    pub password_file: Option<PathBuf>,
}

/// One side of a transfer.
pub struct Member {
    /// Its name in messages.
    name: String,
    timeout: Duration,
    anonymous: Client,
    login: Option<pb::AuthenticateRequest>,
    /// The client with the current token.
    authenticated: RefCell<Option<Client>>,
    pub(super) cluster_id: u64,
    newest: Cell<i64>,
    page_keys: Cell<usize>,
}

impl Member {
    /// Connects to etcd, and checks that all keys can be read. `timeout` limits each request.
    pub async fn connect(options: &MemberOptions, timeout: Duration) -> Result<Self> {
        let password = options.password_file.as_deref().map(read_password).transpose()?;
        let login =
            options.user.clone().zip(password).map(|(name, password)| pb::AuthenticateRequest { name, password });
        let advice = "check the URL, and that the --etcd-* options give access to all keys";
        Self::open(format!("etcd at {}", options.url), Client::new(dial::channel(options)?), login, timeout, advice)
            .await
    }

    /// Like [`Member::connect`], for the etcd port of a node.
    pub async fn connect_drover(port: NodePort, timeout: Duration) -> Result<Self> {
        let NodePort { address, dialer, token } = port;
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(local)?;
        let mut client = Client::new(dialer.connect_lazy(endpoint));
        if let Some(token) = token {
            client = client.with_metadata("token", token.parse().map_err(local)?);
        }
        let advice = "check that --from is a node's --etcd-listen address, and that the user may read all keys";
        Self::open(format!("Drover at {address}"), client, None, timeout, advice).await
    }

    /// Checks that all keys can be read. This does not retry, so a wrong argument fails at once.
    async fn open(
        name: String,
        client: Client,
        login: Option<pb::AuthenticateRequest>,
        timeout: Duration,
        advice: &str,
    ) -> Result<Self> {
        let anonymous = client.with_max_response_bytes(MAX_RESPONSE_BYTES);
        let authenticated = RefCell::default();
        let newest = Cell::new(0);
        let page_keys = Cell::new(16);
        let member = Self { name, timeout, anonymous, login, authenticated, cluster_id: 0, newest, page_keys };
        let advise = |error: Error| error.reworded(|message| format!("{message}; nothing was changed; {advice}"));
        let response = member.send(count_all()).await.map_err(|status| advise(member.error(status)))?;
        Ok(Self { cluster_id: response.header.unwrap_or_default().cluster_id, ..member })
    }

    /// Whether this is a port of that Drover cluster.
    pub(super) fn is_in(&self, cluster: ClusterId) -> bool {
        cluster.0.starts_with(&self.cluster_id.to_be_bytes())
    }

    pub(super) async fn revision(&self) -> Result<i64> {
        self.revision_of(self.call(pb::RangeRequest { range_end: Bytes::new(), ..count_all() }).await?.header)
    }

    /// The number of keys, and the revision at which they were counted.
    pub(super) async fn count(&self) -> Result<(u64, i64)> {
        let response = self.call(count_all()).await?;
        Ok((response.count.unsigned_abs(), self.revision_of(response.header)?))
    }

    /// Some keys from `key` on, and the current revision. A `revision` of zero reads at that one, which is never compacted.
    pub(super) async fn page(&self, key: &Bytes, revision: i64) -> Result<(pb::RangeResponse, i64)> {
        loop {
            let keys = self.page_keys.get();
            let request =
                pb::RangeRequest { key: key.clone(), limit: keys as i64, revision, count_only: false, ..count_all() };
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

    /// The granted TTLs of the leases that have not ended, by id.
    pub(super) async fn leases(&self, monitor: &dyn Monitor) -> Result<BTreeMap<i64, i64>> {
        let leases = self.call(pb::LeaseLeasesRequest {}).await?.leases;
        monitor.begin(Phase::ReadingLeases, leases.len() as u64);
        let ttls = stream::iter(&leases).map(|lease| self.granted_ttl(lease.id)).buffered(PARALLEL);
        let ttls: Vec<_> = ttls.inspect(|_| monitor.advance(1)).try_collect().await?;
        Ok(leases.iter().zip(ttls).filter_map(|(lease, ttl)| Some((lease.id, ttl?))).collect())
    }

    /// Restarts the TTLs of leases, and returns them. That of a missing lease is zero.
    pub(super) async fn renew(&self, ids: &[i64]) -> Result<Vec<i64>, Error> {
        let attempt = async || {
            let requests = Vec::from_iter(ids.iter().map(|id| pb::LeaseKeepAliveRequest { id: *id }));
            let mut responses = self.timed(self.client().await?.stream(stream::iter(requests))).await?;
            let mut ttls = Vec::new();
            while let Some(response) = self.timed(responses.message()).await? {
                ttls.push(response.ttl);
            }
            if ttls.len() == ids.len() { Ok(ttls) } else { Err(Status::unavailable("it ended the keep-alives")) }
        };
        let ttls = retry(is_temporary, async || attempt().await.inspect_err(|_| drop(self.authenticated.take())));
        ttls.await.map_err(|status| self.error(status))
    }

    /// The granted TTL of a lease in seconds, unless the lease has ended.
    pub(super) async fn granted_ttl(&self, id: i64) -> Result<Option<i64>> {
        let granted = self.call(pb::LeaseTimeToLiveRequest { id, keys: false }).await?.granted_ttl;
        Ok((granted > 0).then_some(granted))
    }

    /// Watches all keys. Fragments keep the responses small however far the reader lags.
    pub(super) async fn watch(&self, start_revision: i64) -> Result<Streaming<pb::WatchResponse>, Status> {
        let create =
            pb::WatchCreateRequest { key: NUL, range_end: NUL, start_revision, fragment: true, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
        // A watch does not report an expired token with a status.
        self.authenticated.take();
        self.timed(self.client().await?.stream(stream::iter([request]).chain(stream::pending()))).await
    }

    pub(super) async fn timed<T>(&self, response: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let response = tokio::time::timeout(self.timeout, response).await;
        response.map_err(|_| Status::deadline_exceeded("no response within --timeout"))?
    }

    pub(super) fn error(&self, status: Status) -> Error {
        let causes = std::iter::successors(std::error::Error::source(&status), |cause| cause.source());
        let why = causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string);
        let reason = if is_temporary(&status) { Reason::Unavailable } else { Reason::FailedPrecondition };
        Error::definite(reason, format!("a request to {} failed: {why}", self.name))
    }

    fn revision_of(&self, header: Option<pb::ResponseHeader>) -> Result<i64> {
        let pb::ResponseHeader { cluster_id, revision, .. } = header.unwrap_or_default();
        if cluster_id != self.cluster_id || revision < self.newest.replace(revision) {
            return Err(refusal(format!("{} was replaced or restored during the copy", self.name)));
        }
        Ok(revision)
    }

    pub(super) async fn call<M: Method + Clone>(&self, request: M) -> Result<M::Response, Error> {
        retry(is_temporary, async || self.send(request.clone()).await).await.map_err(|status| self.error(status))
    }

    /// Like [`Member::call`], for a request that may be refused with `code`. Returns the text of that refusal.
    pub(super) async fn call_allowing<M: Method + Clone>(
        &self,
        request: M,
        code: Code,
    ) -> Result<Option<String>, Error> {
        match retry(is_temporary, async || self.send(request.clone()).await).await {
            Ok(_) => Ok(None),
            Err(status) if status.code() == code => Ok(Some(status.message().to_owned())),
            Err(status) => Err(self.error(status)),
        }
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
