//! Sends one response in parts, and reads its [`Deferred`] rows as the client receives them.
//!
//! Each part is charged to the memory pool for responses until it is written to the socket, and reads wait while that
//! pool is full. Memory is therefore bounded however many long responses are in flight.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_kit::socket::{Chunk, Flow};
use futures::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::kv::Deferred;
use crate::schema::Schema;
use crate::{Call, Error, Responses, Result, pb};

/// How long the client or the cluster may delay one part.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A response that has placeholders for deferred rows.
pub(crate) struct LongResponse {
    /// The gRPC message header and the encoded response. Its memory stays charged to `call`.
    pub message: Bytes,
    pub schema: &'static Schema,
    pub deferred: Vec<Deferred>,
    pub call: Call,
}

/// Encodes the successive pages of rows that replace one placeholder. It never gets an empty page.
pub(crate) type Encoder = Box<dyn FnMut(Vec<pb::KeyValue>) -> Bytes + Send>;

pub(crate) enum Part {
    Encoded(Bytes),
    /// An index into [`LongResponse::deferred`].
    Rows(usize, Encoder),
}

impl LongResponse {
    /// Streams the parts. An error leaves the message incomplete, and is always reported as a timeout, because the call
    /// may have committed a write.
    pub fn send(self, flow: &Arc<Flow>, parts: Vec<Part>) -> Responses<Chunk> {
        // A task reads ahead, and frees the call's memory even if the client stalls.
        let (sender, mut chunks) = mpsc::channel(1);
        let task = AbortOnDropHandle::new(tokio::spawn(self.produce(Arc::clone(flow), parts, sender)));
        let failure = stream::once(task).filter_map(|result| async {
            let error = result.unwrap_or(Err(Error::STOPPED)).err()?;
            tracing::info!(%error, "abandoned a long etcd response");
            Some(Err(Error { cause: error.cause, ..Error::TIMED_OUT }))
        });
        stream::poll_fn(move |context| chunks.poll_recv(context)).map(Ok).chain(failure).boxed()
    }

    async fn produce(mut self, flow: Arc<Flow>, parts: Vec<Part>, sender: mpsc::Sender<Chunk>) -> Result<()> {
        let send = |bytes| sender.send_timeout(flow.charge(bytes, None), STALL_TIMEOUT);
        for part in parts {
            match part {
                Part::Encoded(bytes) => send(bytes).await.map_err(|_| Error::TIMED_OUT)?,
                Part::Rows(index, mut encode) => {
                    while let Some(kvs) = next_page(&self.call, &mut self.deferred[index]).await? {
                        send(encode(kvs)).await.map_err(|_| Error::TIMED_OUT)?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Reads the next non-empty page. It retries through a short outage, because after an error the client would have to
/// fetch the whole response again.
async fn next_page(call: &Call, rows: &mut Deferred) -> Result<Option<Vec<pb::KeyValue>>> {
    let deadline = Instant::now() + STALL_TIMEOUT;
    loop {
        match rows.next(&call.renewed()).await {
            Ok(Some(kvs)) if kvs.is_empty() => {}
            Err(error) if error.is_transient() && Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}
