//! Decodes the blocks of a RocksDB table that locate its other blocks. Each function returns `None` for malformed input.
//!
//! ```text
//! block   entries | offset of each restart point (4, LE) | their number (4, LE)
//! entry   length shared with the previous key | length of the rest | [length of the value] | rest of the key | value
//! handle  offset | length without the trailer
//! ```
//!
//! Unmarked numbers are varints. In an index, keys share nothing, and each value is a handle without a length.

use std::ops::Range;

/// A block is followed by its compression type (1) and its checksum (4, LE).
pub(crate) const TRAILER_BYTES: usize = 5;
const MAX_BLOCK_BYTES: usize = 1 << 30;
const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 4;
const ZSTD: u8 = 7;

/// Returns the content of a block that ends with its trailer.
pub fn decompress(block: &[u8]) -> Option<Vec<u8>> {
    let (mut stored, &[compression, ..]) = block.split_last_chunk::<TRAILER_BYTES>()?;
    if compression == UNCOMPRESSED {
        return Some(stored.to_vec());
    }
    let mut content = vec![0_u8; varint(&mut stored).filter(|len| *len <= MAX_BLOCK_BYTES)?];
    let len = match compression {
        LZ4 => {
            let from = i32::try_from(stored.len()).ok()?;
            let to = i32::try_from(content.len()).ok()?;
            // SAFETY: whatever its input, the function stays within these lengths, which are those of the buffers.
            let len =
                unsafe { lz4_sys::LZ4_decompress_safe(stored.as_ptr().cast(), content.as_mut_ptr().cast(), from, to) };
            usize::try_from(len).ok()?
        }
        ZSTD => zstd::bulk::decompress_to_buffer(stored, &mut content).ok()?,
        _ => return None,
    };
    (len == content.len()).then_some(content)
}

/// Returns the names and values in a metaindex or a block of properties, or the entries of a data block.
pub fn named_values(content: &[u8]) -> Option<Vec<(Vec<u8>, &[u8])>> {
    let mut rest = entries(content)?;
    let mut name = Vec::new();
    let mut found = Vec::new();
    while !rest.is_empty() {
        let shared = varint(&mut rest)?;
        let unshared = varint(&mut rest)?;
        let value_len = varint(&mut rest)?;
        name = [name.get(..shared)?, rest.split_off(..unshared)?].concat();
        found.push((name.clone(), rest.split_off(..value_len)?));
    }
    Some(found)
}

/// Returns the blocks that an index lists.
pub fn indexed_blocks(content: &[u8]) -> Option<Vec<Range<usize>>> {
    let mut rest = entries(content)?;
    let mut found = Vec::new();
    while !rest.is_empty() {
        let shared_len = varint(&mut rest)?;
        let key_len = varint(&mut rest)?;
        if shared_len != 0 {
            return None;
        }
        rest = rest.get(key_len..)?;
        found.push(handle(&mut rest)?);
    }
    Some(found)
}

/// Consumes a handle, and returns the extent of its block and trailer.
pub(crate) fn handle(input: &mut &[u8]) -> Option<Range<usize>> {
    let offset = varint(input)?;
    Some(offset..offset.checked_add(varint(input)?)?.checked_add(TRAILER_BYTES)?)
}

fn entries(content: &[u8]) -> Option<&[u8]> {
    let (rest, restarts) = content.split_last_chunk()?;
    rest.get(..rest.len().checked_sub(u32::from_le_bytes(*restarts) as usize * 4)?)
}

fn varint(input: &mut &[u8]) -> Option<usize> {
    prost::decode_length_delimiter(input).ok()
}
