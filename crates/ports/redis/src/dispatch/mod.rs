//! Takes commands from a connection's queue and runs them.
//!
//! | Next command | Runs |
//! |---|---|
//! | Most, after `MULTI` | When `EXEC` arrives |
//! | A connection command | On the [`Client`] |
//! | `PING`, `ECHO`, `COMMAND` | Without the cluster |
//! | A blocking command | In `blocking` |
//! | Any other | In a `pipeline` with those that follow it |
//!
//! `work` runs data commands in the client's database, and `call` runs one of them in a transaction. `space` decides
//! what a full disk or quota admits.

mod call;
mod pipeline;
mod space;
pub(crate) mod work;

use std::collections::VecDeque;
use std::pin::pin;

use bytes::Bytes;
pub(crate) use call::call;
use drover_front::trace::{self, Command, RequestResult};
use drover_front::{Memory, Operation};
use drover_kit::adapter::Txn;
use drover_types::Timestamp;
pub(crate) use space::{Admission, Claim, Space, Wait, admit_script, end_step, keep_credit, take_changes};

use crate::table::{self, Flag, Function, Spec};
use crate::{Args, Client, Db, Error, PROTOCOL, Reply, Result, blocking};

/// The connection must close without a reply, because a command may or may not have taken effect, or because of an
/// [outage](crate::outage). Holds the cause, as a metric label.
#[derive(Debug)]
pub(crate) struct Close(pub &'static str);

/// Runs commands from the front of `queue`, and returns the result of each that it has removed. There are none if the
/// first must run again.
pub(crate) async fn step(
    client: &mut Client,
    memory: &Memory,
    queue: &mut VecDeque<Vec<Bytes>>,
) -> Result<Vec<Result<Reply>>, Close> {
    let Some(command) = queue.pop_front() else { return Ok(Vec::new()) };
    // Only retries may run long after their client has left, so each is checked and runs without its pipeline.
    let followers = match &client.held_command {
        Some(held) if *held != command && !space::is_retry(&command) => return Err(Close("outage")),
        Some(_) => &VecDeque::new(),
        // `CLIENT CACHING` applies to one command.
        None if client.tracking.is_caching => &VecDeque::new(),
        None => &*queue,
    };
    if client.tracking.target().is_some() {
        Box::pin(crate::tracking::begin(client, &command)).await;
    }
    let mut traced = Command::start(memory, PROTOCOL, "");
    let db = client.db;
    let may_close = crate::outage::closes(&command);
    let may_be_retry = ["lpush", "rpush", "zadd"].iter().any(|name| command[0].eq_ignore_ascii_case(name.as_bytes()));
    // After a conflict, a command can also be stopped by the `Wait` of one behind it.
    let copy =
        ((may_close || may_be_retry || !queue.is_empty()) && client.multi.queued().is_none()).then(|| command.clone());
    let mut results = traced.run(pin!(run(client, command, followers))).await;
    let wait = end_step(client, results.iter().all(is_temporary));
    let again = first_to_run_again(&results);
    results.truncate(again.filter(|index| *index > 0).unwrap_or(usize::MAX));
    results
        .iter()
        .filter_map(|result| result.as_ref().err())
        .for_each(|error| client.node.redelivery.note_failure(error));
    traced.finish_pipeline(&mut results.iter().map(result_of), &|| (db, Some(client.entry.status.lock().name.clone())));
    if results.iter().any(|result| result.as_ref().is_err_and(Error::is_unknown)) {
        return Err(Close("unknown_outcome"));
    }
    // A script must not get the error, and closing would make the client repeat the writes of its pipeline.
    if let (Some(command), Some(0)) = (copy, again)
        && (wait.is_some() || may_close && client.pipeline.should_retry() && !client.node.contact.is_suspect())
    {
        let held = if queue.is_empty() { &command[..] } else { &[] };
        let repeats = Box::pin(blocking::pause_to_repeat(client, wait, held)).await;
        queue.push_front(command);
        return if repeats { Ok(Vec::new()) } else { Err(Close("outage")) };
    }
    // Closing must not discard the reply of a pipelined command that succeeded.
    if may_close && results.iter().all(is_temporary) {
        return Err(Close("outage"));
    }
    queue.drain(..results.len() - 1);
    Ok(results)
}

pub(crate) fn is_temporary(result: &Result<Reply>) -> bool {
    result.as_ref().is_err_and(Error::is_temporary)
}

/// The first command that may succeed later, and that no later command has overtaken.
fn first_to_run_again(results: &[Result<Reply>]) -> Option<usize> {
    let has_failed = |result: &&Result<Reply>| result.as_ref().is_err_and(|error| !error.is_unknown());
    let start = results.len() - results.iter().rev().take_while(has_failed).count();
    let find = |is_match: fn(&Result<Reply>) -> bool| results[start..].iter().position(is_match);
    Some(start + find(Wait::has_stopped).or_else(|| find(is_temporary))?)
}

/// Classifies a result for the metrics. An error reply counts as the client's fault whatever its code, because the
/// command or its script produced it.
fn result_of(result: &Result<Reply>) -> RequestResult {
    match result {
        Err(error) => error.result(),
        Ok(Reply::Error(_)) => RequestResult::ClientError,
        Ok(_) => RequestResult::Ok,
    }
}

/// Names the running command in the slow log.
fn describe(spec: &Spec, command: &[Bytes]) {
    trace::describe(spec.name, spec.keys(command).next().map_or(&[], |(key, _)| key), spec.has(Flag::Script));
}

async fn run(client: &mut Client, command: Vec<Bytes>, queue: &VecDeque<Vec<Bytes>>) -> Vec<Result<Reply>> {
    if let Ok(session) = client.session() {
        trace::identify(session);
    }
    let admitted = admit(client, &command).await;
    if let (None, Ok(spec)) = (client.is_sentinel, &admitted) {
        client.is_sentinel = (!spec.has(Flag::NoAuth)).then(|| spec.name == "sentinel");
    }
    match admitted {
        Err(error) => vec![Err(client.multi.refuse(&command, error))],
        Ok(spec) if client.multi.queued().is_some() && !spec.has(Flag::Immediate) => {
            vec![crate::multi::enqueue(client, spec, &command)]
        }
        Ok(spec) if pipeline::takes(spec) => pipeline::run(client, spec, command, queue).await,
        Ok(spec) => vec![run_alone(client, spec, command).await],
    }
}

/// Checks that the connection may send the command now, in the order of Redis's checks.
async fn admit(client: &Client, command: &[Bytes]) -> Result<&'static Spec> {
    let spec = table::resolve(command)?;
    describe(spec, command);
    if !spec.has(Flag::NoAuth) {
        let caller = client.session()?.caller();
        // These commands skip the check, which can fail transiently. If one of them failed, the pipelined commands
        // after it would run outside their transaction, or in the wrong database.
        if !matches!(spec.name, "multi" | "watch" | "discard" | "select") {
            caller.authorize_operation(Operation::AUTHENTICATED).await?;
        }
    }
    if is_subscriber(client) && !spec.has(Flag::Subscriber) {
        return Err(Error::new(format_args!(
            "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
            spec.name
        )));
    }
    Ok(spec)
}

/// RESP2 cannot tell replies from messages, so it restricts a connection that has subscriptions.
fn is_subscriber(client: &Client) -> bool {
    client.subscriptions.count() > 0 && !client.context().resp3
}

async fn run_alone(client: &mut Client, spec: &Spec, command: Vec<Bytes>) -> Result<Reply> {
    let args = Args(&command[1..]);
    if spec.name == "ping" {
        client.has_pinged = true;
        client.node.contact.check()?;
    }
    match spec.function {
        Function::Connection(function) => function(client, args).await,
        Function::Data(_) if spec.has(Flag::Blocking) => Box::pin(blocking::run(client, command)).await,
        Function::Data(_) if spec.name == "ping" && args.len() <= 1 && is_subscriber(client) => {
            Ok(Reply::array(["pong".into(), args.first().cloned().unwrap_or_default()]))
        }
        Function::Data(function) => {
            function(&mut Db::new(&mut Txn::empty(Timestamp::ZERO), &client.context()), args).await
        }
    }
}
