//! Lets the adapter forward a step to the node that leads its queue's rows. A step that fails there runs again on its
//! *origin*, the node that received the request.

use std::sync::Arc;

use bytes::Bytes;
use drover_front::Session;
use drover_kit::adapter::{Command, Forwardable, ForwardedCommand, Store, Txn};
use drover_types::{Error, Reason};
use futures::future::BoxFuture;
use prost::Message;

use super::{Driver, Invocation, Run};
use crate::Reply;
use crate::sqs::environment::Environment;
use crate::sqs::operations::{self, Operation, Progress, Step};
use crate::sqs::request::Request;

#[derive(Clone, PartialEq, Message)]
struct Input {
    #[prost(string, tag = "1")]
    operation: String,
    /// JSON.
    #[prost(bytes = "bytes", tag = "2")]
    body: Bytes,
    #[prost(string, tag = "3")]
    region: String,
    /// [`Progress::Idle`] instead of [`Progress::Start`].
    #[prost(bool, tag = "4")]
    is_idle: bool,
    #[prost(bool, tag = "5")]
    is_parked: bool,
}

/// A [`Step`]. The default is [`Step::Skipped`].
#[derive(Clone, PartialEq, Message)]
struct Output {
    /// JSON.
    #[prost(bytes = "bytes", optional, tag = "1")]
    reply: Option<Bytes>,
    #[prost(uint64, optional, tag = "2")]
    wait_ms: Option<u64>,
    #[prost(uint64, tag = "3")]
    retry_ms: u64,
}

/// Whether an operation can be forwarded. Only those on messages can, since they keep no progress between steps and
/// return no URL.
pub(super) fn is_forwardable(operation: &Operation) -> bool {
    let name = operation.name.trim_end_matches("Batch");
    matches!(name, "SendMessage" | "ReceiveMessage" | "DeleteMessage" | "ChangeMessageVisibility")
}

impl Forwardable for Run {
    fn user(&self) -> &Session {
        &self.driver.user
    }

    fn encode(&self, _: bool) -> Bytes {
        let Request { operation, body, region, .. } = &self.driver.request;
        let input = Input {
            operation: operation.name.into(),
            body: serde_json::to_vec(body).expect("a body has only string keys").into(),
            region: region.clone(),
            is_idle: matches!(self.progress, Progress::Idle),
            is_parked: self.is_parked,
        };
        input.encode_to_vec().into()
    }
}

pub(super) fn read_step(output: Bytes) -> Option<Step> {
    Some(match Output::decode(output).ok()? {
        Output { reply: Some(json), .. } => Step::Reply(serde_json::from_slice(&json).ok()?),
        Output { wait_ms: Some(wait_ms), retry_ms, .. } => Step::Empty { wait_ms, retry_ms },
        _ => Step::Skipped,
    })
}

/// Runs other nodes' steps. Never returns.
pub(super) async fn execute(store: &Arc<Store>) {
    let kept = Arc::clone(store);
    store.execute_forwarded(Arc::new(move |user, input| open(&kept, user, input))).await;
}

fn open(store: &Arc<Store>, user: &Session, input: Bytes) -> Option<ForwardedCommand> {
    let Input { operation, body, region, is_idle, is_parked } = Input::decode(input).ok()?;
    let operation = operations::find(&operation)?;
    let body = serde_json::from_slice(&body).ok()?;
    let rights = user.caller().current_permissions().ok()?;
    let environment = Environment::default();
    let invocation = Invocation { operation, body, endpoint: String::new(), region, environment };
    let driver = Driver::new(store, user.clone(), rights, invocation).ok()?;
    let progress = if is_idle { Progress::Idle } else { Progress::Start };
    Some(ForwardedCommand::new(driver.actor.clone(), Forwarded(Run { driver: driver.into(), progress, is_parked })))
}

/// A step of another node's request.
struct Forwarded(Run);

impl Command<Option<Bytes>> for Forwarded {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Option<Bytes>>> {
        let Run { driver, progress, is_parked } = &self.0;
        let returned = || Error::definite(Reason::Unavailable, "the step must run on its origin");
        Box::pin(async move {
            driver.authorize().await.map_err(|_| returned())?;
            let output = match operations::step(txn, &driver.request, progress).await {
                _ if driver.request.environment.has_tried_target() => return Err(returned()),
                Err(_) | Ok(Step::Continue(_)) => return Err(returned()),
                Ok(Step::Empty { .. }) if *is_parked => return Ok(None),
                Ok(Step::Empty { wait_ms, retry_ms }) => Output { reply: None, wait_ms: Some(wait_ms), retry_ms },
                Ok(Step::Reply(reply)) => Output { reply: Some(Reply::from(reply).0.into()), ..Output::default() },
                Ok(Step::Skipped) => Output::default(),
            };
            Ok(Some(output.encode_to_vec().into()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_have_these_bytes() {
        let input =
            Input { operation: "o".into(), body: "b".into(), region: "r".into(), is_idle: true, is_parked: true };
        assert_eq!(input.encode_to_vec(), b"\x0a\x01o\x12\x01b\x1a\x01r\x20\x01\x28\x01");
        let output = Output { reply: Some("r".into()), wait_ms: Some(0), retry_ms: 2 };
        assert_eq!(output.encode_to_vec(), b"\x0a\x01r\x10\0\x18\x02");
    }
}
