//! The oracle with the released error, kept so that programs written against earlier releases still work.

use std::sync::Arc;
use std::time::Instant;

use drover_hlc::{Issued, Timestamp};
use drover_keys::NodeId;
use drover_kv::Error;
use drover_kv::node::Error as NodeError;
use drover_raftgroup::TimestampSource;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};

use crate::node::{self, Spacing};
use crate::service::invalid_count;
use crate::{Oracle, OracleClient};

pub trait OracleNetwork: Send + Sync + 'static {
    fn candidates(&self) -> Vec<NodeId>;
    fn ask(&self, node: NodeId, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>>;

    fn issue(&self, node: NodeId, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        self.ask(node, count, deadline).map_ok(Issued::consecutive).boxed()
    }
}

impl node::OracleNetwork for Arc<dyn OracleNetwork> {
    fn candidates(&self) -> Vec<NodeId> {
        (**self).candidates()
    }

    fn issue(&self, to: NodeId, count: u32, _: Spacing, deadline: Instant) -> BoxFuture<'_, Result<Issued, NodeError>> {
        (**self).issue(to, count, deadline).err_into().boxed()
    }
}

#[doc(hidden)]
impl Oracle {
    pub async fn timestamps(&self, count: u32, deadline: Instant) -> Result<Timestamp, Error> {
        if count == 0 { Err(invalid_count(count).into()) } else { Ok(self.issue(count, deadline).await?.first) }
    }

    pub async fn issue(&self, count: u32, deadline: Instant) -> Result<Issued, Error> {
        Ok(self.issue_spaced(count, Spacing::Multiples, None, deadline).await?)
    }
}

#[doc(hidden)]
impl OracleClient {
    pub fn start(network: Arc<dyn OracleNetwork>) -> Arc<Self> {
        Self::spawn(Arc::new(network))
    }
}

impl TimestampSource for OracleClient {
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        self.issue(count, deadline).map_ok(|issued| issued.first).boxed()
    }

    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        self.request(count, Spacing::Multiples, deadline).err_into().boxed()
    }
}
