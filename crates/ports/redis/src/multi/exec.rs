//! Runs the queued commands as one job.

use bytes::Bytes;
use drover_types::Reason;
use futures::future::BoxFuture;

use super::{Multi, Queued, Watches, discarded};
use crate::dispatch::Wait;
use crate::dispatch::work::{self, Work};
use crate::forward::{Exec, Unit, Words};
use crate::table::{self, Flag, Function};
use crate::{Args, Client, Db, Error, Reply, Result, blocking, dispatch, script};

pub(crate) struct Transaction {
    watches: Watches,
    /// Only the data commands.
    commands: Vec<Queued>,
    /// Whether `EXEC` must fail because of [`Watches::are_void`]. Another node could not tell, so it is then not
    /// forwarded.
    has_void_watches: bool,
}

pub(crate) async fn exec(client: &mut Client, _: Args<'_>) -> Result<Reply> {
    let queue = client.multi.queue.take().ok_or(Error::fixed("ERR EXEC without MULTI"))?;
    let Multi { has_failed, watches, charge: _charge, .. } = std::mem::take(&mut client.multi);
    if has_failed {
        client.node.redelivery.note_refusal();
        return Err(Error::fixed("EXECABORT Transaction discarded because of previous errors."));
    }
    if let Some((key, _)) = queue.iter().find_map(|(spec, command)| spec.keys(command).next()) {
        drover_front::trace::key(key);
    }
    let stored_tag = match &queue[..] {
        [(_, first), (_, second)] if client.node.redelivery.is_on() => {
            client.node.redelivery.stored_tags.note_transaction(first, second)
        }
        _ => None,
    };
    let result = loop {
        let result = commit(client, watches.clone(), &queue).await;
        let wait = if Wait::has_stopped(&result) { dispatch::end_step(client, false) } else { None };
        if !wait.is_some_and(|wait| wait.is_retry) || !Box::pin(blocking::pause_to_repeat(client, wait, &[])).await {
            break result;
        }
    };
    let mut committed = match result.map_err(discarded)? {
        Reply::Array(replies) => replies.into_iter(),
        refusal => return Ok(refusal),
    };
    if let Some(tag) = stored_tag
        && !committed.as_slice().iter().any(|reply| matches!(reply, Reply::Error(_)))
    {
        client.node.redelivery.stored_tags.note_stored(tag);
    }
    let has_data = committed.len() > 0;
    // Connection commands run after the commit, because a conflict would run them twice. Those that can be queued
    // change no data.
    let mut replies = Vec::with_capacity(queue.len());
    let mut connection_bytes = 0;
    for (spec, command) in &queue {
        replies.push(match spec.function {
            Function::Data(_) => committed.next().expect("each data command has a reply"),
            Function::Connection(_) if connection_bytes > super::MAX_BYTES => {
                Error::new("the reply of EXEC is too large, so this command did not run").into()
            }
            Function::Connection(function) => {
                let reply = function(client, Args(&command[1..])).await.or_else(after_commit)?;
                // The transaction's reads have run before their tracking began.
                if spec.name == "client" && command[1].eq_ignore_ascii_case(b"tracking") && has_data {
                    client.flush_cache();
                }
                connection_bytes += reply.memory_bytes();
                reply
            }
        });
    }
    Ok(Reply::Array(replies))
}

/// The reply of a connection command that failed after its transaction had committed. It must not be `LOADING`, on
/// which redis-py would send the whole transaction again.
fn after_commit(error: Error) -> Result<Reply> {
    match error {
        _ if error.is_unknown() => Err(error),
        _ if error.is_temporary() => {
            Ok(Error::new("the transaction committed, but this command failed temporarily; send it again alone").into())
        }
        _ => Ok(error.into()),
    }
}

async fn commit(client: &Client, watches: Watches, queue: &[Queued]) -> Result<Reply> {
    watches.check_database(client.db)?;
    let mut commands = queue.to_vec();
    commands.retain(|(spec, _)| matches!(spec.function, Function::Data(_)));
    for (spec, command) in &mut commands {
        if spec.has(Flag::Script) {
            script::prepare(client, command).await?;
        }
    }
    let store = client.node.databases.existing(client.db).await?;
    work::run(client, store, Transaction { has_void_watches: watches.are_void(), watches, commands }).await
}

impl Work for Transaction {
    fn rows(&self) -> (Vec<Bytes>, Vec<Bytes>) {
        let mut reads = Vec::from_iter(self.watches.meta_rows().cloned());
        let mut writes = Vec::new();
        for (read, written) in self.commands.iter().map(|(spec, command)| spec.rows(command)) {
            reads.extend(read);
            writes.extend(written);
        }
        (reads, writes)
    }

    fn run<'a>(&'a self, db: &'a mut Db<'_>) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            // Such a queue leaves too little of the `requests` pool for an ordinary transaction to reach its limits.
            let bytes: usize = self.commands.iter().flat_map(|(_, command)| command).map(Bytes::len).sum();
            if bytes > super::MAX_BYTES / 2 && !db.txn.is_large() {
                let message = "the transaction must run as a large command; nothing was changed";
                return Err(drover_types::Error::definite(Reason::BatchTooLarge, message).into());
            }
            let savepoint = db.txn.savepoint();
            match self.run_commands(db).await {
                Ok(reply) => {
                    db.txn.release(savepoint);
                    db.txn.hold(reply.memory_bytes())?;
                    Ok(reply)
                }
                Err(error) => {
                    db.txn.rollback(savepoint);
                    if error.is_fatal() { Err(error) } else { Ok(discarded(error).into()) }
                }
            }
        })
    }

    fn has(&self, flag: Flag) -> bool {
        self.commands.iter().any(|(spec, _)| spec.has(flag))
    }

    fn is_forwardable(&self) -> bool {
        !self.has(Flag::Scans) && !self.has_void_watches
    }

    fn unit(&self, _: bool) -> Unit {
        let commands = self.commands.iter().map(|(_, command)| command[..].into()).collect();
        Unit::Exec(Exec { commands, watches: self.watches.to_messages() })
    }
}

impl Transaction {
    /// Reads another node's transaction.
    pub fn open(Exec { commands, watches }: Exec) -> Option<Self> {
        let commands = commands.into_iter().map(|Words { words, .. }| Some((table::resolve(&words).ok()?, words)));
        Some(Self {
            watches: Watches::from_messages(watches),
            commands: commands.collect::<Option<_>>()?,
            has_void_watches: false,
        })
    }

    async fn run_commands(&self, db: &mut Db<'_>) -> Result<Reply> {
        if self.watches.have_changed(db.txn).await? {
            return Ok(Reply::NullArray);
        }
        let mut replies = Vec::with_capacity(self.commands.len());
        for (_, command) in &self.commands {
            tokio::task::consume_budget().await;
            match dispatch::call(db, command).await {
                // This includes denials, for which Redis refuses to queue the command.
                Err(error @ Error::Cluster(_)) => return Err(error),
                result => replies.push(result.unwrap_or_else(Reply::from)),
            }
        }
        Ok(Reply::Array(replies))
    }
}
