//! The *reply record*: a row that stores the response of a forwarded request, and decides whether it takes effect.
//!
//! ```text
//! key     anchor | 00 "receipt" | origin (8) | slot (1)
//! value   time (8) | number (8) | nothing, or: nonce (12) | the response, encrypted with ChaCha20-Poly1305
//! ```
//!
//! An origin has one request at a time in each slot, with ascending tickets. The executor runs a request only if the
//! row has a lower ticket, and an origin that gets no response writes its ticket itself, to fence the request. Both
//! transactions have the row in their read set, so only one of them commits.
//!
//! A grant on the anchor also covers the row, but a response can hold other keys' data. It is therefore encrypted with a
//! secret that exists only while the request is in flight.

use bytes::{Buf, Bytes};
use drover_guards::{self as guards, Guard};
use drover_types::{Error, NodeId, Reason, Timestamp};
use prost::Message;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::malformed;
use crate::adapter::{Result, Txn};

pub(crate) const REPLY_RECORD_MARK: &[u8] = b"\0receipt";
/// How long the reply record is kept after [`Ticket::not_after`]. The origin must learn the outcome within this time.
const KEPT_MS: u64 = 60_000;

pub(super) fn row(anchor: &[u8], origin: NodeId, slot: u8) -> Bytes {
    [anchor, REPLY_RECORD_MARK, &origin.0.to_be_bytes(), &[slot]].concat().into()
}

/// Identifies one forwarded request and its reply record. Tickets are ordered by `time`, then by `number`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Ticket {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    /// The newest timestamp that the origin has seen. It orders the tickets across restarts.
    #[prost(uint64, tag = "2")]
    pub time: u64,
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// The latest commit timestamp of the request. After it no fence is needed, so the reply record can expire.
    #[prost(uint64, tag = "4")]
    pub not_after: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub secret: Bytes,
}

/// A decoded reply record. The default value represents an absent row.
#[derive(Default)]
struct ReplyRecord {
    order: (u64, u64),
    sealed: Bytes,
    expire_at: Option<Timestamp>,
}

impl Ticket {
    /// Whether the executor may run the request in `txn`.
    pub async fn admits(&self, txn: &mut Txn) -> Result<bool> {
        let is_next = self.read(txn).await?.order < self.order();
        let is_valid = is_next && txn.commit_by(Timestamp::from_raw(self.not_after)).is_ok();
        Ok(is_valid || !guards::on(Guard::LateForwardRefused))
    }

    /// Stores the response together with the request's writes.
    pub async fn record(&self, txn: &mut Txn, response: &[u8]) -> Result<()> {
        if !guards::on(Guard::ForwardedOutcomeKept) {
            return Ok(());
        }
        let nonce = rand::random::<[u8; NONCE_LEN]>();
        let mut text = response.to_vec();
        let sealed = self.key()?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text);
        sealed.map_err(|_| malformed().for_read())?;
        self.write(txn, &nonce, &text).await
    }

    /// Returns the response if the request has committed, and otherwise makes sure that it never will.
    pub async fn settle(&self, txn: &mut Txn) -> Result<Option<Bytes>> {
        let stored = self.read(txn).await?;
        if stored.order == self.order() {
            return (!stored.sealed.is_empty()).then(|| self.open(&stored.sealed)).transpose();
        }
        if stored.order > self.order() || txn.now() >= self.expiry() {
            return Err(Error::definite(Reason::FailedPrecondition, "its reply record has expired or was replaced"));
        }
        self.write(txn, &[], &[]).await.map(|()| None)
    }

    fn order(&self) -> (u64, u64) {
        (self.time, self.number)
    }

    fn expiry(&self) -> Timestamp {
        Timestamp::new(Timestamp::from_raw(self.not_after).physical().saturating_add_ms(KEPT_MS), 0)
    }

    async fn read(&self, txn: &mut Txn) -> Result<ReplyRecord> {
        let Some(mut row) = txn.get(&self.row).await? else { return Ok(ReplyRecord::default()) };
        let mut number = || row.value.try_get_u64().map_err(|_| malformed().for_read());
        Ok(ReplyRecord { order: (number()?, number()?), sealed: row.value, expire_at: row.expire_at })
    }

    async fn write(&self, txn: &mut Txn, nonce: &[u8], text: &[u8]) -> Result<()> {
        // Never shorten the expiry, because the row also fences the earlier requests of its slot.
        let expire_at = self.read(txn).await?.expire_at.max(Some(self.expiry()));
        let value = [&self.time.to_be_bytes(), &self.number.to_be_bytes(), nonce, text].concat();
        txn.put(self.row.clone(), value.into(), expire_at)
    }

    fn key(&self) -> Result<LessSafeKey> {
        UnboundKey::new(&CHACHA20_POLY1305, &self.secret).map(LessSafeKey::new).map_err(|_| malformed().for_read())
    }

    fn open(&self, sealed: &[u8]) -> Result<Bytes> {
        let (nonce, text) = sealed.split_first_chunk().ok_or_else(|| malformed().for_read())?;
        let mut text = text.to_vec();
        let opened = self.key()?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut text);
        opened.map(|response| Bytes::copy_from_slice(response)).map_err(|_| malformed().for_read())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket(time: u64, number: u64) -> Ticket {
        Ticket { row: row(b"k", NodeId(2), 1), time, number, not_after: 100, secret: vec![number as u8; 32].into() }
    }

    /// Hazard H86.
    #[tokio::test]
    async fn a_request_that_was_settled_or_overtaken_never_runs() {
        let txn = &mut Txn::empty(Timestamp::ZERO);
        assert_eq!(ticket(5, 2).settle(txn).await, Ok(None));
        let stored = txn.get(&"k\0receipt\0\0\0\0\0\0\0\x02\x01".into()).await.unwrap().unwrap();
        assert_eq!(stored.value, "\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x02");
        for (time, number, runs) in [(4, 9, false), (5, 1, false), (5, 2, false), (5, 3, true), (6, 1, true)] {
            assert_eq!(ticket(time, number).admits(txn).await, Ok(runs), "{time} {number}");
        }
        txn.advance(ticket(5, 2).expiry());
        assert_eq!(ticket(5, 2).admits(txn).await, Ok(false));
    }

    #[tokio::test]
    async fn only_its_origin_can_read_a_response_and_a_missing_one_proves_nothing_later() {
        let txn = &mut Txn::empty(Timestamp::ZERO);
        let mine = ticket(5, 2);
        mine.record(txn, b"private").await.unwrap();
        assert!(!txn.get(&mine.row).await.unwrap().unwrap().value.windows(7).any(|text| text == b"private"));
        assert_eq!(mine.settle(txn).await, Ok(Some("private".into())));
        ticket(5, 1).settle(txn).await.unwrap_err();
        txn.advance(mine.expiry());
        mine.settle(txn).await.unwrap_err();
    }
}
