use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use drover_types::{ClusterId, Error, Limits, Reason};

use crate::credentials::Credentials;
use crate::failover::Tag;
use crate::node::{Caller, Node, normalize};
use crate::{Client, RetryPolicy, refresh};

/// Whether retryable writes carry an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IdempotencyKeys {
    /// Every write that the retry policy allows to be sent twice carries a key.
    #[default]
    On,
    /// No write carries a key. A write with an unknown outcome is not retried and cannot be settled.
    Off,
}

/// Configures a [`Client`]. Every setting has a default.
#[derive(Debug, Clone)]
pub struct ClientBuilder {
    pub(crate) endpoints: Vec<String>,
    pub(crate) only_endpoints: bool,
    pub(crate) deadline: Duration,
    pub(crate) retry: RetryPolicy,
    pub(crate) max_in_flight: usize,
    pub(crate) idempotency: IdempotencyKeys,
    pub(crate) settle_window: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) limits: Option<Limits>,
    pub(crate) expected_cluster: Option<ClusterId>,
    pub(crate) credentials: Credentials,
    pub(crate) follower: Option<NonZeroU64>,
    /// Those of the clusters that this one has replaced.
    pub(crate) earlier_tags: Vec<Tag>,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            only_endpoints: false,
            deadline: Duration::from_secs(10),
            retry: RetryPolicy::default(),
            max_in_flight: 8_192,
            idempotency: IdempotencyKeys::On,
            settle_window: Duration::from_secs(120),
            connect_timeout: Duration::from_secs(5),
            limits: None,
            expected_cluster: None,
            credentials: Credentials::default(),
            follower: None,
            earlier_tags: Vec::new(),
        }
    }
}

impl ClientBuilder {
    /// Sets the seed nodes, as `host:port` or `http://host:port`. One reachable node is enough. List several so that
    /// the client can start while some are down.
    #[must_use]
    pub fn endpoints<I: IntoIterator<Item = S>, S: Into<String>>(self, endpoints: I) -> Self {
        Self { endpoints: endpoints.into_iter().map(Into::into).collect(), ..self }
    }

    /// Disables node discovery and sends every request through one of the endpoints, whichever node is the leader. This
    /// costs a hop, and the client stalls when the endpoints do. Default: off.
    #[must_use]
    pub fn only_these_endpoints(self) -> Self {
        Self { only_endpoints: true, ..self }
    }

    /// Sets the total time for a call, including retries, up to one day. Default: 10 s.
    #[must_use]
    pub fn deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Sets the retry policy. Default: retry until the deadline.
    #[must_use]
    pub fn retry(self, retry: RetryPolicy) -> Self {
        Self { retry, ..self }
    }

    /// Sets the maximum number of calls in flight. Further calls queue. Default: 8,192.
    #[must_use]
    pub fn max_in_flight(self, calls: usize) -> Self {
        Self { max_in_flight: calls.clamp(1, tokio::sync::Semaphore::MAX_PERMITS), ..self }
    }

    /// Sets whether writes carry idempotency keys. Default: on.
    #[must_use]
    pub fn idempotency_keys(self, keys: IdempotencyKeys) -> Self {
        Self { idempotency: keys, ..self }
    }

    /// Sets how long after its deadline a write with an unknown outcome can be settled. This is also how far the local
    /// clock may lag the cluster's until the client learns the cluster time. Default: 2 minutes.
    #[must_use]
    pub fn settle_window(self, window: Duration) -> Self {
        Self { settle_window: window, ..self }
    }

    /// Sets the timeout for [`connect`](Self::connect) and for later connections to a node. Default: 5 s.
    #[must_use]
    pub fn connect_timeout(self, timeout: Duration) -> Self {
        Self { connect_timeout: timeout, ..self }
    }

    /// Sets size limits that the client checks before sending. Default: none. Servers enforce their own limits and
    /// report them in the error. The client always rejects a request that exceeds the maximum message size.
    #[must_use]
    pub fn limits(self, limits: Limits) -> Self {
        Self { limits: Some(limits), ..self }
    }

    /// Makes any other cluster refuse this client. Default: the cluster that it reaches first, and then any that
    /// replaces that by a promotion or a recovery.
    #[must_use]
    pub fn expect_cluster(self, cluster: ClusterId) -> Self {
        Self { expected_cluster: Some(cluster), ..self }
    }

    /// Connects and fetches the routes. Waits for a node that is founding a cluster or starting.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a malformed endpoint or unusable credentials, `FAILED_PRECONDITION` if TLS fails with
    /// every endpoint, `UNAVAILABLE` if no endpoint responds in time, `WRONG_CLUSTER` if
    /// the endpoints belong to several clusters or not to the expected one. Definite.
    pub async fn connect(self) -> Result<Client, Error> {
        let (nodes, caller) = self.seeds()?;
        self.connect_to(nodes, caller).await
    }

    pub(crate) async fn connect_to(self, nodes: Vec<Arc<Node>>, caller: Caller) -> Result<Client, Error> {
        let (topology, complete) = refresh::connect(&nodes, &self, &caller).await?;
        let client = Client::with_topology(self, topology, caller);
        if !complete {
            client.inner.refresh.notify_one();
        }
        Ok(client)
    }

    /// The distinct endpoints, of which there is at least one, and the caller that they share.
    pub(crate) fn seeds(&self) -> Result<(Vec<Arc<Node>>, Caller), Error> {
        let mut nodes: Vec<Arc<Node>> = Vec::with_capacity(self.endpoints.len());
        let mut caller = Caller::new(&self.credentials)?;
        caller.follower = self.follower.map(|epoch| epoch.get().into());
        if let Some(cluster) = self.expected_cluster {
            caller.pin(&cluster.to_string());
        }
        for address in &self.endpoints {
            if !nodes.iter().any(|node| node.address() == normalize(address)) {
                nodes.push(Node::new(address, None, self.connect_timeout, &caller)?);
            }
        }
        if nodes.is_empty() {
            return Err(Error::definite(Reason::InvalidArgument, "no endpoint was given; specify at least one node"));
        }
        Ok((nodes, caller))
    }
}
