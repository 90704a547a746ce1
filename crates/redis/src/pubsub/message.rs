//! The row of a published message.
//!
//! The key is `00 00 m` and an id that ascends within a transaction. The value is the channel's length in 2 big-endian
//! bytes, the channel and the payload. The length's top bit marks a shard channel, from cluster version 0.5 on.

use bytes::{Buf, Bytes};
use drover_adapter::node::Txn;

use super::topic::Mode;
use crate::Result;

pub(super) const PREFIX: &[u8] = b"\0\0m";
/// The TTL of a message's row. A slow feed still gets the message, because a watch reports expired rows until they are
/// garbage-collected.
const TTL_MS: u64 = 1000;
const SHARD_BIT: u16 = 1 << 15;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Message {
    /// Never a pattern.
    pub mode: Mode,
    pub channel: Bytes,
    pub payload: Bytes,
}

impl Message {
    pub fn write(&self, txn: &mut Txn) -> Result<()> {
        let key = [PREFIX, &txn.unique_id()].concat();
        Ok(txn.put_for(key.into(), self.encode(), TTL_MS)?)
    }

    fn encode(&self) -> Bytes {
        let length = u16::try_from(self.channel.len()).expect("a channel's name is short");
        let length = if self.mode == Mode::Shard { length | SHARD_BIT } else { length };
        [&length.to_be_bytes()[..], &self.channel, &self.payload].concat().into()
    }

    /// Copies the value, which would otherwise keep a whole page of events in memory.
    pub fn decode(mut value: &[u8]) -> Option<Self> {
        let header = value.try_get_u16().ok()?;
        let (length, mode) =
            (usize::from(header & !SHARD_BIT), if header < SHARD_BIT { Mode::Channel } else { Mode::Shard });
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
