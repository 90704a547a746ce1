//! The parts of stored values. Integers are LEB128, and strings start with their length.
//!
//! ```text
//! extents    has gaps | (low | high | live | deleted)*
//! ```

use bytes::{Buf, Bytes};
use prost::encoding::{decode_varint, encode_varint};

use super::extents::{Extent, Extents};

/// The largest count that is accepted when decoding. No real collection comes near it, and sums of such counts cannot
/// overflow.
pub(super) const MAX_COUNT: u64 = 1 << 40;

pub(super) fn put_integer(out: &mut Vec<u8>, integer: u64) {
    encode_varint(integer, out);
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_integer(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(super) fn take_integer(input: &mut Bytes) -> Option<u64> {
    decode_varint(input).ok()
}

pub(super) fn take_bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(take_integer(input)?).ok()?;
    (length <= input.len()).then(|| input.split_to(length))
}

pub(super) fn put_extents(out: &mut Vec<u8>, extents: &Extents) {
    out.push(extents.has_gaps.into());
    for Extent { low, high, live, deleted } in &extents.all {
        put_bytes(out, low);
        put_bytes(out, high);
        put_integer(out, *live);
        put_integer(out, *deleted);
    }
}

/// Takes the rest of the input.
pub(super) fn take_extents(input: &mut Bytes) -> Option<Extents> {
    let mut extents = Extents { all: Vec::new(), has_gaps: input.try_get_u8().ok()? != 0 };
    while !input.is_empty() {
        let low = take_bytes(input)?;
        let high = take_bytes(input)?;
        let live = take_integer(input)?;
        let deleted = take_integer(input)?;
        let is_in_order = low <= high && extents.all.last().is_none_or(|last| last.high < low);
        if !is_in_order || live == 0 || live.max(deleted) > MAX_COUNT {
            return None;
        }
        extents.all.push(Extent { low, high, live, deleted });
    }
    Some(extents)
}
