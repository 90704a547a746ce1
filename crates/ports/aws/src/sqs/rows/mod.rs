//! How queues are stored.
//!
//! `Q` is the queue's name and `00 01`. `G` is `Q`, the letter `g` and the generation. Numbers in keys have eight bytes,
//! big-endian. Times are milliseconds of cluster time since 1970.
//!
//! | Key | Value | Expires |
//! |---|---|---|
//! | `00 00 m Q` | Empty: the queue may have a running task | never |
//! | `Q` | [`QueueMeta`] | never |
//! | `Q 00 "receipt" …` | The adapter's reply record of a forwarded request | soon |
//! | `Q e` | The attributes that are only reported, in the form of [`Tags`] | never |
//! | `Q m` | The latest [`Task`]s, newest first | never |
//! | `Q t` | [`Tags`] | never |
//! | `G b sequence` | [`Message`], written once | with the message |
//! | `G s sequence` | [`Delivery`], from the first receive on | with the message |
//! | `G d time sequence` | Standard: whether the message has a delivery. FIFO: a copy of the [`Group`] | with either |
//! | `G g group 00` | [`Group`] | with its last message |
//! | `G m group 00 sequence` | When the message's delay ends | with the message |
//! | `G u scope 00 id` | [`Sent`]. The scope is a group, or empty | after five minutes |
//! | `G a id` | [`Attempt`] | after five minutes |
//! | `G v id` | `true`: a revert has returned the message with this id | with the old message |
//! | `G r` | The [`Ranges`] whose messages may still have an old retention period | never |

mod codec;
mod keys;
mod records;
#[cfg(test)]
mod tests;

use bytes::Bytes;
pub(crate) use codec::{Field, decode, encode};
use drover_kit::adapter::{Row, Txn};
use drover_types::{PhysicalMs, Timestamp};
pub(crate) use keys::{
    Keys, MOVING, echoed_key, generation_of, is_live, meta_key, moving_key, name_of, queue_range, tags_key, tasks_key,
};
pub(crate) use records::*;

use crate::Result;
use crate::sqs::error;

pub(crate) fn now_ms(txn: &Txn) -> u64 {
    txn.now().physical().unix_ms()
}

/// When a row of a generation expires.
pub(crate) fn expiry_ms(row: &Row) -> Result<u64> {
    Ok(row.expire_at.ok_or_else(error::damaged)?.physical().unix_ms())
}

/// Reads a row without adding it to the read set. That is safe because every change to it also rewrites the queue's
/// metadata row, which is validated.
pub(crate) async fn read<T: Field>(txn: &mut Txn, key: &Bytes) -> Result<Option<T>> {
    txn.peek(key).await?.map(|row| decode(&row.value)).transpose()
}

pub(crate) fn write(txn: &mut Txn, key: Bytes, value: &impl Field, expiry_ms: u64) -> Result<()> {
    let expiry = PhysicalMs::new(expiry_ms).map_err(|_| error::damaged())?;
    Ok(txn.put(key, encode(value), Some(Timestamp::new(expiry, 0)))?)
}
