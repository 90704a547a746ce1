//! Describes keys and their elements.

use bytes::Bytes;
use drover_kit::objects::{Object, ObjectEntry, PAGE_BYTES, Page, Snapshot, bad_cursor};
use drover_types::{Interval, Timestamp};

use super::{db, metas};
use crate::commands::zset::sorted;
use crate::commands::{list, stream};
use crate::error::denied;
use crate::rows::{KeyMeta, Kind, Map, StoredString, damaged, meta_key};
use crate::{Db, Result};

pub(super) async fn list(snapshot: &Snapshot, rows: Interval, limit: usize) -> Result<Page<Object>> {
    let txn = &mut snapshot.txn();
    let mut objects = Vec::new();
    let (metas, rest) = metas(txn, &rows).await?;
    for (_, name) in metas.iter().take(limit) {
        match describe(&mut db(txn), name).await {
            Err(error) if error == damaged() => {
                objects.push(Object { name: name.clone(), kind: "damaged".into(), ..Object::default() });
            }
            described => objects.extend(described?.map(|(object, _)| object)),
        }
    }
    Ok((objects, metas.get(limit).map(|(row, _)| row.clone()).or(rest)))
}

async fn describe(db: &mut Db<'_>, name: &Bytes) -> Result<Option<(Object, KeyMeta)>> {
    let Some(meta) = db.meta(name).await? else { return Ok(None) };
    let length = Some(match meta.kind() {
        Kind::String => StoredString::of(db, name, Some(&meta)).await?.len() as u64,
        Kind::SortedSet => Map::peek(db, name, Kind::SortedSet).await?.len() / sorted::ROWS_PER_MEMBER,
        kind => Map::peek(db, name, kind).await?.len(),
    });
    let expire_at = Timestamp::new(Timestamp::ZERO.physical().saturating_add_ms(meta.expire_at.unwrap_or(0)), 0).raw();
    let object = Object { name: name.clone(), kind: meta.kind().name().into(), length, expire_at, ..Object::default() };
    Ok(Some((object, meta)))
}

/// Reads a page of a key's content. The cursor is an offset in a string, or the next element.
pub(super) async fn read(
    snapshot: &Snapshot,
    name: Bytes,
    cursor: Option<Bytes>,
    limit: usize,
) -> Result<Option<(Object, Page<ObjectEntry>)>> {
    let txn = &mut snapshot.txn();
    txn.check(&[Interval::point(meta_key(&name))], &[]).await.map_err(denied("read", "the key", &name))?;
    let db = &mut db(txn);
    let Some((object, meta)) = describe(db, &name).await? else { return Ok(None) };
    if meta.kind() == Kind::String {
        let string = StoredString::of(db, &name, Some(&meta)).await?;
        let start = cursor.map_or(Some(0), |cursor| str::from_utf8(&cursor).ok()?.parse::<usize>().ok());
        let start = start.filter(|start| *start <= string.len()).ok_or_else(bad_cursor)?;
        let end = string.len().min(start + PAGE_BYTES);
        let part = entry("", string.read(db, start..end).await?);
        return Ok(Some((object, (vec![part], (end < string.len()).then(|| end.to_string().into())))));
    }
    let first = if meta.kind() == Kind::SortedSet { vec![sorted::BY_SCORE].into() } else { Bytes::new() };
    let map = Map::peek(db, &name, meta.kind()).await?;
    let (pairs, rest) = map.first_chunk(db, cursor.unwrap_or(first), limit).await?;
    let mut entries = Vec::new();
    let first_index = match pairs.first() {
        Some((element, _)) if meta.kind() == Kind::List => list::index_of(db, &map, element).await?,
        _ => 0,
    };
    for (index, (element, value)) in (first_index..).zip(pairs) {
        entries.push(match meta.kind() {
            Kind::List => entry(index.to_string(), value),
            Kind::SortedSet => {
                sorted::decode((element, value)).map(|(member, score)| entry(member, score.to_string()))?
            }
            Kind::Stream => {
                let (id, fields) = stream::describe_entry(&element, value)?;
                let pairs: Vec<_> = fields.chunks(2).map(|pair| pair.join(&b'=')).collect();
                entry(id, pairs.join(&b' '))
            }
            Kind::Hash | Kind::Set | Kind::String => entry(element, value),
        });
    }
    Ok(Some((object, (entries, rest))))
}

fn entry(key: impl Into<Bytes>, value: impl Into<Bytes>) -> ObjectEntry {
    ObjectEntry { key: key.into(), value: value.into(), ..ObjectEntry::default() }
}
