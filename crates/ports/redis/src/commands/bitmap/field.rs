//! Integers of any width at any bit of a string. A single bit is the narrowest.

use std::collections::BTreeSet;
use std::ops::Range;

use super::bytes_of;
use crate::args::parse_integer;
use crate::rows::{PAGE_BYTES, Pages, StoredString};
use crate::{Args, Db, Error, Reply, Result};

const PAGE_BITS: usize = 8 * PAGE_BYTES;
const BAD_TYPE: Error =
    Error::fixed("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.");

struct Field {
    bits: Range<usize>,
    is_signed: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

#[derive(Clone, Copy, PartialEq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

pub(crate) async fn getbit(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let field = Field::at(parse_integer(&args[1]), 1, false)?;
    Ok(run(db, &args[0], &[(field, Action::Get)]).await?[0].into())
}

pub(crate) async fn setbit(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let field = Field::at(parse_integer(&args[1]), 1, false)?;
    let Some(bit @ 0..=1) = parse_integer(&args[2]) else {
        return Err(Error::new("bit is not an integer or out of range"));
    };
    Ok(run(db, &args[0], &[(field, Action::Set(bit, Overflow::Wrap))]).await?[0].into())
}

pub(crate) async fn bitfield(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    run(db, args.next()?, &parse(args)?).await.map(Reply::array)
}

pub(crate) async fn bitfield_ro(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let steps = parse(args)?;
    if steps.iter().any(|(_, action)| *action != Action::Get) {
        return Err(Error::new("BITFIELD_RO only supports the GET subcommand"));
    }
    run(db, name, &steps).await.map(Reply::array)
}

fn parse(mut args: Args<'_>) -> Result<Vec<(Field, Action)>> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::Wrap;
    while let Some(word) = args.word() {
        match (word.as_str(), args.len()) {
            ("get", 2..) => steps.push((Field::parse(&mut args)?, Action::Get)),
            ("set", 3..) => steps.push((Field::parse(&mut args)?, Action::Set(args.integer()?, overflow))),
            ("incrby", 3..) => steps.push((Field::parse(&mut args)?, Action::Add(args.integer()?, overflow))),
            ("overflow", 1..) => match args.word().as_deref() {
                Some("wrap") => overflow = Overflow::Wrap,
                Some("sat") => overflow = Overflow::Saturate,
                Some("fail") => overflow = Overflow::Fail,
                _ => return Err(Error::new("Invalid OVERFLOW type specified")),
            },
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(steps)
}

/// Returns each step's result, and writes only the pages that change.
async fn run(db: &mut Db<'_>, name: &[u8], steps: &[(Field, Action)]) -> Result<Vec<Option<i64>>> {
    let bitmap = StoredString::open(db, name).await?;
    let ranges: Vec<_> = steps.iter().map(|(field, _)| bytes_of(&field.bits)).collect();
    let mut pages = bitmap.pages(db, &ranges).await?;
    let mut results = Vec::new();
    let mut changed = BTreeSet::new();
    let mut len = 0;
    for (field, action) in steps {
        tokio::task::consume_budget().await;
        let old = field.read(&pages);
        let new = match *action {
            Action::Get => Some(old),
            Action::Set(value, overflow) if field.is_signed => field.fit(value.into(), overflow),
            Action::Set(value, overflow) => field.fit(value.cast_unsigned().into(), overflow),
            Action::Add(value, overflow) => field.fit(i128::from(old) + i128::from(value), overflow),
        };
        results.push(if let Action::Set(..) = action { new.and(Some(old)) } else { new });
        // A write that overflows still extends the string.
        if *action != Action::Get {
            len = len.max(bytes_of(&field.bits).end);
        }
        let flipped = old ^ new.unwrap_or(old);
        for (_, bit) in field.bits.clone().rev().enumerate().filter(|(place, _)| (flipped >> place) & 1 == 1) {
            pages.get_mut(&(bit / PAGE_BITS)).expect("the page was read")[bit % PAGE_BITS / 8] ^= 0x80 >> (bit % 8);
            changed.insert(bit / PAGE_BITS);
        }
    }
    if !changed.is_empty() || len > bitmap.len() {
        pages.retain(|index, _| changed.contains(index));
        bitmap.write(db, pages, len).await?;
    }
    Ok(results)
}

impl Field {
    /// Reads a type and an offset. After `#`, the offset counts fields.
    fn parse(args: &mut Args<'_>) -> Result<Self> {
        let (is_signed, width) = match args.next()?.split_first().map(|(sign, width)| (sign, parse_integer(width))) {
            Some((b'i', Some(width @ 1..=64))) => (true, width),
            Some((b'u', Some(width @ 1..=63))) => (false, width),
            _ => return Err(BAD_TYPE),
        };
        let offset = match &args.next()?[..] {
            [b'#', index @ ..] => parse_integer(index).and_then(|index| index.checked_mul(width)),
            offset => parse_integer(offset),
        };
        Self::at(offset, width as usize, is_signed)
    }

    fn at(offset: Option<i64>, width: usize, is_signed: bool) -> Result<Self> {
        let offset = offset.and_then(|offset| u32::try_from(offset).ok());
        let start = offset.ok_or(Error::fixed("ERR bit offset is not an integer or out of range"))? as usize;
        Ok(Self { bits: start..start + width, is_signed })
    }

    fn read(&self, pages: &Pages) -> i64 {
        let bits = self.bits.clone().map(|bit| (pages[&(bit / PAGE_BITS)][bit % PAGE_BITS / 8] >> (7 - bit % 8)) & 1);
        self.fit(bits.fold(0, |value, bit| 2 * value + i128::from(bit)), Overflow::Wrap).expect("any value wraps")
    }

    fn fit(&self, value: i128, overflow: Overflow) -> Option<i64> {
        let values = 1_i128 << self.bits.len();
        let min = if self.is_signed { -values / 2 } else { 0 };
        match overflow {
            Overflow::Wrap => Some((min + (value - min).rem_euclid(values)) as i64),
            Overflow::Saturate => Some(value.clamp(min, min + values - 1) as i64),
            Overflow::Fail => (min..min + values).contains(&value).then_some(value as i64),
        }
    }
}
