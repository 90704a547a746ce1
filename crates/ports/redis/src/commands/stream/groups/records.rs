//! The stored forms of a consumer and a pending entry.

use bytes::{Buf, Bytes};

use crate::Result;
use crate::rows::damaged;

/// The lowest random number for a nested map. Lower ones are reserved for the fixed maps of a stream or group.
const FIRST_RANDOM: u64 = 256;

pub(super) fn new_number() -> u64 {
    rand::random_range(FIRST_RANDOM..=u64::MAX)
}

pub(super) fn take_integer(value: &mut Bytes) -> Result<u64> {
    value.try_get_u64().map_err(|_| damaged())
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Consumer {
    pub number: u64,
    pub seen_ms: i64,
    pub pending: u64,
}

impl Consumer {
    pub fn encode(&self) -> Bytes {
        [self.number.to_be_bytes(), self.seen_ms.to_be_bytes(), self.pending.to_be_bytes()].concat().into()
    }

    pub fn decode(mut value: Bytes) -> Result<Self> {
        let mut take = || take_integer(&mut value);
        Ok(Self { number: take()?, seen_ms: take()?.cast_signed(), pending: take()? })
    }
}

/// The last delivery of an entry that is not acknowledged.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Delivery {
    pub at_ms: i64,
    pub count: u64,
    pub consumer: Bytes,
}

impl Delivery {
    pub fn encode(&self) -> Bytes {
        [&self.at_ms.to_be_bytes(), &self.count.to_be_bytes(), &self.consumer[..]].concat().into()
    }

    pub fn decode(mut value: Bytes) -> Result<Self> {
        Ok(Self { at_ms: take_integer(&mut value)?.cast_signed(), count: take_integer(&mut value)?, consumer: value })
    }

    /// After a restore, the delivery can be ahead of the cluster's time.
    pub fn idle_ms(&self, now_ms: i64) -> i64 {
        now_ms.saturating_sub(self.at_ms).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let stored = Bytes::from("\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03");
        let consumer = Consumer { number: 256, seen_ms: 2, pending: 3 };
        let delivery = Delivery { at_ms: 256, count: 2, consumer: stored.slice(16..) };
        assert_eq!([&consumer.encode(), &delivery.encode()], [&stored; 2]);
        assert!(Consumer::decode(stored.slice(..23)).is_err() && Delivery::decode(stored.slice(..15)).is_err());
        assert_eq!((Consumer::decode(stored.clone()), Delivery::decode(stored)), (Ok(consumer), Ok(delivery)));
    }
}
