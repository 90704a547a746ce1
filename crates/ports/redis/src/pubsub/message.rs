//! The row of a published message.
//!
//! The key is `00 00 m` and an id that ascends within a transaction. The value is the channel's length in 2 big-endian
//! bytes, the channel and the payload. The length's top bit marks a shard channel.
//!
//! The next two bits mark a keyspace notification for the `__keyspace` and the `__keyevent` channel. It has
//! the event's name in place of the channel, and the key as its payload.

use bytes::{Buf, Bytes};
use drover_kit::adapter::Txn;

use super::topic::Mode;
use crate::Result;

pub(super) const PREFIX: &[u8] = b"\0\0m";
/// The TTL of a message's row. A slow watcher still gets the message, because a watch reports expired rows until they are
/// garbage-collected.
const TTL_MS: u64 = 1000;
const SHARD_BIT: u16 = 1 << 15;
const EVENT_BITS: [u16; 2] = [1 << 14, 1 << 13];
/// What a quota counts for a notification besides its name and key.
const ROW_BYTES: usize = 47;

/// Writes a keyspace notification for one or both channels, and returns the size of its row.
pub(crate) fn write_event(txn: &mut Txn, name: &str, key: &[u8], channels: [bool; 2]) -> Result<usize> {
    let bits: u16 = EVENT_BITS.into_iter().zip(channels).map(|(bit, is_set)| bit * u16::from(is_set)).sum();
    let value = [&(bits | name.len() as u16).to_be_bytes()[..], name.as_bytes(), key].concat();
    write(txn, value.into()).map(|()| ROW_BYTES + name.len() + key.len())
}

pub(super) fn write(txn: &mut Txn, value: Bytes) -> Result<()> {
    let key = [PREFIX, &txn.unique_id()].concat();
    Ok(txn.put_for(key.into(), value, TTL_MS)?)
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Message {
    /// Never a pattern.
    pub mode: Mode,
    pub channel: Bytes,
    pub payload: Bytes,
}

impl Message {
    pub fn encode(&self) -> Bytes {
        let length = u16::try_from(self.channel.len()).expect("a channel's name is short");
        let length = if self.mode == Mode::Shard { length | SHARD_BIT } else { length };
        [&length.to_be_bytes()[..], &self.channel, &self.payload].concat().into()
    }

    /// The messages of a row in `database`, and the key if they are notifications.
    pub fn expand(mut value: &[u8], database: u8) -> Option<(Vec<Self>, Option<Bytes>)> {
        let message = Self::decode(value)?;
        let header = value.get_u16();
        if EVENT_BITS.iter().all(|bit| header & bit == 0) {
            return Some((vec![message], None));
        }
        let Self { mode, channel: event, payload: key } = message;
        let forms = [("keyspace", &key, &event), ("keyevent", &event, &key)].into_iter().zip(EVENT_BITS);
        let messages = forms.filter(|(_, bit)| header & bit != 0).map(|((form, name, payload), _)| {
            let channel = [format!("__{form}@{database}__:").as_bytes(), &name[..]].concat().into();
            Self { mode, channel, payload: payload.clone() }
        });
        Some((messages.collect(), Some(key.clone())))
    }

    /// Copies the value, which would otherwise keep a whole page of events in memory.
    fn decode(mut value: &[u8]) -> Option<Self> {
        let header = value.try_get_u16().ok()?;
        let length = usize::from(header % EVENT_BITS[1]);
        let mode = if header < SHARD_BIT { Mode::Channel } else { Mode::Shard };
        let mut payload = Bytes::copy_from_slice(value);
        (length <= payload.len()).then(|| Self { mode, channel: payload.split_to(length), payload })
    }

    pub fn bytes(&self) -> usize {
        self.channel.len() + self.payload.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_these_bytes() {
        let message = Message { mode: Mode::Channel, channel: "news".into(), payload: "hi".into() };
        let sharded = Message { mode: Mode::Shard, ..message.clone() };
        assert_eq!(sharded.encode(), b"\x80\x04newshi"[..]);
        assert_eq!(Message::decode(&sharded.encode()), Some(sharded));
        assert_eq!(message.encode(), b"\0\x04newshi"[..]);
        assert_eq!(Message::decode(b"\0\x04newshi"), Some(message));
        assert_eq!([Message::decode(b"\0"), Message::decode(b"\0\x04new")], [None, None]);
    }
}
