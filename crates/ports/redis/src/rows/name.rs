//! Maps a key's name to its metadata row.
//!
//! A name that leaves too little of a row's key for its elements is *long*. Its rows are under a *short form*, which
//! keeps the start of the name for grants and patterns, and its metadata row repeats the whole name:
//!
//! ```text
//! short form    the first 512 bytes | "\0long name\0" | SHA-256 of the name (32)
//! metadata row  40 | length | name | the usual value
//! ```
//!
//! Release 0.4 stored a long name like any other if it fit `limits.key_bytes`. Such a key stays
//! where it is, so a long name has two possible metadata rows, of which at most one exists.

use bytes::Bytes;
use drover_types::memcomparable;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use super::codec::{put_bytes, take_bytes};
use super::{Generation, KeyMeta, damaged, nested, tree};
use crate::{Db, Error, Result};

/// The longest encoding of a name that is not long. It is part of the format, and does not follow `limits.key_bytes`.
const PLAIN_BYTES: usize = 4096 - size_of::<Generation>() - tree::MIN_WIDTH;
const MAX_BYTES: usize = 64 << 10;
pub(crate) const KEPT_BYTES: usize = 512;
const MARK: &[u8] = b"\0long name\0";
const NAMED: u8 = 0x40;

/// The row of one key's metadata row.
#[derive(Clone)]
pub(super) struct Location {
    pub key: Bytes,
    /// The whole name, if `key` has only its short form.
    name: Option<Bytes>,
}

/// The key of the row that a name or a short form encodes to.
pub(crate) fn plain_key(name: &[u8]) -> Bytes {
    let mut key = Vec::new();
    memcomparable::encode_into(name, &mut key);
    key.into()
}

pub(crate) fn is_long(name: &[u8]) -> bool {
    // The encoding at most doubles a name, and adds two bytes.
    2 * name.len() + 2 > PLAIN_BYTES && plain_key(name).len() > PLAIN_BYTES
}

pub(crate) fn is_short_form(name: &[u8]) -> bool {
    name.len() == KEPT_BYTES + MARK.len() + SHA256_OUTPUT_LEN && name[KEPT_BYTES..].starts_with(MARK)
}

/// The key of a name's metadata row, for queueing jobs and checking grants. A long name from before 0.5 is stored
/// elsewhere, so use [`Db::locate`] to read or write.
pub(crate) fn meta_key(name: &[u8]) -> Bytes {
    match is_long(name) {
        true => plain_key(&[&name[..KEPT_BYTES], MARK, digest(&SHA256, name).as_ref()].concat()),
        false => plain_key(name),
    }
}

/// Every row that can be the key's metadata row.
pub(crate) fn meta_keys(name: &[u8]) -> impl Iterator<Item = Bytes> + use<> {
    [meta_key(name)].into_iter().chain(is_long(name).then(|| plain_key(name)))
}

/// Splits the value of a metadata row into the long name, if it has one, and the rest.
pub(super) fn split(mut value: Bytes) -> Result<(Option<Bytes>, Bytes)> {
    if value.first() != Some(&NAMED) {
        return Ok((None, value));
    }
    value = value.slice(1..);
    Ok((Some(take_bytes(&mut value).ok_or_else(damaged)?), value))
}

/// The inverse of [`split`].
pub(super) fn join(name: &[u8], meta: &KeyMeta) -> Bytes {
    let mut value = vec![NAMED];
    put_bytes(&mut value, name);
    value.extend_from_slice(meta.encoded());
    value.into()
}

impl Location {
    pub fn nested(&self, family: u64, number: u64) -> Self {
        Self { key: nested::key(&self.key, family, number), name: None }
    }

    /// The value of the row.
    pub fn value(&self, meta: &KeyMeta) -> Result<Bytes> {
        let Some(name) = &self.name else { return Ok(meta.encoded().clone()) };
        if name.len() > MAX_BYTES {
            let bytes = name.len();
            return Err(Error::fatal(format!(
                "the key has {bytes} bytes, the limit is {MAX_BYTES}; nothing was changed"
            )));
        }
        Ok(join(name, meta))
    }
}

impl Db<'_> {
    /// Finds where a key's metadata row is stored. Reads nothing unless the name is long.
    pub(super) async fn locate(&mut self, name: &[u8]) -> Result<Location> {
        if is_long(name) {
            Box::pin(self.locate_long(name)).await
        } else {
            Ok(Location { key: plain_key(name), name: None })
        }
    }

    /// The row that has, or would get, the key's metadata row.
    pub async fn meta_row(&mut self, name: &[u8]) -> Result<Bytes> {
        Ok(self.locate(name).await?.key)
    }

    async fn locate_long(&mut self, name: &[u8]) -> Result<Location> {
        let keys = [meta_key(name), plain_key(name)];
        let savepoint = self.txn.savepoint();
        let rows = self.txn.get_many(&keys).await;
        self.txn.release(savepoint);
        let rows = rows?;
        let [short, plain] = keys;
        Ok(match rows[0].is_some() || rows[1].is_none() {
            true => Location { key: short, name: Some(Bytes::copy_from_slice(name)) },
            false => Location { key: plain, name: None },
        })
    }

    /// The name of a key that [`Db::names`] has listed.
    pub async fn whole_name(&mut self, listed: Bytes) -> Result<Bytes> {
        if !is_short_form(&listed) {
            return Ok(listed);
        }
        let savepoint = self.txn.savepoint();
        let row = self.txn.peek(&plain_key(&listed)).await;
        self.txn.release(savepoint);
        let name = row?.map(|row| split(row.value)).transpose()?.and_then(|(name, _)| name);
        // A slice would keep the value in memory.
        Ok(name.map_or(listed, |name| Bytes::copy_from_slice(&name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{empty_db, run};

    #[tokio::test]
    async fn a_long_name_keeps_its_stored_form_and_an_old_key_stays_in_place() {
        let db = &mut empty_db();
        let [plain, old, new] = [3950, 3951, 4000].map(|bytes| "k".repeat(bytes));
        db.txn.put(plain_key(old.as_bytes()), "\x001".into(), None).unwrap();
        for (name, count) in [(&plain, "1"), (&old, "2"), (&new, "1")] {
            assert_eq!(run(db, &format!("INCR {name}")).await, count);
        }
        let rows = db.txn.scan(drover_types::Interval::all(), false, 9).await.unwrap();
        assert_eq!([&rows[1].0, &rows[2].0], [&plain_key(plain.as_bytes()), &plain_key(old.as_bytes())]);
        assert_eq!(rows[0].0[510..529], *b"kk\0\xfflong name\0\xff\x18\x59\x3d\x38");
        assert_eq!(rows[0].1.value, [b"\x40\xa0\x1f", new.as_bytes(), b"\x001"].concat());
        assert_eq!(run(db, &format!("KEYS {plain}*")).await, format!("[{new}, {plain}, {old}]"));
        assert_eq!(run(db, &format!("DEL {plain} {old} {new}")).await, "3");
        assert!(run(db, &format!("SET {} v", "k".repeat(MAX_BYTES + 1))).await.contains("the limit is 65536"));
        assert_eq!(run(db, "DBSIZE").await, "0");
    }
}
