//! Where a command's keys are, and which grants they need.
//!
//! The grants are those of Redis's ACLs. A write needs the read grant too if it returns or copies stored data, but not if
//! it returns only a count, a length or whether it took effect.

use std::ops::Range;

use bytes::Bytes;

use crate::Args;
use crate::args::parse_integer;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    Both,
}

impl Access {
    pub fn reads(self) -> bool {
        self != Self::Write
    }

    pub fn writes(self) -> bool {
        self != Self::Read
    }
}

/// The positions of keys among a command's words. The name is at 0.
#[derive(Debug, Clone, Copy)]
pub(super) enum Place {
    At(usize),
    From(usize),
    /// All arguments but the last.
    BeforeTimeout,
    /// The first of each pair of arguments.
    Pairs,
    /// The keys follow a `numkeys` argument at this position.
    Counted(usize),
    /// The first half of the words after `STREAMS`.
    Streams,
    /// After the last `STORE` among the options of `SORT`.
    Stored,
}

/// Keys that need the same grants.
pub(super) struct Keys {
    pub place: Place,
    pub access: Access,
    /// Whether the command's options require both grants, as those of `SET ... GET` and `BITFIELD ... SET` do.
    pub needs_both_grants: fn(&[Bytes]) -> bool,
}

impl Keys {
    pub const fn new(place: Place, access: Access) -> Self {
        Self { place, access, needs_both_grants: |_| false }
    }

    /// The keys in `command`, with the grants that they need. There are none if `numkeys` is invalid, in which case the
    /// command fails before it reads any.
    pub fn find<'a>(&self, command: &'a [Bytes]) -> impl Iterator<Item = (&'a Bytes, Access)> + use<'a> {
        let access = if (self.needs_both_grants)(command) { Access::Both } else { self.access };
        let words = self.place.range(command).and_then(|range| command.get(range)).unwrap_or_default();
        words.iter().step_by(self.place.step()).map(move |name| (name, access))
    }
}

impl Place {
    pub fn step(self) -> usize {
        if matches!(self, Self::Pairs) { 2 } else { 1 }
    }

    fn range(self, command: &[Bytes]) -> Option<Range<usize>> {
        Some(match self {
            Self::At(at) => at..at + 1,
            Self::From(at) => at..command.len(),
            Self::BeforeTimeout => 1..command.len() - 1,
            Self::Pairs => 1..command.len(),
            Self::Counted(at) => at + 1..usize::try_from(parse_integer(command.get(at)?)?).ok()?.checked_add(at + 1)?,
            Self::Stored => {
                let mut options = Args(command.get(2..)?);
                let mut target = None;
                while let Some(option) = options.word() {
                    if option == "store" {
                        target = Some(command.len() - options.len());
                    }
                    if matches!(option.as_str(), "by" | "get" | "store") {
                        options.next().ok()?;
                    }
                }
                target?..target? + 1
            }
            Self::Streams => {
                let mut start = 2;
                while !command.get(start - 1)?.eq_ignore_ascii_case(b"streams") {
                    // Skip the names of the group and the consumer, either of which could be "streams".
                    start += if command[start - 1].eq_ignore_ascii_case(b"group") { 3 } else { 1 };
                }
                start..start + (command.len() - start) / 2
            }
        })
    }
}

pub(super) fn set_has_get(command: &[Bytes]) -> bool {
    command.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"get"))
}

pub(super) fn bitfield_writes(command: &[Bytes]) -> bool {
    command.iter().skip(2).any(|word| word.eq_ignore_ascii_case(b"set") || word.eq_ignore_ascii_case(b"incrby"))
}

pub(super) fn zadd_has_incr(command: &[Bytes]) -> bool {
    let mut options = command.iter().skip(2).take_while(|word| word.iter().all(u8::is_ascii_alphabetic));
    options.any(|word| word.eq_ignore_ascii_case(b"incr"))
}

#[cfg(test)]
mod tests {
    use crate::table::resolve;
    use crate::testing::words;

    #[test]
    fn keys_and_their_grants_follow_the_arguments() {
        for (line, expected) in [
            ("SET a get", "a:Write"),
            ("SET a v NX get", "a:Both"),
            ("ZADD a 1 incr", "a:Write"),
            ("ZADD a XX INCR 1 m", "a:Both"),
            ("MSET a 1 b 2", "a:Write b:Write"),
            ("BLPOP a b 0", "a:Both b:Both"),
            ("ZUNIONSTORE a 2 b c WEIGHTS 1 2", "a:Write b:Read c:Read"),
            ("XREAD COUNT 1 STREAMS a streams 0 0", "a:Read streams:Read"),
            ("ZUNION 9223372036854775807 a", ""),
            ("XREADGROUP GROUP streams streams NOACK STREAMS a >", "a:Both"),
            ("ZUNION -1 a", ""),
            ("SORT store BY store STORE a STORE store GET store ALPHA", "store:Read store:Write"),
            ("BITFIELD set GET u8 0", "set:Read"),
            ("OBJECT HELP", ""),
        ] {
            let command = words(line);
            let keys = resolve(&command).unwrap().keys(&command);
            let found: Vec<_> = keys.map(|(name, access)| format!("{}:{access:?}", name.escape_ascii())).collect();
            assert_eq!(found.join(" "), expected, "{line}");
        }
    }
}
