//! The row of a feed, the token of a batch, and what a token does to a row. Both are protobuf messages. A row's key is
//! its feed's id (8, BE).

use std::cmp::Ordering;

use bytes::Bytes;
use drover_catalog::feed::Feed;
use drover_guards::{self as guards, Guard};
use drover_types::{Detail, Error, Reason, Timestamp};
use prost::Message;

use super::{not_found, refusal};

/// How far a feed has come.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Position {
    #[prost(uint64, tag = "1")]
    ts: u64,
    /// The first key of the initial rows that remain, if any do.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub next_row: Option<Bytes>,
}

impl Position {
    /// The position before the rows from `next_row` on, or else after every change up to `ts`.
    pub fn new(ts: Timestamp, next_row: Option<Bytes>) -> Self {
        Self { ts: ts.raw(), next_row }
    }

    /// The position of a feed that has no row yet.
    pub(super) fn first(feed: &Feed) -> Self {
        Self::new(feed.at, feed.initial.then(|| feed.keys.start().clone()))
    }

    /// The oldest snapshot that the feed still needs.
    pub fn ts(&self) -> Timestamp {
        Timestamp::from_raw(self.ts)
    }
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.ts, self.next_row.is_none(), &self.next_row).cmp(&(other.ts, other.next_row.is_none(), &other.next_row))
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The stored state of a feed.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Row {
    /// Random for each takeover.
    #[prost(fixed64, tag = "1")]
    pub consumer: u64,
    /// The end of the last acknowledged batch.
    #[prost(message, required, tag = "2")]
    pub position: Position,
    /// The position that this consumer last acknowledged in a transaction with writes, if that covered any events. It
    /// may be the end of a later batch without events.
    #[prost(message, optional, tag = "3")]
    pub applied: Option<Position>,
    /// Whether no consumer has acknowledged anything yet.
    #[prost(bool, tag = "4")]
    pub is_new: bool,
}

/// A consumer's state after one batch. Only the feed's owner learns its two random numbers, so holding a token is the
/// right to acknowledge.
#[derive(Clone, PartialEq, Message)]
pub struct Token {
    /// See [`Feed::id`].
    #[prost(fixed64, tag = "1")]
    pub feed: u64,
    #[prost(fixed64, tag = "2")]
    pub(super) consumer: u64,
    /// The commit timestamp of the takeover.
    #[prost(uint64, tag = "3")]
    pub(super) opened_ts: u64,
    /// The end of the batch.
    #[prost(message, required, tag = "4")]
    pub position: Position,
    /// The end of the last batch that had events. Once that is acknowledged, the node may acknowledge `position`.
    #[prost(message, required, tag = "5")]
    pub last_events: Position,
    /// Whether this batch has events.
    #[prost(bool, tag = "6")]
    pub has_events: bool,
}

impl Token {
    /// Decodes a client's token. `key_bytes` is the limit on keys.
    ///
    /// # Errors
    /// A definite `CURSOR_INVALID`.
    pub fn parse(bytes: &Bytes, key_bytes: usize) -> Result<Self, Error> {
        // A key to resume at may be the successor of the longest key.
        let fits = |position: &Position| position.next_row.as_ref().is_none_or(|key| key.len() <= key_bytes + 1);
        let token =
            Self::decode(&bytes[..]).ok().filter(|it| it.opened_ts != 0 && fits(&it.position) && fits(&it.last_events));
        token.ok_or_else(|| {
            let message =
                "the feed's token is empty or damaged; nothing was changed; send that of a whole batch as it is";
            Error::definite(Reason::CursorInvalid, message)
        })
    }

    /// The bytes that the client gets.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Checks that the token's consumer still has the feed, and returns the acknowledged position.
    pub(super) fn acknowledged<'a>(&self, row: Option<&'a Row>) -> Result<&'a Position, Error> {
        let row = row.ok_or_else(not_found)?;
        if row.consumer != self.consumer && guards::on(Guard::FeedConsumerChecked) {
            let message = "another consumer has taken over the feed; nothing was changed; stop this one";
            return Err(refusal(Detail::FeedTakenOver, message));
        }
        Ok(&row.position)
    }

    /// Checks that a transaction's snapshot has the takeover. An earlier one would show the previous consumer.
    pub(super) fn check_snapshot(&self, start_ts: Timestamp) -> Result<(), Error> {
        if start_ts.raw() < self.opened_ts {
            let message = "the feed was opened after the snapshot; nothing was changed; run the transaction again";
            return Err(Error::definite(Reason::TxnConflict, message));
        }
        Ok(())
    }

    /// The row after an acknowledgement, if it changes. `with_writes` is set for a transaction that has writes of its
    /// own, which must not apply twice.
    pub(super) fn next_row(&self, row: Option<&Row>, with_writes: bool) -> Result<Option<Row>, Error> {
        let acknowledged = self.acknowledged(row)?;
        let applied = row.and_then(|row| row.applied.as_ref());
        if *acknowledged < self.position {
            let applies_events = with_writes && *acknowledged < self.last_events;
            let applied = if applies_events { Some(&self.position) } else { applied }.cloned();
            return Ok(Some(Row { consumer: self.consumer, position: self.position.clone(), applied, is_new: false }));
        }
        let is_repeated = self.has_events || Some(&self.position) <= applied;
        if with_writes && is_repeated && guards::on(Guard::FeedBatchAppliedOnce) {
            let message = "this batch of the feed is already acknowledged; nothing was changed; go on to the next";
            return Err(refusal(Detail::FeedAcknowledged, message));
        }
        // The node may have advanced a new feed to this position already.
        Ok(row.filter(|row| row.is_new).map(|row| Row { is_new: false, ..row.clone() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_and_the_order_of_positions() {
        let at = |ts, key: Option<&'static str>| Position::new(Timestamp::from_raw(ts), key.map(Bytes::from));
        assert!([at(5, Some("")), at(5, Some("k")), at(5, None), at(6, None)].is_sorted_by(|a, b| a < b));
        let row = Row { consumer: 2, position: at(5, Some("k")), applied: None, is_new: false };
        assert_eq!(row.encode_to_vec(), b"\t\x02\0\0\0\0\0\0\0\x12\x05\x08\x05\x12\x01k");
        let position = at(6, None);
        let last_events = at(5, None);
        let token = Token { feed: 0, consumer: 0, opened_ts: 4, position, last_events, has_events: true };
        assert_eq!(token.to_bytes(), b"\x18\x04\"\x02\x08\x06*\x02\x08\x050\x01"[..]);
        assert_eq!(Token::parse(&token.to_bytes(), 1), Ok(token));
    }

    #[test]
    fn writes_commit_once_with_the_token_of_an_empty_batch_that_follows_events() {
        let at = |ts| Position::new(Timestamp::from_raw(ts), None);
        let idle =
            |ts| Token { feed: 0, consumer: 2, opened_ts: 1, position: at(ts), last_events: at(6), has_events: false };
        let writes = true;
        let row = Row { consumer: 2, position: at(5), applied: None, is_new: true };
        let row = idle(7).next_row(Some(&row), writes).unwrap().unwrap();
        let row = idle(9).next_row(Some(&row), false).unwrap().unwrap();
        assert!(idle(7).next_row(Some(&row), writes).unwrap_err().is(Detail::FeedAcknowledged));
        assert_eq!((idle(8).next_row(Some(&row), writes), row.is_new), (Ok(None), false));
    }
}
