//! Recognizes Celery's tasks, and remembers which of them its workers have stored through this node.
//!
//! Celery's library, Kombu, stores each popped task in the hash `unacked`, under its *delivery tag*. It does so through
//! another connection, and so perhaps another node. The hash cannot say whether that has happened, because a task
//! leaves it when it is acknowledged.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::libraries::parse_object;

/// A delivery tag is a UUID.
pub(super) type Tag = [u8; 36];
/// A task takes two entries: its store and its acknowledgement.
const MAX_ENTRIES: usize = 32 << 10;

#[derive(Deserialize)]
struct Message<'a> {
    #[serde(borrow)]
    properties: Properties<'a>,
}

#[derive(Deserialize)]
struct Properties<'a> {
    #[serde(borrow)]
    delivery_tag: &'a RawValue,
    /// Events and remote control commands have none.
    correlation_id: Option<IgnoredAny>,
    /// How celery-node spells it.
    #[serde(rename = "correlationId")]
    camel_case_correlation_id: Option<IgnoredAny>,
}

pub(super) fn is_task(message: &[u8]) -> bool {
    parse_task(message).is_some()
}

/// The delivery tag of a message, if it is a task.
pub(super) fn tag_of(message: &[u8]) -> Option<Tag> {
    parse_task(message)?
}

/// Returns `None` unless the message is a task, and then its tag if that is as long as a UUID.
fn parse_task(message: &[u8]) -> Option<Option<Tag>> {
    let parse = |json: &[u8]| {
        let Message { properties } = parse_object(json)?;
        properties.correlation_id.or(properties.camel_case_correlation_id)?;
        Some(Tag::try_from(properties.delivery_tag.get().trim_matches('"').as_bytes()).ok())
    };
    parse(message).or_else(|| {
        // Python writes these two numbers, as in a task's time limit, although JSON does not have them.
        let text = str::from_utf8(message).ok().filter(|text| text.contains("Infinity") || text.contains("NaN"))?;
        parse(text.replace("Infinity", "0").replace("NaN", "0").as_bytes())
    })
}

/// The latest tags that clients have sent to this node, newest first.
#[derive(Default)]
pub(crate) struct StoredTags(Mutex<VecDeque<Entry>>);

struct Entry {
    tag: Tag,
    at: Instant,
    /// False while the store runs, and after it has failed.
    is_stored: bool,
}

impl StoredTags {
    /// Takes note of a transaction that is about to run. Returns the tag if it is Kombu's store, whose success the
    /// caller must [note](StoredTags::note_stored).
    pub fn note_transaction(&self, first: &[Bytes], second: &[Bytes]) -> Option<Tag> {
        let (member, field, is_acknowledgement) = match (first, second) {
            ([_, _, _, member], [name, _, field, _]) if name.eq_ignore_ascii_case(b"hset") => (member, field, false),
            ([_, _, member], [name, _, field]) if name.eq_ignore_ascii_case(b"hdel") => (member, field, true),
            _ => return None,
        };
        let tag = Tag::try_from(&field[..]).ok().filter(|_| member == field)?;
        let mut entries = self.0.lock();
        entries.truncate(MAX_ENTRIES - 1);
        // An acknowledgement follows a store, which the node may have forgotten during a long task.
        entries.push_front(Entry { tag, at: Instant::now(), is_stored: is_acknowledgement });
        (!is_acknowledgement).then_some(tag)
    }

    pub fn note_stored(&self, tag: Tag) {
        if let Some(entry) = self.0.lock().iter_mut().find(|entry| entry.tag == tag) {
            entry.at = Instant::now();
            entry.is_stored = true;
        }
    }

    /// When the tag was last stored.
    pub fn stored_at(&self, tag: &[u8]) -> Option<Instant> {
        self.latest(tag, true)
    }

    /// When the latest store of the tag began that has not succeeded.
    pub(super) fn attempted_at(&self, tag: &[u8]) -> Option<Instant> {
        self.latest(tag, false)
    }

    fn latest(&self, tag: &[u8], is_stored: bool) -> Option<Instant> {
        let entries = self.0.lock();
        entries.iter().find(|entry| entry.tag[..] == *tag && entry.is_stored == is_stored).map(|entry| entry.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAG: &str = "1bfbc086-b020-40cb-af18-c22650d4b3ab";

    #[test]
    fn a_task_is_recognized_however_its_json_is_written() {
        for (message, is_found) in [
            (r#"{"body": "", "properties": {"correlation_id": "1", "delivery_tag": "TAG"}}"#, true),
            (r#"{"properties":{"delivery_tag":"TAG","correlationId":"1"}}"#, true),
            (r#" { "properties" : { "delivery_tag" : "TAG" , "correlation_id" : 1 } , "body" : "PADDING" }"#, true),
            (r#"{"headers": [-Infinity, NaN], "properties": {"correlation_id": "1", "delivery_tag": "TAG"}}"#, true),
            (r#"{"properties": {"delivery_tag": "TAG"}}"#, false),
            (r#"{"log": {"properties": {"correlation_id": "1", "delivery_tag": "TAG"}}}"#, false),
            (r#"{"properties": {"correlation_id": "1", "delivery_tag": "TAG"}} and more"#, false),
            (r#"[{"correlation_id": "1", "delivery_tag": "TAG"}]"#, false),
        ] {
            let json = message.replace("TAG", TAG).replace("PADDING", &"a".repeat(10_000));
            assert_eq!(tag_of(json.as_bytes()).map(Vec::from), is_found.then(|| TAG.into()), "{message}");
        }
        assert!(is_task(br#"{"properties": {"correlation_id": "1", "delivery_tag": 7}}"#));
    }

    #[test]
    fn a_tag_is_stored_once_its_store_succeeds_or_it_is_acknowledged() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.replace("TAG", TAG))));
        let state =
            |tags: &StoredTags| [tags.attempted_at(TAG.as_bytes()).is_some(), tags.stored_at(TAG.as_bytes()).is_some()];
        let tags = StoredTags::default();
        assert_eq!(tags.note_transaction(&words("ZADD index 1 other"), &words("HSET unacked TAG task")), None);
        assert_eq!(state(&tags), [false, false]);
        let tag = tags.note_transaction(&words("ZADD index 1 TAG"), &words("HSET unacked TAG task")).unwrap();
        assert_eq!(state(&tags), [true, false]);
        tags.note_stored(tag);
        assert_eq!(state(&tags), [false, true]);

        let tags = StoredTags::default();
        assert_eq!(tags.note_transaction(&words("ZREM index TAG"), &words("HDEL unacked TAG")), None);
        assert_eq!(state(&tags), [false, true]);
    }
}
