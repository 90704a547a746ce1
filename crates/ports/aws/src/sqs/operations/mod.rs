//! The table of operations. Each is a function of a transaction that returns the request's next [`Step`].

mod batch;
mod echoed;
mod listing;
mod queues;
mod receipts;
mod receive;
mod send;
mod tags;
mod tasks;

use drover_kit::adapter::{Purpose, Txn};
use futures::future::BoxFuture;
use listing::Listing;
use receipts::Action;
pub(crate) use receipts::delivery_keys;
use serde_json::{Map, Value};

use crate::Result;
use crate::sqs::queue::MessageCounter;
use crate::sqs::request::Request;

/// The grants that an operation needs on its queue.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Grants {
    /// The operation names no queue.
    None,
    Either,
    Read,
    Write,
    Both,
}

/// Whose rights apply to the rows, once the grants are checked.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Actor {
    User,
    /// The node's own rights, for operations that touch other queues: to move dead letters, or to find what the user
    /// may list.
    Node,
}

/// What the earlier transactions of a request have found.
#[derive(Clone)]
pub(crate) enum Progress {
    Start,
    Counting(MessageCounter),
    Listing(Listing),
    /// A long poll has waited without getting a message.
    Idle,
}

pub(crate) enum Step {
    Reply(Value),
    Continue(Progress),
    /// A receive has skipped rows without finding a message, and should run again at once.
    Skipped,
    /// Nothing is due. The receive may last `wait_ms` in all, and should try again in `retry_ms`.
    Empty {
        wait_ms: u64,
        retry_ms: u64,
    },
}

impl Step {
    fn done() -> Self {
        Self::Reply(Map::new().into())
    }
}

pub(crate) struct Operation {
    pub name: &'static str,
    pub grants: Grants,
    pub actor: Actor,
    purpose: Purpose,
    run: for<'a> fn(&'a mut Txn, &'a Request, &'a Progress) -> BoxFuture<'a, Result<Step>>,
}

macro_rules! operations {
    ($($name:ident $grants:ident $actor:ident $purpose:ident $run:path $(, $argument:expr)?;)+) => {
        &[$(Operation {
            name: stringify!($name),
            grants: Grants::$grants,
            actor: Actor::$actor,
            purpose: Purpose::$purpose,
            run: |txn, request, progress| Box::pin($run(txn, request, progress $(, $argument)?)),
        }),+]
    };
}

pub(crate) static OPERATIONS: &[Operation] = operations! {
    SendMessage                   Write   User  Adds      send::one;
    SendMessageBatch              Write   User  Adds      send::many;
    ReceiveMessage                Both    Node  Takes     receive::run;
    DeleteMessage                 Both    User  Finishes  receipts::one, Action::Delete;
    DeleteMessageBatch            Both    User  Finishes  receipts::many, Action::Delete;
    ChangeMessageVisibility       Both    User  Finishes  receipts::one, Action::Change;
    ChangeMessageVisibilityBatch  Both    User  Finishes  receipts::many, Action::Change;
    CreateQueue                   Write   User  Adds      queues::create;
    DeleteQueue                   Write   User  Finishes  queues::delete;
    PurgeQueue                    Write   User  Finishes  queues::purge;
    GetQueueUrl                   Either  User  Frees     queues::url;
    GetQueueAttributes            Read    User  Frees     queues::attributes;
    SetQueueAttributes            Write   User  Adds      queues::set_attributes;
    ListQueues                    None    Node  Frees     listing::queues;
    ListDeadLetterSourceQueues    Read    Node  Frees     listing::sources;
    TagQueue                      Write   User  Adds      tags::add;
    UntagQueue                    Write   User  Frees     tags::remove;
    ListQueueTags                 Read    User  Frees     tags::list;
    StartMessageMoveTask          Both    Node  Adds      tasks::start;
    CancelMessageMoveTask         Both    User  Frees     tasks::cancel;
    ListMessageMoveTasks          Read    User  Frees     tasks::list;
};

pub(crate) fn find(name: &str) -> Option<&'static Operation> {
    OPERATIONS.iter().find(|operation| operation.name == name)
}

/// Runs one step. A step that fails has no effect.
pub(crate) async fn step(txn: &mut Txn, request: &Request, progress: &Progress) -> Result<Step> {
    txn.admit_as(request.operation.purpose);
    let savepoint = txn.savepoint();
    let result = (request.operation.run)(txn, request, progress).await;
    // On success the savepoint is left to end with the job. Releasing it here would also release the memory charge of
    // the reply.
    if result.is_err() {
        txn.rollback(savepoint);
    }
    result
}

/// Adds a map to a response. SQS omits empty ones.
fn add_map(response: &mut Value, name: &str, members: Map<String, Value>) {
    if !members.is_empty() {
        response[name] = members.into();
    }
}

/// The attributes that have a value and are among `names`.
fn select(attributes: Vec<(&str, Option<String>)>, names: &[&str]) -> Map<String, Value> {
    let wanted = attributes.into_iter().filter(|(name, _)| names.contains(&"All") || names.contains(name));
    wanted.filter_map(|(name, value)| Some((name.to_owned(), value?.into()))).collect()
}
