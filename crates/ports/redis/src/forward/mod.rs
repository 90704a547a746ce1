//! Lets the adapter run data commands on the node that leads their keys.
//!
//! All state of a connection stays on its own node. That node has also checked the right to run scripts, and found their
//! sources. The executor keeps those apart from its own clients' scripts, so `SCRIPT EXISTS` and `FLUSH` ignore them.

mod messages;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::Session;
use drover_kit::adapter::{Command, ForwardedCommand, Store, Txn};
use drover_types::Reason;
use futures::future::BoxFuture;
pub(crate) use messages::{Changes, Exec, Unit, Waiter, Watch, Words};
use messages::{Input, Output, Value};
use prost::Message;
use tokio::time::Instant;

use crate::blocking::Retry;
use crate::db::Blocked;
use crate::dispatch::work::Work;
use crate::dispatch::{self, Admission};
use crate::multi::Transaction;
use crate::redeliver::Claim;
use crate::{Context, Db, Node, Reply};

pub(crate) fn encode(context: &Context, unit: Unit) -> Bytes {
    let recording = context.claim.as_ref().map(|claim| claim.recording.clone());
    Input { resp3: context.resp3, unit: Some(unit), recording }.encode_to_vec().into()
}

/// Decodes an executor's output. Returns the reply, and what to wait for if a blocking pop found nothing.
pub(crate) fn read_output(context: &Context, admission: &Admission, output: Bytes) -> Option<(Reply, Option<Blocked>)> {
    let Output { reply, changes, blocked_on: names, timeout_us, records } = Output::decode(output).ok()?;
    let reply = reply.into_reply()?;
    let timeout = timeout_us.map(Duration::from_micros);
    admission.end_forwarded(context, &changes, &reply);
    // A slice would keep the whole response in memory during the wait.
    let names: Vec<_> = names.iter().map(|name| Bytes::copy_from_slice(name)).collect();
    if let Some(claim) = &context.claim {
        *claim.written.lock() = records.iter().map(|key| Bytes::copy_from_slice(key)).collect();
    }
    Some((reply, (!names.is_empty()).then_some(Blocked { names, timeout, read: None })))
}

/// Runs other nodes' commands in one database. Never returns.
pub(crate) async fn execute(node: Arc<Node>, store: &Arc<Store>) {
    store.execute_forwarded(Arc::new(move |user, input| open(&node, user, input))).await;
}

fn open(node: &Arc<Node>, user: &Session, input: Bytes) -> Option<ForwardedCommand> {
    let Input { resp3, unit, recording } = Input::decode(input).ok()?;
    let task = match unit? {
        Unit::Single(Words { words, script_name }) => {
            if let Some((name, source)) = script_name.zip(words.get(1)) {
                node.forwarded_scripts.insert(&name, source, None);
            }
            Task::Single(words)
        }
        Unit::NamedScript(Words { mut words, .. }) => {
            let script = words.get_mut(1)?;
            *script = node.forwarded_scripts.get(script, Instant::now())?;
            Task::Single(words)
        }
        Unit::Exec(exec) => Task::Exec(Transaction::open(exec)?),
        Unit::Retry(Waiter { command, names }) => {
            Task::Retry(Retry::new(command, Blocked { names, timeout: None, read: None }).ok()?)
        }
    };
    let claim = recording.map(|recording| Arc::new(Claim::new(recording)));
    let context =
        Context { node: Some(Arc::clone(node)), session: Some(user.clone()), resp3, claim, ..Context::default() };
    Some(ForwardedCommand::new(user.clone(), Forwarded { task, context }))
}

enum Task {
    Single(Vec<Bytes>),
    Exec(Transaction),
    Retry(Retry),
}

struct Forwarded {
    task: Task,
    context: Context,
}

impl Command<Option<Bytes>> for Forwarded {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Option<Bytes>>> {
        Box::pin(async move {
            let mut db = Db::new(txn, &self.context);
            let result = match &self.task {
                Task::Single(command) => dispatch::call(&mut db, command).await.map(Some),
                Task::Exec(transaction) => transaction.run(&mut db).await.map(Some),
                Task::Retry(retry) => retry.attempt(&mut db).await,
            };
            let changes = dispatch::take_changes(&self.context);
            let Some(reply) = result.or_else(|error| error.into_reply().map(Some))? else { return Ok(None) };
            let too_deep = || drover_types::Error::definite(Reason::ValueTooLarge, "the reply cannot be forwarded");
            let reply = Value::of(reply, 0).ok_or_else(too_deep)?;
            let (blocked_on, timeout) = db.blocked.map(|blocked| (blocked.names, blocked.timeout)).unwrap_or_default();
            let timeout_us = timeout.map(|timeout| timeout.as_micros().try_into().unwrap_or(u64::MAX));
            let records = self.context.claim.as_ref().map(|claim| claim.written.lock().clone()).unwrap_or_default();
            Ok(Some(Output { reply, changes, blocked_on, timeout_us, records }.encode_to_vec().into()))
        })
    }
}
