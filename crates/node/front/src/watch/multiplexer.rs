//! Applies the commands of a stream with several watches.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use drover_types::Error;
use drover_wire::{WATCH_CREDIT_BYTES, WireError};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{AbortHandle, JoinSet};

use super::delivery::{Control, Delivery};
use super::{Batching, Create, Stream, WatchCommand, WatchUpdate};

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

/// Dropping the future ends all the stream's watches.
pub(super) async fn run(
    stream: &Arc<Stream>,
    commands: BoxStream<'static, Result<WatchCommand, Error>>,
) -> Result<(), Error> {
    let mut this = Multiplexer::default();
    let mut commands = commands.fuse();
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
            Some(command) = commands.next() => {
                if this.apply(stream, command?).await?.is_break() {
                    return Ok(());
                }
            }
            else => return Ok(()),
        }
    }
}

impl Multiplexer {
    /// Ignores a command for a watch that has ended.
    async fn apply(&mut self, stream: &Arc<Stream>, command: WatchCommand) -> Result<ControlFlow<()>, WireError> {
        match command {
            WatchCommand::Create(id, _) if self.watches.contains_key(&id) => {
                return Err(WireError::Contradiction("the id belongs to a running watch"));
            }
            WatchCommand::Create(id, request) => match stream.watches.admit(request, &stream.caller) {
                Ok((create, slot)) => {
                    let control = Arc::new(Control::new(WATCH_CREDIT_BYTES.cast_signed()));
                    let task = self.tasks.spawn(watch(Arc::clone(stream), id, create, Arc::clone(&control)));
                    self.watches.insert(id, Running { control, task, _slot: slot });
                }
                // Waiting here keeps a client that does not read from piling up refusals.
                Err(error) => send_error(stream, id, error).await,
            },
            WatchCommand::Cancel(id) => self.watches.remove(&id).iter().for_each(|running| running.task.abort()),
            WatchCommand::Progress(id) => self.control(id, Control::request_progress),
            WatchCommand::Credit(id, bytes) => self.control(id, |control| control.add_credit(bytes)),
            WatchCommand::Close => return Ok(ControlFlow::Break(())),
        }
        Ok(ControlFlow::Continue(()))
    }

    fn control(&self, id: u64, change: impl FnOnce(&Control)) {
        if let Some(running) = self.watches.get(&id) {
            change(&running.control);
        }
    }
}

async fn watch(stream: Arc<Stream>, id: u64, create: Create, control: Arc<Control>) -> u64 {
    let batching = Batching::new(&create);
    // Boxed, because the task would keep the size of this future for life.
    let started = Box::pin(stream.start(create, None)).await;
    let error = match started {
        Ok(watcher) => Delivery::new(&stream, id, &control, watcher, batching).run().await,
        Err(error) => error,
    };
    send_error(&stream, id, error).await;
    id
}

async fn send_error(stream: &Stream, id: u64, error: Error) {
    let error = stream.report(error);
    let ticket = stream.outbox.reserve(error.message.len()).await;
    stream.outbox.send(WatchUpdate { id, error: Some(error), ..Default::default() }, ticket);
}
