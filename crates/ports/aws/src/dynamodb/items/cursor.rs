//! `LastEvaluatedKey` and `ExclusiveStartKey`.
//!
//! A cursor names a row, so it stays valid on any node, across splits, and after its item is deleted. The row of an index
//! ends with a hash of the primary key, which orders equal index keys.
//!
//! A page that meets only deleted or expired rows has no last item, and a row's hash cannot be turned back into a key.
//! Its cursor is then the single attribute [`POSITION`], which has the row key at which to continue, without the
//! table's prefix.
//!
//! That position is a string of hex digits, because applications pass cursors through plain JSON, which has no binary
//! type. If the table has a key attribute of the same name, the string is wrapped in a list to tell them apart.

use bytes::Bytes;
use drover_types::{End, Interval};

use super::key::MISMATCH;
use crate::dynamodb::rows::MAX_SORT_KEY_BYTES;
use crate::dynamodb::table::{Index, Table};
use crate::dynamotypes::{Item, Value};
use crate::{Error, Result};

const POSITION: &str = "drover:position";
/// The longest position that is accepted. It exceeds any real one: two hashes and the longest encoded sort key.
const MAX_POSITION_BYTES: usize = 3 * MAX_SORT_KEY_BYTES;

/// An order in which to read a table or an index.
#[derive(Clone, Copy)]
pub(super) struct Order<'a> {
    pub table: &'a Table,
    pub index: Option<&'a Index>,
    pub reverse: bool,
}

impl Order<'_> {
    pub fn cursor_after(self, mut item: Item) -> Item {
        item.retain(|name, _| self.is_key(name));
        item
    }

    pub fn cursor_before(self, unread: &Interval) -> Item {
        let bound = if self.reverse { unread.end().as_key().expect("a query is bounded") } else { unread.start() };
        let bytes = &bound[self.table.prefix(self.index).len()..];
        let position = Value::S(hex::encode(bytes));
        [(POSITION.into(), if self.is_key(POSITION) { Value::L(vec![position]) } else { position })].into()
    }

    /// The part of `range` that follows `cursor`. `outside` is the error for a cursor of another range.
    pub fn resume(self, range: &Interval, cursor: &Item, outside: &str) -> Result<Option<Interval>> {
        let position = self.position(cursor);
        let row = position.clone().or_else(|| self.row(cursor));
        let row = row.ok_or_else(|| Error::validation(format!("The provided starting key is invalid: {MISMATCH}")))?;
        if !range.contains(&row) {
            return Err(Error::validation(outside));
        }
        let rest = match position {
            _ if self.reverse => Interval::new(range.start().clone(), End::Key(row)),
            Some(position) => Interval::new(position, range.end().clone()),
            None => Interval::new([&row[..], &[0]].concat(), range.end().clone()),
        };
        Ok(rest.ok())
    }

    fn position(self, cursor: &Item) -> Option<Bytes> {
        let position = match cursor.get(POSITION).filter(|_| cursor.len() == 1)? {
            Value::S(digits) if !self.is_key(POSITION) => hex::decode(digits).ok()?,
            Value::L(list) => match &list[..] {
                [Value::S(digits)] => hex::decode(digits).ok()?,
                _ => return None,
            },
            _ => return None,
        };
        (position.len() <= MAX_POSITION_BYTES).then(|| [self.table.prefix(self.index), position].concat().into())
    }

    fn row(self, cursor: &Item) -> Option<Bytes> {
        self.table.row(self.index, cursor).filter(|_| cursor.keys().all(|name| self.is_key(name)))
    }

    fn is_key(self, name: &str) -> bool {
        self.table.key.contains(name) || self.table.schema(self.index).contains(name)
    }
}
