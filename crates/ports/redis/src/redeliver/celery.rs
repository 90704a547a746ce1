//! Decides whether Celery still had its last task when it closed a connection.
//!
//! Its library, Kombu, stores each popped task in the hash `unacked`, through another connection and so perhaps another
//! node. If that fails, it drops the task and closes cleanly, just as it does when it shuts down. The hash cannot tell
//! the two apart, because a task also leaves it when it is acknowledged. So nodes remember the tags that they stored.

use std::collections::VecDeque;
use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::peers::{self, Question};
use crate::{Node, Reply};

/// A delivery tag is a UUID.
type Tag = [u8; 36];
const MAX_TAGS: usize = 16 << 10;
/// How much of a message's end is searched for its properties.
const PROPERTIES_BYTES: usize = 4 << 10;

/// The latest tags that clients have stored through this node.
#[derive(Default)]
pub(crate) struct StoredTags(Mutex<VecDeque<(Tag, Instant)>>);

impl StoredTags {
    /// Takes note of a committed transaction of these two commands, if it is Kombu's `ZADD` and `HSET`.
    pub fn note(&self, first: &[Bytes], second: &[Bytes]) {
        if let ([_, _, _, member], [name, _, field, _]) = (first, second)
            && name.eq_ignore_ascii_case(b"hset")
            && member == field
            && let Ok(tag) = Tag::try_from(&field[..])
        {
            let mut tags = self.0.lock();
            tags.truncate(MAX_TAGS - 1);
            tags.push_front((tag, Instant::now()));
        }
    }

    /// How long ago the tag was stored, or `u64::MAX`.
    pub fn age_us(&self, tag: &[u8]) -> u64 {
        let tags = self.0.lock();
        tags.iter().find(|(one, _)| one[..] == *tag).map_or(u64::MAX, |(_, at)| at.elapsed().as_micros() as u64)
    }
}

/// The delivery tag of a message, if it is a task.
pub(super) fn tag_of(message: &[u8]) -> Option<Tag> {
    let end = String::from_utf8_lossy(&message[message.len().saturating_sub(PROPERTIES_BYTES)..]);
    let (_, rest) = end.rsplit_once(r#""delivery_tag": ""#).filter(|_| end.contains(r#""correlation_id": "#))?;
    rest.as_bytes().first_chunk().copied()
}

#[derive(Clone, Copy)]
pub(super) struct Task {
    tag: Tag,
    popped_at: Instant,
}

impl Task {
    /// The task in the reply of a `BRPOP`, if it has one.
    pub fn of(reply: &Reply) -> Option<Self> {
        let Reply::Array(items) = reply else { return None };
        let [_, Reply::Bulk(message)] = &items[..] else { return None };
        Some(Self { tag: tag_of(message)?, popped_at: Instant::now() })
    }

    /// Whether some node has stored the task since its pop. A task that was restored to its queue keeps its tag.
    pub async fn is_stored(self, node: &Node) -> bool {
        let (age, answers) = (self.popped_at.elapsed(), FuturesUnordered::new());
        for peer in [node.config.node.id].into_iter().chain(node.host.peers()) {
            answers.push(peers::ask::<u64>(node, peer, Question::StoredTag(self.tag.to_vec())));
        }
        answers.any(|answer| ready(matches!(answer, Ok(Some(us)) if Duration::from_micros(us) < age))).await
    }
}
