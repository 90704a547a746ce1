//! The keys of rows. The crate's documentation shows the layout.

use bytes::Bytes;
use drover_kit::adapter::Layout;
use drover_types::{Interval, memcomparable};
use md5::{Digest, Md5};
use ring::digest::{SHA256, digest};

use crate::dynamodb::table::{Index, KeyAttribute, KeySchema, Table};
use crate::dynamotypes::{Item, Value};

pub(crate) const MAX_PARTITION_KEY_BYTES: usize = 2048;
pub(crate) const MAX_SORT_KEY_BYTES: usize = 1024;
/// The prefix of the rows that list the tables with unfinished changes.
pub(crate) const TASKS: &[u8] = b"\0\0t";

const HASH_BYTES: usize = 16;
/// The length of the two hashes (MD5 and SHA-256) that identify a partition within its section.
pub(crate) const PARTITION_BYTES: usize = size_of::<u32>() + HASH_BYTES;
const ITEMS: u32 = 0;
const TOKENS: u32 = u32::MAX;
/// The length of a generation and a section number.
const SECTION_BYTES: usize = size_of::<u64>() + size_of::<u32>();

/// The row of a table's definition.
pub(crate) fn definition_key(name: &str) -> Bytes {
    let mut key = Vec::with_capacity(name.len() + 2);
    memcomparable::encode_into(name.as_bytes(), &mut key);
    key.into()
}

/// The rows of all tables that ever had this name.
pub(crate) fn all_of(name: &str) -> Interval {
    Interval::prefix(definition_key(name))
}

pub(crate) fn task(name: &str) -> Bytes {
    [TASKS, name.as_bytes()].concat().into()
}

fn hash(bytes: &[u8]) -> [u8; HASH_BYTES] {
    *digest(&SHA256, bytes).as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// A hash that orders string and binary partition keys as DynamoDB does; the Dynalite project found the salt. MD5 has
/// known collisions, so this alone does not identify a partition.
fn position(key: &[u8]) -> [u8; 4] {
    *Md5::new_with_prefix("Outliers").chain_update(key).finalize().first_chunk().expect("MD5 has 16 bytes")
}

/// An item's values for a partition key or a sort key. `None` if one is missing, empty or of another type, or if they
/// exceed `max_bytes`.
fn key_values<'a>(attributes: &[KeyAttribute], item: &'a Item, max_bytes: usize) -> Option<Vec<&'a Value>> {
    let value = |attribute: &KeyAttribute| {
        item.get(&attribute.name).filter(|value| value.type_name() == attribute.type_name && value.size() > 0)
    };
    let values: Vec<_> = attributes.iter().map(value).collect::<Option<_>>()?;
    (values.iter().map(|value| value.size()).sum::<usize>() <= max_bytes).then_some(values)
}

impl Table {
    fn section(&self, section: u32) -> Vec<u8> {
        [&definition_key(&self.name)[..], &self.generation.to_be_bytes(), &section.to_be_bytes()].concat()
    }

    /// The prefix of the rows of an index, or of the items. A hash follows it.
    pub fn prefix(&self, index: Option<&Index>) -> Vec<u8> {
        self.section(index.map_or(ITEMS, |index| index.section))
    }

    /// The key schema of an index, or of the items.
    pub fn schema<'a>(&'a self, index: Option<&'a Index>) -> &'a KeySchema {
        index.map_or(&self.key, |index| &index.key)
    }

    /// The prefix of one partition, which the encoded sort key follows. `None` if a value's type cannot be a key.
    pub fn partition_prefix<'a>(
        &self,
        index: Option<&Index>,
        values: impl IntoIterator<Item = &'a Value>,
    ) -> Option<Vec<u8>> {
        let mut prefix = self.prefix(index);
        let mut encoded = Vec::new();
        let values: Vec<_> = values.into_iter().collect();
        values.iter().try_for_each(|value| value.encode_key(&mut encoded)).ok()?;
        prefix.extend(position(match values[..] {
            [Value::S(text)] => text.as_bytes(),
            [Value::B(bytes)] => bytes,
            _ => &encoded,
        }));
        prefix.extend(hash(&encoded));
        Some(prefix)
    }

    /// The key of an item's row in `index`, or in the table itself. `None` unless the item has valid key attributes for
    /// it.
    pub fn row(&self, index: Option<&Index>, item: &Item) -> Option<Bytes> {
        let KeySchema { partition, sort } = self.schema(index);
        let mut row = self.partition_prefix(index, key_values(partition, item, MAX_PARTITION_KEY_BYTES)?)?;
        key_values(sort, item, MAX_SORT_KEY_BYTES)?.iter().try_for_each(|value| value.encode_key(&mut row)).ok()?;
        if index.is_some() {
            row.extend(hash(&self.row(None, item)?[self.prefix(None).len()..]));
        }
        Some(row.into())
    }

    /// The row of a transaction's client token.
    pub fn token_row(&self, user: &str, token: &str) -> Bytes {
        [&self.section(TOKENS)[..], &hash(user.as_bytes()), token.as_bytes()].concat().into()
    }
}

/// Tells the adapter's sweeper which rows are garbage. Each section is checked separately against the table's
/// definition, so that the sweeper deletes dropped indexes as well as dropped tables.
pub(crate) struct Sections;

impl Layout for Sections {
    fn generation(&self, row: &Bytes) -> Option<(Bytes, Bytes)> {
        let (_, name_bytes) = memcomparable::decode(row).ok()?;
        let prefix_bytes = name_bytes + SECTION_BYTES;
        (row.len() >= prefix_bytes).then(|| (row.slice(..name_bytes), row.slice(..prefix_bytes)))
    }

    fn is_live(&self, prefix: &[u8], definition: Bytes) -> bool {
        let Ok(table) = Table::decode(&definition) else { return true };
        let mut sections = table.indexes.iter().map(|index| index.section).chain([ITEMS, TOKENS]);
        sections.any(|section| table.section(section) == prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamodb::table::tests::example;

    fn rows(table: &Table) -> [Bytes; 3] {
        let item = ["pk", "sk", "color"].map(|name| (name.into(), Value::S(name.into()))).into();
        let row = |index| table.row(index, &item).unwrap();
        [row(None), row(table.index("idx")), table.token_row("ann", "t")]
    }

    #[test]
    fn the_keys_are_stable() {
        let hex = |row: Bytes| hex::encode(row.strip_prefix(b"tab\0\x01\0\0\0\0\0\0\0\x07").unwrap());
        assert_eq!(
            rows(&example()).map(hex),
            [
                "00000000af57b3f53899bf8f014539d26f8b02188285f90204736b0001",
                "00000001fc065adc4811789279456ca2b8328608ad55cf64bd3de673800bd823ca3a3134f9cb6cd0",
                "ffffffff49915e0d7d4b402e3017d010bc1c0e8374"
            ]
        );
        assert_eq!(task("tab"), "\0\0ttab");
    }

    #[test]
    fn only_dropped_indexes_and_earlier_generations_are_dead() {
        let live = |definition: Bytes| {
            rows(&example()).map(|row| {
                let (key, prefix) = Sections.generation(&row).unwrap();
                assert_eq!(key, definition_key("tab"));
                Sections.is_live(&prefix, definition.clone())
            })
        };
        assert_eq!(live(example().encode()), [true; 3]);
        assert_eq!(live(Table { indexes: Vec::new(), ..example() }.encode()), [true, false, true]);
        assert_eq!(live(Table { generation: 8, ..example() }.encode()), [false; 3]);
        assert_eq!(live("unknown format".into()), [true; 3]);
        assert_eq!(
            [definition_key("tab"), task("a-long-table-name")].map(|row| Sections.generation(&row)),
            [None, None]
        );
    }
}
