//! Strings as arrays of bits. Bit 0 is the most significant one of the first byte.
//!
//! `field` has the commands on single bits and integers. Those here scan, and skip the pages that are not stored.

mod field;

use std::ops::{ControlFlow, Range};

pub(crate) use field::{bitfield, bitfield_ro, getbit, setbit};

use super::string::offsets;
use crate::rows::{PAGE_BYTES, Pages, StoredString};
use crate::{Args, Db, Error, Reply, Result};

pub(crate) async fn bitcount(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let bitmap = StoredString::open(db, args.next()?).await?;
    let bits = match args.len() {
        _ if !bitmap.exists() => 0..0,
        0 => 0..bitmap.len() * 8,
        2 | 3 => {
            let first = args.integer()?;
            let last = args.integer()?;
            if first < 0 && last < first { 0..0 } else { bit_range(first, last, unit_bits(args)?, bitmap.len()) }
        }
        _ => return Err(Error::SYNTAX),
    };
    let mut count = 0;
    let mut add = |offset: usize, part: &[u8]| {
        let mut part = part.to_vec();
        clear_outside(&bits, offset, &mut part);
        count += part.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>();
        ControlFlow::Continue(0)
    };
    bitmap.walk(db, bytes_of(&bits), &mut add).await?;
    Ok(count.into())
}

pub(crate) async fn bitpos(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let bit @ 0..=1 = args.integer()? else {
        return Err(Error::new("The bit argument must be 1 or 0."));
    };
    let bitmap = StoredString::open(db, name).await?;
    let has_end = args.len() >= 2;
    let (first, unit, last) = match args.len() {
        _ if !bitmap.exists() => return Ok(Reply::Integer(-bit)),
        0 => (0, 8, -1),
        1 => (args.integer()?, 8, -1),
        2 | 3 => (args.integer()?, unit_bits(Args(&args[1..]))?, args.integer()?),
        _ => return Err(Error::SYNTAX),
    };
    let bits = bit_range(first, last, unit, bitmap.len());
    let mut next = bits.start;
    let mut found = None;
    let mut search = |offset: usize, part: &[u8]| {
        if bit == 0 && offset * 8 > next {
            return ControlFlow::Break(());
        }
        let mut hits: Vec<u8> = part.iter().map(|byte| if bit == 0 { !byte } else { *byte }).collect();
        clear_outside(&bits, offset, &mut hits);
        found = hits.iter().position(|byte| *byte != 0).map(|at| (offset + at) * 8 + hits[at].leading_zeros() as usize);
        next = (offset + part.len()) * 8;
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(0) }
    };
    bitmap.walk(db, bytes_of(&bits), &mut search).await?;
    // Pages that are not stored are all zeros. Unless the client gave an end, the bit after the string counts as zero
    // too.
    let is_next = bit == 0 && !bits.is_empty() && (next < bits.end || !has_end);
    Ok(found.or(is_next.then_some(next)).map_or(Reply::Integer(-1), Reply::from))
}

pub(crate) async fn bitop(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let operation = args.word().unwrap_or_default();
    let target = args.next()?;
    match operation.as_str() {
        "not" if args.len() > 1 => return Err(Error::new("BITOP NOT must be called with a single source key.")),
        "and" | "or" | "xor" | "not" => {}
        _ => return Err(Error::SYNTAX),
    }
    let mut pages = Pages::new();
    let mut len = 0;
    for (position, name) in args.iter().enumerate() {
        // Only the result and one source are in memory at a time.
        let memory = db.txn.savepoint();
        db.txn.hold(pages.len() * PAGE_BYTES)?;
        let source = StoredString::open(db, name).await?;
        len = len.max(source.len());
        match operation.as_str() {
            "and" if position > 0 => pages = intersect(db, pages, &source).await?,
            "and" | "or" => merge(db, &mut pages, &source, |a, b| a | b).await?,
            "xor" => merge(db, &mut pages, &source, |a, b| a ^ b).await?,
            _ => {
                db.txn.hold(len)?;
                pages = ones(len);
                merge(db, &mut pages, &source, |a, b| a ^ b).await?;
            }
        }
        db.txn.release(memory);
    }
    db.txn.hold(pages.len() * PAGE_BYTES)?;
    db.remove(target).await?;
    if len > 0 {
        StoredString::open(db, target).await?.write(db, pages, len).await?;
    }
    Ok(len.into())
}

/// Combines `source` into `pages`. Pages that it does not store are skipped, so `operation(x, 0)` must be `x`.
async fn merge(
    db: &mut Db<'_>,
    pages: &mut Pages,
    source: &StoredString<'_>,
    operation: impl Fn(u8, u8) -> u8 + Sync,
) -> Result<()> {
    let mut apply = |offset: usize, part: &[u8]| {
        let page = pages.entry(offset / PAGE_BYTES).or_default();
        let added = PAGE_BYTES - page.len();
        page.resize(PAGE_BYTES, 0);
        page.iter_mut().zip(part).for_each(|(byte, other)| *byte = operation(*byte, *other));
        ControlFlow::Continue(added)
    };
    source.walk(db, 0..source.len(), &mut apply).await
}

async fn intersect(db: &mut Db<'_>, mut pages: Pages, source: &StoredString<'_>) -> Result<Pages> {
    let mut common = Pages::new();
    let mut apply = |offset: usize, part: &[u8]| {
        if let Some((index, mut page)) = pages.remove_entry(&(offset / PAGE_BYTES)) {
            page.iter_mut().zip(part).for_each(|(byte, other)| *byte &= other);
            page[part.len()..].fill(0);
            common.insert(index, page);
        }
        ControlFlow::Continue(0)
    };
    source.walk(db, 0..source.len(), &mut apply).await?;
    Ok(common)
}

fn ones(len: usize) -> Pages {
    let page = |offset: usize| {
        let mut page = vec![0; PAGE_BYTES];
        page[..PAGE_BYTES.min(len - offset)].fill(u8::MAX);
        page
    };
    (0..len).step_by(PAGE_BYTES).map(page).enumerate().collect()
}

/// Reads `[BYTE | BIT]`.
fn unit_bits(mut args: Args<'_>) -> Result<usize> {
    match args.word().as_deref() {
        None | Some("byte") => Ok(8),
        Some("bit") => Ok(1),
        Some(_) => Err(Error::SYNTAX),
    }
}

fn bit_range(first: i64, last: i64, unit_bits: usize, len: usize) -> Range<usize> {
    let units = offsets(first, last, len * 8 / unit_bits);
    if units.is_empty() { 0..0 } else { units.start * unit_bits..units.end * unit_bits }
}

fn bytes_of(bits: &Range<usize>) -> Range<usize> {
    bits.start / 8..bits.end.div_ceil(8)
}

/// Zeroes the bits of `part` that are outside `bits`. `part` starts at byte `offset` of the string, and each of its
/// bytes must overlap `bits`.
fn clear_outside(bits: &Range<usize>, offset: usize, part: &mut [u8]) {
    part[0] &= u8::MAX >> bits.start.saturating_sub(offset * 8);
    part[part.len() - 1] &= u8::MAX << ((offset + part.len()) * 8).saturating_sub(bits.end);
}
