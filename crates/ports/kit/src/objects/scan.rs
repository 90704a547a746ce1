//! Lists and compares objects at past timestamps, for the protocols whose objects are reverted row by row.
//!
//! The key of an object's first row, its *metadata row*, is its memcomparable name. All of its other rows start with
//! that key.

use bytes::Bytes;
use drover_types::{Error, Interval, Reason, memcomparable};

use super::step::{Pairs, pair};
use crate::adapter::{Result, Row, Txn, starting_at};

/// The rows of each snapshot that one comparison reads.
const PAGE_ROWS: usize = 256;

/// Finds the first object name in `range` in any of the snapshots, with one request to each. Returns the name, unless
/// the requests ended before they reached one, and the range in which to continue. The object need not exist.
pub async fn first_name(snapshots: &mut [&mut Txn], range: Interval) -> Result<(Option<Bytes>, Option<Interval>)> {
    let mut keys = Vec::new();
    for txn in snapshots {
        let (mut page, rest) = txn.key_page(range.clone(), false, 1).await?;
        keys.extend(page.pop().or(rest.map(|rest| rest.start().clone())));
    }
    let Some(key) = keys.into_iter().min() else { return Ok((None, None)) };
    Ok(match memcomparable::decode(&key) {
        Ok((name, length)) => ((length == key.len()).then(|| name.into()), after(&range, key.slice(..length))),
        Err(_) => (None, starting_at(&range, [&key[..], &[0]].concat())),
    })
}

fn after(range: &Interval, meta_key: Bytes) -> Option<Interval> {
    starting_at(range, Interval::prefix(meta_key).end().as_key()?.clone())
}

/// Reads one page of the rows under a prefix of each snapshot, from the suffix `start`. Returns the next `start` too.
pub async fn compare(sides: [(&mut Txn, Option<Bytes>); 2], start: &[u8]) -> Result<(Pairs<Row>, Option<Bytes>)> {
    let mut pages = [(Vec::new(), None), (Vec::new(), None)];
    for (side, (txn, prefix)) in sides.into_iter().enumerate() {
        let Some(prefix) = prefix else { continue };
        let Some(range) = starting_at(&Interval::prefix(prefix.clone()), [&prefix[..], start].concat()) else {
            continue;
        };
        let (rows, rest) = txn.page(range, false, PAGE_ROWS).await?;
        let rows = Vec::from_iter(rows.into_iter().map(|(key, row)| (key.slice(prefix.len()..), row)));
        pages[side] = (rows, rest.map(|rest| rest.start().slice(prefix.len()..)));
    }
    Ok(pair(pages))
}

/// The position of a resumable scan over objects. Its cursor is either the key of a metadata row followed by a suffix,
/// or a key between two objects.
pub struct Position {
    /// The object, which need not exist. `None` if the step only skips deleted rows.
    pub name: Option<Bytes>,
    /// The suffix at which to continue. Empty in the object's first step.
    pub start: Bytes,
    later: Option<Interval>,
}

impl Position {
    /// Finds the position at which `cursor` resumes a scan over the objects in `rows`.
    pub async fn find(snapshots: &mut [&mut Txn], rows: &Interval, cursor: Option<Bytes>) -> Result<Self> {
        let cursor = cursor.unwrap_or_else(|| rows.start().clone());
        let Some(range) = starting_at(rows, cursor.clone()).filter(|_| rows.contains(&cursor)) else {
            let message = "the cursor is outside the requested names; nothing was changed; start again without one";
            return Err(Error::definite(Reason::InvalidArgument, message));
        };
        if let Some((name, length)) = memcomparable::decode(&cursor).ok().filter(|(_, length)| *length < cursor.len()) {
            let later = after(rows, cursor.slice(..length));
            return Ok(Self { name: Some(name.into()), start: cursor.slice(length..), later });
        }
        let (name, later) = first_name(snapshots, range).await?;
        Ok(Self { name, start: Bytes::new(), later })
    }

    /// The cursor that continues this object at the suffix `next`, or otherwise the later objects.
    pub fn cursor(&self, next: Option<Bytes>) -> Option<Bytes> {
        let Some((name, next)) = self.name.as_ref().zip(next) else {
            return self.later.as_ref().map(|later| later.start().clone());
        };
        let mut cursor = Vec::new();
        memcomparable::encode_into(name, &mut cursor);
        cursor.extend_from_slice(&next);
        Some(cursor.into())
    }
}
