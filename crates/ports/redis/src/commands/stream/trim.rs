//! The options that `XADD` and `XTRIM` share.

use super::{Id, Stream};
use crate::rows::Span;
use crate::{Args, Db, Error, Result};

/// `~` removes entries in blocks of this size, as Redis does by default. Most calls of `XADD` then read no entries.
pub(super) const BLOCK_ENTRIES: u64 = 100;
const DEFAULT_LIMIT: u64 = 100 * BLOCK_ENTRIES;

#[derive(Clone, Copy)]
enum Keep {
    Newest(u64),
    From(Id),
}

#[derive(Default)]
pub(super) struct Trim {
    keep: Option<Keep>,
    is_approximate: bool,
    limit: Option<u64>,
}

impl Trim {
    /// Reads one option, and returns whether there was one.
    pub fn read(&mut self, args: &mut Args<'_>) -> Result<bool> {
        if args.len() < 2 {
            return Ok(false);
        }
        if args.flag("limit") {
            self.limit = Some(count(args, "LIMIT")?);
            return Ok(true);
        }
        let is_length = args.flag("maxlen");
        if !is_length && !args.flag("minid") {
            return Ok(false);
        }
        if self.keep.is_some() {
            return Err(Error::new("syntax error, MAXLEN and MINID options at the same time are not compatible"));
        }
        self.is_approximate = args.len() > 1 && !args.flag("=") && args.flag("~");
        self.keep =
            Some(if is_length { Keep::Newest(count(args, "MAXLEN")?) } else { Keep::From(Id::parse(args.next()?)?) });
        Ok(true)
    }

    pub fn validate(&self, is_required: bool) -> Result<()> {
        let problem = match (self.keep, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if is_required => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => "LIMIT cannot be used without the special ~ option",
            _ => return Ok(()),
        };
        Err(Error::new(format_args!("syntax error, {problem}")))
    }

    /// Returns the number of entries that it removed.
    pub async fn apply(&self, db: &mut Db<'_>, Stream { map, added, last, .. }: &mut Stream) -> Result<u64> {
        let excess = match self.keep {
            None => 0,
            Some(Keep::Newest(length)) => map.len().saturating_sub(length),
            Some(Keep::From(id)) => map.count(db, &Span { end: Some(id.encode()), ..Span::all() }).await?,
        };
        let removed = self.round(excess, map.len(), *added);
        match removed {
            0 => {}
            _ if removed == map.len() => map.clear(db),
            _ if map.should_narrow(db, removed) => {
                let first = map.nth(db, removed).await?;
                map.narrow(db, &first, &last.encode(), map.len() - removed).await?;
            }
            _ => {
                for element in map.elements(db, &Span::all(), false, removed as usize).await? {
                    map.delete(db, &element).await?;
                }
            }
        }
        Ok(removed)
    }

    /// How many of the `excess` entries to remove. An approximate trim stops at a block boundary, with blocks counted
    /// from the first entry ever added.
    fn round(&self, excess: u64, length: u64, added: u64) -> u64 {
        let allowed = match self.limit {
            _ if !self.is_approximate => return excess,
            Some(0) => excess,
            limit => excess.min(limit.unwrap_or(DEFAULT_LIMIT)),
        };
        let in_last_block = (added.saturating_sub(length) + allowed) % BLOCK_ENTRIES;
        if allowed == length { allowed } else { allowed.saturating_sub(in_last_block) }
    }
}

fn count(args: &mut Args<'_>, option: &str) -> Result<u64> {
    args.integer()?.try_into().map_err(|_| Error::new(format_args!("The {option} argument must be >= 0.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_approximate_trim_removes_whole_blocks_within_its_limit() {
        let round =
            |limit, excess, length| Trim { keep: None, is_approximate: true, limit }.round(excess, length, length);
        assert_eq!(Trim { is_approximate: true, ..Trim::default() }.round(111, 555, 1000), 55);
        assert_eq!([round(None, 99, 500), round(None, 250, 500), round(None, 250, 250)], [0, 200, 250]);
        assert_eq!([round(Some(150), 250, 250), round(Some(1), 4, 4)], [100, 0]);
        assert_eq!([round(None, 20_050, 30_000), round(Some(0), 20_050, 30_000)], [10_000, 20_000]);
    }
}
