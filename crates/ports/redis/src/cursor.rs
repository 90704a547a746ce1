//! The options and cursors of `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`.
//!
//! Clients expect a cursor to be a number, so the scan position is stored in a row under a random number. Any node can
//! continue from it:
//!
//! ```text
//! 00 00 'c' | cursor (8, BE)  ->  memcomparable(user) | memcomparable(metadata row key, or nothing for SCAN) | position
//! ```

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use drover_types::{Timestamp, memcomparable};

use crate::commands::zset::sorted::{BY_MEMBER, decode_score};
use crate::rows::{Kind, Map, Span, common_bytes, meta_key};
use crate::{Args, Db, Error, Reply, Result, glob};

/// The range of cursor numbers. JavaScript and Lua can parse and print these without losing digits.
const IDS: Range<u64> = 1 << 32..1 << 46;
const TTL_MS: u64 = 3_600_000;
/// Each page but the last costs a write, so `COUNT` is raised to this.
const MIN_COUNT: usize = 128;
const MAX_COUNT: usize = 4096;
const PAGE_BYTES: usize = 1 << 20;
const MAX_PATTERN_BYTES: usize = 4096;
/// The task yields before a match that may take more steps than this.
const LONG_MATCH_STEPS: usize = 1 << 16;

/// A glob pattern of limited length.
#[derive(Clone, Copy)]
pub(crate) struct Pattern<'a>(&'a [u8]);

impl<'a> Pattern<'a> {
    pub const ALL: Self = Self(b"*");

    pub fn new(pattern: &'a [u8]) -> Result<Self> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(Error::fatal(format!("a pattern has at most {MAX_PATTERN_BYTES} bytes; nothing was changed")));
        }
        Ok(Self(pattern))
    }

    /// Only names with this prefix need to be read.
    pub fn prefix(self) -> Vec<u8> {
        glob::literal_prefix(self.0)
    }

    pub async fn matches(self, text: &[u8]) -> bool {
        if self.0.len() * text.len() > LONG_MATCH_STEPS {
            tokio::task::yield_now().await;
        }
        glob::matches(self.0, text)
    }
}

pub(crate) struct Options<'a> {
    pub pattern: Pattern<'a>,
    pub count: usize,
    /// In lower case.
    pub type_name: Option<String>,
}

impl<'a> Options<'a> {
    pub fn parse(mut args: Args<'a>) -> Result<Self> {
        let mut options = Self { pattern: Pattern::ALL, count: MIN_COUNT, type_name: None };
        while let Some(word) = args.word() {
            match word.as_str() {
                "match" => options.pattern = Pattern::new(args.next()?)?,
                "type" => options.type_name = Some(args.word().ok_or(Error::SYNTAX)?),
                "count" => match args.integer()? {
                    ..1 => return Err(Error::SYNTAX),
                    count => options.count = (count as usize).clamp(MIN_COUNT, MAX_COUNT),
                },
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }
}

/// The cursor that a client sent.
pub(crate) struct Cursor {
    id: u64,
    /// The encoded user and scanned key. The cursor is valid only if its row's value starts with them.
    owner: Vec<u8>,
}

impl Cursor {
    pub fn parse(db: &Db<'_>, name: Option<&[u8]>, text: &[u8]) -> Result<Self> {
        // Redis reads an empty string as zero.
        let id = if text.is_empty() { Some(0) } else { str::from_utf8(text).ok().and_then(|text| text.parse().ok()) };
        let user = db.context.session.as_ref().and_then(|session| session.caller().name());
        let mut owner = Vec::new();
        memcomparable::encode_into(user.unwrap_or_default().as_bytes(), &mut owner);
        memcomparable::encode_into(&name.map(meta_key).unwrap_or_default(), &mut owner);
        Ok(Self { id: id.ok_or(Error::fixed("ERR invalid cursor"))?, owner })
    }

    /// The lowest row or element that remains. It is empty at the start.
    pub async fn position(&self, db: &mut Db<'_>) -> Result<Bytes> {
        if self.id == 0 {
            return Ok(Bytes::new());
        }
        match db.txn.peek(&row_key(self.id)).await? {
            Some(row) if row.value.starts_with(&self.owner) => Ok(row.value.slice(self.owner.len()..)),
            _ => {
                Err(Error::new("invalid cursor: it is over an hour old, or of another scan or user; start again at 0"))
            }
        }
    }

    /// Stores the next position under a new cursor, so that a client can repeat a page whose reply it lost.
    pub async fn reply(&self, db: &mut Db<'_>, next: Option<&Bytes>, items: Vec<Reply>) -> Result<Reply> {
        let mut id = 0;
        if let Some(next) = next {
            while id == 0 || db.txn.get(&row_key(id)).await?.is_some() {
                id = rand::random_range(IDS);
            }
            let expire_at = Timestamp::new(db.txn.now().physical().saturating_add_ms(TTL_MS), 0);
            db.txn.put(row_key(id), [&self.owner[..], next].concat().into(), Some(expire_at))?;
        }
        Ok(Reply::Array(vec![Reply::bulk(id.to_string()), Reply::Array(items)]))
    }
}

fn row_key(id: u64) -> Bytes {
    [&b"\0\0c"[..], &id.to_be_bytes()].concat().into()
}

/// Runs `HSCAN`, `SSCAN` or `ZSCAN`. A sorted set is scanned in the order of its members.
pub(crate) async fn scan_map(db: &mut Db<'_>, mut args: Args<'_>, kind: Kind) -> Result<Reply> {
    let name = args.next()?;
    let prefix: &[u8] = if kind == Kind::SortedSet { &[BY_MEMBER] } else { &[] };
    let cursor = Cursor::parse(db, Some(name), args.next()?)?;
    let map = Map::peek(db, name, kind).await?;
    let mut items = Vec::new();
    let mut next = None;
    if map.exists() {
        let Options { pattern, count, type_name: None } = Options::parse(args)? else { return Err(Error::SYNTAX) };
        let mut span = Span::prefix([prefix, &pattern.prefix()].concat());
        span.start = span.start.max(cursor.position(db).await?);
        let mut page = Vec::<(Bytes, Bytes)>::new();
        let mut page_bytes = 0;
        let mut visit = |element: Bytes, value: &Bytes| {
            if page.len() == count || page_bytes >= PAGE_BYTES {
                // Store only enough of the next element to sort after this page, since the whole one may not fit a row.
                let shared = page.last().map_or(0, |(last, _)| common_bytes(last, &element[prefix.len()..]));
                next = Some(element.slice(..=prefix.len() + shared));
                return ControlFlow::Break(());
            }
            page.push((element.slice(prefix.len()..), value.clone()));
            page_bytes += element.len() + value.len();
            ControlFlow::Continue(element.len() + value.len())
        };
        map.walk(db, &span, false, count + 1, &mut visit).await?;
        for (member, value) in page {
            if pattern.matches(&member).await {
                items.push(Reply::Bulk(member));
                items.extend(match kind {
                    Kind::Set => None,
                    // These scores are strings in RESP3 too.
                    Kind::SortedSet => Some(Reply::bulk(drover_resp::format_double(decode_score(&value)?))),
                    _ => Some(Reply::Bulk(value)),
                });
            }
        }
    }
    // Only the last page adds the key to the read set. The others write a cursor, so their commit would conflict with
    // every change to the key.
    if next.is_none() {
        db.meta(name).await?;
    }
    cursor.reply(db, next.as_ref(), items).await
}
