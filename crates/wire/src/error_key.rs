//! Carries the key that a group's error names from one node to another.

use std::ops::Range;

use drover_kv::named_key::{put_key, take_key};
use drover_kv::{Error, Reason};

use crate::proto::v1;

/// Leaves the message as a node of any release writes it.
pub(crate) fn encode(error: &mut Error) -> Option<v1::ErrorKey> {
    take_key(error).map(|key| v1::ErrorKey { start: key.start as u64, end: key.end as u64 })
}

pub(crate) fn decode(mut error: Error, key: Option<v1::ErrorKey>) -> Error {
    if let Some(key) = key.map(|key| key.start as usize..key.end as usize).or_else(|| before_0_5(&error)) {
        put_key(&mut error, key);
    }
    error
}

/// Finds the key in the sentences of the releases that send no position.
fn before_0_5(Error { reason, message, .. }: &Error) -> Option<Range<usize>> {
    let after =
        |lead: &str| Some(message.find(lead)? + lead.len()..message.rfind("; nothing was").unwrap_or(message.len()));
    match reason {
        Reason::Locked => after(" holds a lock on "),
        Reason::TxnConflict => message.rfind(" changed at ").map(|end| 0..end).or_else(|| after(" has reserved ")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use drover_kv::named_key::name_key;

    use super::*;
    use crate::{decode_group_response, encode_group_response};

    #[test]
    fn the_key_arrives_in_any_sentence_and_in_those_of_older_nodes() {
        for (reason, sentence, is_released) in [
            (Reason::TxnConflict, "reworded, with KEY inside", false),
            (Reason::TxnConflict, "KEY changed at 1.0, after the snapshot", true),
            (Reason::TxnConflict, "transaction 1 has reserved KEY; nothing was changed", true),
            (Reason::Locked, "transaction 1 holds a lock on KEY; nothing was changed", true),
        ] {
            let error = Error::definite(reason, sentence.replace("KEY", &name_key("a›".as_bytes())));
            let mut response = encode_group_response(Err(error.clone()));
            response.error_key.take_if(|_| is_released);
            assert_eq!(decode_group_response(response).unwrap_err(), error);
        }
    }

    #[test]
    fn a_position_outside_the_message_is_harmless() {
        for (start, end, expected) in [(2, 9, "é‹k›"), (1, 3, "ék"), (3, 2, "ék"), (7, 9, "ék")] {
            assert_eq!(
                decode(Error::definite(Reason::Locked, "ék"), Some(v1::ErrorKey { start, end })).message,
                expected
            );
        }
    }
}
