//! A fuzz entry point for the tokens and rows of feeds. Not part of the API.

use bytes::Bytes;
use drover_types::Timestamp;
use prost::Message;

use super::position::{Position, Row, Token};

/// Whether the bytes are a row with a length prefix, and then a token.
///
/// # Panics
/// If the token does not round-trip, or if acknowledging it lowers the row's position or changes its consumer.
pub fn feed_ack(mut bytes: &[u8]) -> bool {
    let Ok(row) = Row::decode_length_delimited(&mut bytes) else { return false };
    let Ok(token) = Token::parse(&Bytes::copy_from_slice(bytes), 16) else { return false };
    assert_eq!(Token::parse(&token.to_bytes(), 16).as_ref(), Ok(&token));
    for with_writes in [false, true] {
        if let Ok(Some(next)) = token.next_row(Some(&row), with_writes) {
            assert!(next.position >= row.position && next.consumer == row.consumer);
        }
    }
    true
}

/// Seeds for [`feed_ack`].
pub fn feed_acks() -> Vec<Vec<u8>> {
    let at = |ts, key: Option<&'static str>| Position::new(Timestamp::from_raw(ts), key.map(Bytes::from));
    let row = Row { consumer: 2, position: at(5, Some("k")), applied: Some(at(5, Some("a"))), is_new: false };
    let position = at(7, None);
    let last_events = at(6, None);
    let token = Token { feed: 1, consumer: 2, opened_ts: 4, position, last_events, has_events: false };
    vec![[row.encode_length_delimited_to_vec(), token.encode_to_vec()].concat()]
}
