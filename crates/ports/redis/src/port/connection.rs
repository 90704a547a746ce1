//! The loop of one connection.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_resp::Limit;
use futures::FutureExt;
use tokio::task::unconstrained;
use tokio::time::{timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::socket::Socket;
use super::{End, HANDSHAKE_TIMEOUT, Limits, NO_MEMORY, SLOW_CLIENT};
use crate::registry::Entry;
use crate::statistics::Call;
use crate::{Client, Reply, Result, dispatch, table, tracking};

/// The capacity to which the command queues shrink when they are empty.
const KEPT_COMMANDS: usize = 16;
/// How long a pipeline runs before its task yields. Commands that need no storage would otherwise never yield.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// How long after a pop's reply a stopping node still listens to the client. RQ, Huey and Resque send a command within
/// this time, and drop the job if it fails.
const REACTION_TIME: Duration = Duration::from_secs(1);

pub(super) struct Connection<'a> {
    client: Client,
    socket: &'a mut Socket,
    limits: Limits,
    commands: VecDeque<Vec<Bytes>>,
    /// One for each of `commands`.
    calls: VecDeque<Call>,
    /// Clones of the client's fields, for use while a running command borrows `client`.
    entry: Arc<Entry>,
    left: CancellationToken,
}

impl<'a> Connection<'a> {
    pub fn new(client: Client, socket: &'a mut Socket, limits: Limits) -> Self {
        let entry = Arc::clone(&client.entry);
        let left = client.left.clone();
        Self { client, socket, limits, commands: VecDeque::new(), calls: VecDeque::new(), entry, left }
    }

    pub async fn run(mut self, stopping: &CancellationToken) -> Result<!, End> {
        let Err(end) = self.serve_all().await;
        let has_pops = self.client.deliveries.has_unsent() || self.client.deliveries.last_sent_at().is_some();
        if matches!(end, End::Closed) && has_pops {
            return Box::pin(self.finish_with_pops(stopping)).await;
        }
        Err(end)
    }

    /// Sends the last replies of a connection that has unconfirmed pops, and finds out how it ends.
    async fn finish_with_pops(&mut self, stopping: &CancellationToken) -> Result<!, End> {
        // A killed connection's flush gives up as soon as it is pending, so a used-up time slice must not interrupt it.
        unconstrained(self.flush()).await?;
        if self.client.has_quit || self.socket.input.offset().is_none() {
            return Err(End::ClosingWithPops);
        }
        // A client whose pipeline is cut short may discard the replies that it has.
        let is_orderly_stop = stopping.is_cancelled() && self.commands.is_empty();
        let sent_at = self.client.deliveries.last_sent_at().filter(|_| is_orderly_stop).ok_or(End::Closed)?;
        if sent_at.elapsed() >= REACTION_TIME {
            return Err(End::StoppingWithPops);
        }
        let next = self.socket.input.receive(&mut self.commands, Limit::Bytes(self.limits.command_bytes));
        Err(match timeout_at(sent_at + REACTION_TIME, next).await {
            Err(_) => End::StoppingWithPops,
            Ok(Err(End::Closed)) => End::ClosingWithPops,
            Ok(Err(end)) => end,
            // These commands will not run. Only a worker that asks for its next job no longer needs the node for this one.
            Ok(Ok(())) => {
                let is_pop = |name: &[u8]| table::find(name).is_some_and(|spec| spec.has(table::Flag::Redelivers));
                if self.commands.iter().all(|command| is_pop(&command[0])) {
                    self.client.deliveries.confirm(self.socket.input.command_offset());
                }
                End::Closed
            }
        })
    }

    async fn serve_all(&mut self) -> Result<!, End> {
        loop {
            // The timeout may cancel a running command. That is safe, because an unauthenticated one reaches no data.
            let authenticating = timeout(self.limits.handshake_timeout, self.serve(Limit::Unauthenticated));
            authenticating.await.map_err(|_| End::Cut(HANDSHAKE_TIMEOUT))??;
            self.serve(Limit::Bytes(self.limits.command_bytes)).await?;
        }
    }

    /// Serves until the client gains or loses its session, and so needs another limit.
    async fn serve(&mut self, limit: Limit) -> Result<(), End> {
        let mut killed = pin!(self.client.killed.clone().cancelled_owned());
        while self.client.session().is_err() == (limit == Limit::Unauthenticated) {
            let is_subscriber = self.client.subscriptions.count() > 0;
            let protocol = self.client.invalidation_protocol();
            tokio::select! {
                biased;
                () = &mut killed => return Err(End::Closed),
                received = self.socket.input.receive(&mut self.commands, limit) => {
                    received.inspect_err(|end| log_refusal(&self.entry, end))?
                }
                message = self.client.subscriptions.next(), if is_subscriber => self.deliver(message)?,
                message = self.entry.mailbox.next(protocol) => self.deliver(Ok(message))?,
            }
            self.client.deliveries.confirm(self.socket.input.command_offset());
            self.client.pipeline.receive();
            let tracking = Some(&self.client.node.tracking).filter(|tracking| *tracking.is_running.borrow());
            let reads = tracking.map(|tracking| tracking.table.lock().mark_reads(self.client.db, &self.commands));
            self.run_commands().await?;
            // Add the pending pub/sub messages to the same write, so that a stream of commands cannot starve them.
            while self.client.subscriptions.count() > 0 && !self.socket.output.is_full() {
                let Some(message) = self.client.subscriptions.next().now_or_never() else { break };
                self.deliver(message)?;
            }
            self.flush().await?;
            if let Some(reads) = reads.filter(|reads| !reads.is_empty()) {
                self.client.node.tracking.table.lock().repeat_overtaking(reads);
            }
            // Release the input's charge only after the flush, because a reply may share the memory of its command.
            self.socket.input.release();
        }
        Ok(())
    }

    /// Writes the queued replies. Input that arrives before the write has ended does not confirm the pops among them.
    async fn flush(&mut self) -> Result<(), End> {
        let unread = self.client.deliveries.has_unsent().then(|| self.socket.input.catch_up(&self.left));
        self.socket.flush(&self.entry, &self.left).await?;
        if let Some(unread) = unread {
            // After the end of the input, only the close can confirm them.
            self.client.deliveries.mark_sent(self.socket.input.offset().map_or(u64::MAX, |offset| offset + unread));
        }
        Ok(())
    }

    fn deliver(&mut self, message: Result<Reply>) -> Result<(), End> {
        let message = message.map_err(|error| End::Refused("subscription", error))?;
        self.socket.output.push(message, self.client.protocol);
        Ok(())
    }

    async fn run_commands(&mut self) -> Result<(), End> {
        self.calls.extend(self.commands.iter().map(|command| self.client.node.statistics.start(&command[0])));
        let mut slice_began = None;
        while let Some(call) = self.calls.front() {
            let now = Instant::now();
            self.entry.status.lock().command = Some((call.name, now));
            if now - *slice_began.get_or_insert(now) > TIME_SLICE {
                slice_began = None;
                tokio::task::yield_now().await;
            }
            self.step().await?;
            if self.client.killed.is_cancelled() {
                return Err(End::Closed);
            }
            if self.socket.output.is_full() {
                self.flush().await?;
            }
        }
        self.commands.shrink_to(KEPT_COMMANDS);
        self.calls.shrink_to(KEPT_COMMANDS);
        Ok(())
    }

    /// Runs some commands, and queues the replies.
    async fn step(&mut self) -> Result<(), End> {
        let is_plain = self.client.multi.queued().is_none();
        let protocol = self.client.invalidation_protocol();
        let (replies, io_result) = {
            let mut running = pin!(dispatch::step(&mut self.client, self.entry.slot.memory(), &mut self.commands));
            tokio::select! {
                biased;
                replies = &mut running => (replies, Ok(())),
                Err(end) = self.socket.drive_io(&self.entry, &self.left, protocol) => {
                    self.entry.killed.cancel();
                    (running.await, Err(end))
                }
            }
        };
        let replies = replies.map_err(|dispatch::Close(cause)| End::Cut(cause))?;
        assert_eq!(replies.len() + self.commands.len(), self.calls.len(), "each command has one reply");
        tracking::end(&mut self.client, self.calls[0].name, &replies);
        self.client.publish();
        self.client.deliveries.settle();
        let has_input = self.socket.input.has_more();
        let writes = |call: &Call| table::find(call.name.as_bytes()).is_some_and(table::Spec::is_write);
        self.client.pipeline.advance(replies.len(), has_input || !self.commands.is_empty(), || {
            is_plain && self.calls.iter().zip(&replies).any(|(call, reply)| reply.is_ok() && writes(call))
        });
        let forbids_resend = is_plain
            && replies.iter().any(dispatch::is_temporary)
            && !self.client.node.contact.is_suspect()
            && (self.client.pipeline.has_written || has_input || self.calls.iter().skip(replies.len()).any(writes));
        for (call, reply) in self.calls.drain(..replies.len()).zip(replies) {
            let reply =
                reply.unwrap_or_else(|error| Reply::from(if forbids_resend { error.into_busy() } else { error }));
            self.client.node.statistics.finish(call, &reply);
            if self.client.reply_mode.passes(&reply) && self.client.held_command.is_none() {
                self.socket.output.push(reply, self.client.protocol);
            }
        }
        if let Some(message) = self.entry.mailbox.next(self.client.invalidation_protocol()).now_or_never() {
            self.deliver(Ok(message))?;
        }
        io_result
    }
}

fn log_refusal(entry: &Entry, end: &End) {
    match end {
        End::Refused(SLOW_CLIENT, _) => entry.log_cut_off("its command arrives too slowly, and others need the memory"),
        End::Refused(NO_MEMORY, _) => entry.log_cut_off("the node has no memory for its next command"),
        _ => {}
    }
}
