//! Applies the requests of a stream with several watches.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_kv::Error;
use drover_wire::proto::v1::{self, watch_request::Op};
use drover_wire::{WATCH_CREDIT_BYTES, WireError, error_to_status_bytes};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{AbortHandle, JoinSet};
use tonic::Status;

use super::Stream;
use super::delivery::{Control, Delivery};
use super::request::Create;

struct Running {
    control: Arc<Control>,
    task: AbortHandle,
    _slot: OwnedSemaphorePermit,
}

#[derive(Default)]
struct Multiplexer {
    watches: BTreeMap<u64, Running>,
    /// Each returns the id of its watch.
    tasks: JoinSet<u64>,
}

/// Returns the stream's final status. Dropping the future ends all its watches.
pub(super) async fn run(
    stream: &Arc<Stream>,
    requests: BoxStream<'static, Result<v1::WatchRequest, Status>>,
) -> Status {
    let (mut this, mut requests) = (Multiplexer::default(), requests.fuse());
    loop {
        tokio::select! {
            biased;
            Some(ended) = this.tasks.join_next_with_id() => {
                if let Ok((task, id)) = ended
                    && this.watches.get(&id).is_some_and(|running| running.task.id() == task)
                {
                    this.watches.remove(&id);
                }
            }
            Some(request) = requests.next() => {
                let applied = match request {
                    Ok(request) => this.apply(stream, request).await,
                    Err(status) => return status,
                };
                if let Err(error) = applied {
                    return stream.status(error.into());
                }
            }
            else => return Status::ok(""),
        }
    }
}

impl Multiplexer {
    async fn apply(
        &mut self,
        stream: &Arc<Stream>,
        v1::WatchRequest { id, op }: v1::WatchRequest,
    ) -> Result<(), WireError> {
        match (op.ok_or(WireError::Missing("op"))?, self.watches.get(&id)) {
            (Op::Create(_), Some(_)) => return Err(WireError::Contradiction("the id belongs to a running watch")),
            (Op::Create(request), None) => match stream.service.admit(request) {
                Ok((create, slot)) => {
                    let control = Arc::new(Control::new(WATCH_CREDIT_BYTES.cast_signed()));
                    let task = self.tasks.spawn(watch(Arc::clone(stream), id, create, Arc::clone(&control)));
                    self.watches.insert(id, Running { control, task, _slot: slot });
                }
                // Waiting here keeps a client that does not read from piling up refusals.
                Err(error) => send_error(stream, id, error).await,
            },
            (Op::Cancel(_), Some(running)) => {
                running.task.abort();
                self.watches.remove(&id);
            }
            (Op::Progress(_), Some(running)) => running.control.request_progress(),
            (Op::CreditBytes(bytes), Some(running)) => running.control.add_credit(bytes),
            (Op::Cancel(_) | Op::Progress(_) | Op::CreditBytes(_), None) => {}
        }
        Ok(())
    }
}

async fn watch(stream: Arc<Stream>, id: u64, create: Create, control: Arc<Control>) -> u64 {
    // Boxed, because the task would keep the size of this future for life.
    let started = Box::pin(stream.start(create, None)).await;
    let error = match started {
        Ok(watcher) => Delivery::new(&stream, id, &control, watcher).run().await,
        Err(error) => error,
    };
    send_error(&stream, id, error).await;
    id
}

async fn send_error(stream: &Stream, id: u64, error: Error) {
    let error = error_to_status_bytes(&stream.report(error));
    let ticket = stream.outbox.reserve(error.len()).await;
    stream.outbox.send(v1::WatchResponse { id, error, ..Default::default() }, ticket);
}
