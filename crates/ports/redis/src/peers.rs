//! The RPCs between the Redis ports of a cluster's nodes.
//!
//! Questions and answers are protobuf messages, so a later release can add fields. The node that asks has authorized its
//! client, and the one that answers checks nothing.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_types::{Error, NodeId, Reason};
use prost::{Message, Oneof};

use crate::dispatch::Claim;
use crate::redeliver::task;
use crate::{Node, pubsub, script, sentinel, tracking};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Question {
    /// The changes of the subscriptions after a position. The answer is a `pubsub::ledger::Page`.
    #[prost(uint64, tag = "1")]
    Subscriptions(u64),
    /// The connections with these ids, or all if the list is empty. The answer is a
    /// [`Listing`](crate::registry::Listing).
    #[prost(message, tag = "2")]
    Clients(Ids),
    /// The answer is the number of connections that were closed.
    #[prost(message, tag = "3")]
    Kill(Ids),
    /// The answer is whether the client was blocked.
    #[prost(message, tag = "4")]
    Unblock(Unblock),
    /// The answer is a [`Killed`](script::kill::Killed).
    #[prost(message, tag = "5")]
    KillScript(()),
    /// The answer is the other node's report.
    #[prost(message, tag = "6")]
    Sentinel(sentinel::Report),
    /// The answer is the number of bytes that were paid.
    #[prost(message, tag = "7")]
    Claim(Claim),
    /// The answer is how many microseconds ago Celery stored this delivery tag, or `u64::MAX`.
    #[prost(bytes, tag = "8")]
    StoredTag(Vec<u8>),
    /// The answer is whether the node has read `notify-keyspace-events` again.
    #[prost(message, tag = "9")]
    ReloadNotifications(()),
    /// The answer is whether the target exists.
    #[prost(message, tag = "10")]
    Invalidate(tracking::Delivery),
    /// The answer is a [`task::Report`]. It replaces `StoredTag` from cluster version 0.9.
    #[prost(message, tag = "11")]
    Task(task::Tags),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Ids {
    #[prost(int64, repeated, tag = "1")]
    pub ids: Vec<i64>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Unblock {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(bool, tag = "2")]
    pub with_error: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(oneof = "Question", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    question: Option<Question>,
}

/// Asks any node, including this one. Returns `None` as [`Host::ask`](crate::Host::ask) does.
pub(crate) async fn ask<A: Message + Default>(node: &Node, to: NodeId, question: Question) -> Result<Option<A>, Error> {
    let request = Request { question: Some(question) }.encode_to_vec().into();
    let answer = match to == node.config.node.id {
        true => Some(answer(node, to, request).await?),
        false => node.host.ask(to, request, Instant::now() + TIMEOUT).await?,
    };
    answer.map(|answer| A::decode(answer).map_err(|_| malformed())).transpose()
}

pub(crate) async fn answer(node: &Node, from: NodeId, request: Bytes) -> Result<Bytes, Error> {
    let question = Request::decode(request).ok().and_then(|request| request.question).ok_or_else(malformed)?;
    Ok(Bytes::from(match question {
        Question::Subscriptions(position) => pubsub::changes(node, from, position).await.encode_to_vec(),
        Question::Clients(Ids { ids }) => node.clients.list(&ids).encode_to_vec(),
        Question::Kill(Ids { ids }) => node.clients.kill(&ids).encode_to_vec(),
        Question::Unblock(Unblock { id, with_error }) => node.clients.unblock(id, with_error).encode_to_vec(),
        Question::Invalidate(delivery) => tracking::receive(node, delivery).encode_to_vec(),
        Question::KillScript(()) => script::kill::here().encode_to_vec(),
        Question::Sentinel(report) => sentinel::answer(node, &report).encode_to_vec(),
        Question::Claim(claim) => node.space.answer(&claim).encode_to_vec(),
        Question::StoredTag(tag) => {
            node.redelivery.stored_tags.stored_at(&tag).map_or(u64::MAX, task::age_us).encode_to_vec()
        }
        Question::Task(tags) => task::Report::of(node, &tags).encode_to_vec(),
        Question::ReloadNotifications(()) => {
            // The background task retries if this read fails or is cancelled.
            node.notifications.may_be_stale.notify_one();
            Box::pin(node.notifications.reload(node)).await.is_ok().encode_to_vec()
        }
    }))
}

fn malformed() -> Error {
    Error::definite(
        Reason::Internal,
        "a message between the Redis ports of two nodes is malformed; nothing was changed",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::{Listed, Listing};

    #[test]
    fn the_messages_have_these_bytes() {
        let user = Some("u".into());
        let names = vec!["k".into()];
        let delivery = tracking::Delivery { target: 1, user, lease: 2, renews: true, names, flushes: true };
        for (question, bytes) in [
            (Question::Subscriptions(7), &b"\x08\x07"[..]),
            (Question::Clients(Ids { ids: vec![] }), b"\x12\0"),
            (Question::Kill(Ids { ids: vec![1, 2] }), b"\x1a\x04\x0a\x02\x01\x02"),
            (Question::Unblock(Unblock { id: 3, with_error: true }), b"\x22\x04\x08\x03\x10\x01"),
            (Question::Invalidate(delivery), b"\x52\x0e\x08\x01\x12\x01u\x18\x02\x20\x01\x2a\x01k\x30\x01"),
            (Question::KillScript(()), b"\x2a\0"),
            (Question::Sentinel(sentinel::Report::default()), b"\x32\0"),
            (Question::ReloadNotifications(()), b"\x4a\0"),
            (Question::StoredTag(vec![7]), b"\x42\x01\x07"),
            (Question::Task(task::Tags { tag: vec![7], previous: vec![8] }), b"\x5a\x06\x0a\x01\x07\x12\x01\x08"),
            (
                Question::Claim(Claim {
                    keyspace: 1,
                    ids: vec![2],
                    bytes: 3,
                    stores: true,
                    database: Some(4),
                    is_runaway: true,
                }),
                b"\x3a\x14\x08\x01\x12\x08\x02\0\0\0\0\0\0\0\x18\x03\x20\x01\x28\x04\x30\x01",
            ),
        ] {
            assert_eq!(Request { question: Some(question) }.encode_to_vec(), bytes);
        }
        let user = Some("u".into());
        let remote = "r".into();
        let local = "l".into();
        let line = "x".into();
        let listing = Listing { clients: vec![Listed { id: 1, user, remote, local, is_subscriber: true, line }] };
        assert_eq!(listing.encode_to_vec(), b"\x0a\x10\x08\x01\x12\x01u\x1a\x01r\x22\x01l\x28\x01\x32\x01x");
    }
}
