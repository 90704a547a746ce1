//! The entries that a group has delivered and that are not acknowledged.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::records::new_number;
use super::{Consumer, Delivery, Group, Id};
use crate::rows::{Kind, Map, Span, damaged};
use crate::{Db, Result};

pub(super) const BY_ID: u64 = 0;
pub(super) const BY_TIME: u64 = 1;
/// The kind of the maps of pending entries. A set may have several extents, so scans can skip the tombstones between an
/// old entry that stays pending and the recent ones.
pub(super) const INDEX: Kind = Kind::Set;
/// The first step of a search for idle entries reads this many.
const SEARCH_ROWS: usize = 256;

/// A group with its pending entries. Must be [saved](Pending::save) after a change.
pub(super) struct Pending {
    pub group: Group,
    by_id: Map,
    by_time: Map,
    /// The consumers that the command changes, each with its ids.
    changed: BTreeMap<Bytes, (Consumer, Map)>,
}

impl Pending {
    pub async fn open(db: &mut Db<'_>, mut group: Group) -> Result<Self> {
        let by_id = group.map.nested(db, BY_ID, INDEX).await?;
        let by_time = group.map.nested(db, BY_TIME, INDEX).await?;
        if [by_id.len(), by_time.len()] != [group.pending; 2] {
            return Err(damaged());
        }
        Ok(Self { group, by_id, by_time, changed: BTreeMap::new() })
    }

    pub async fn save(self, db: &mut Db<'_>, key: &[u8]) -> Result<()> {
        let Self { mut group, by_id, by_time, changed } = self;
        group.pending = by_id.len();
        let mut maps = vec![by_id, by_time];
        for (name, (consumer, ids)) in changed {
            let is_new = group.map.put(db, name, Consumer { pending: ids.len(), ..consumer }.encode()).await?;
            db.note_if(is_new, 't', "xgroup-createconsumer", key);
            maps.push(ids);
        }
        for map in maps {
            map.save(db).await?;
        }
        group.save(db).await
    }

    pub async fn get_many(&self, db: &mut Db<'_>, ids: &[Id]) -> Result<Vec<Option<Delivery>>> {
        let values = self.by_id.get_many(db, &Id::encode_all(ids)).await?;
        values.into_iter().map(|value| value.map(Delivery::decode).transpose()).collect()
    }

    /// The lowest or the highest id.
    pub async fn edge(&self, db: &mut Db<'_>, reverse: bool) -> Result<Option<Id>> {
        self.by_id.elements(db, &Span::all(), reverse, 1).await?.first().map(|id| Id::decode(id)).transpose()
    }

    /// The first entries of the group or of one consumer. Call it before any change.
    pub async fn list(
        &mut self,
        db: &mut Db<'_>,
        consumer: Option<&Bytes>,
        span: &Span,
        limit: usize,
    ) -> Result<Vec<(Id, Delivery)>> {
        let Some(name) = consumer else {
            let pairs = self.by_id.range(db, span, false, limit).await?;
            return pairs.into_iter().map(|(id, value)| Ok((Id::decode(&id)?, Delivery::decode(value)?))).collect();
        };
        let Some(Consumer { number, pending: 1.., .. }) = self.group.consumer(db, name).await? else {
            return Ok(Vec::new());
        };
        let ids = self.group.map.nested(db, number, INDEX).await?.elements(db, span, false, limit).await?;
        self.resolve(db, &ids).await
    }

    /// Like [`Pending::list`], for the entries that were last delivered by `latest_ms`.
    ///
    /// The order of ids finds them quickly if they are many, and the order of times if they are few. The search tries both
    /// with a growing budget.
    pub async fn list_idle(
        &mut self,
        db: &mut Db<'_>,
        consumer: Option<&Bytes>,
        span: &Span,
        limit: usize,
        latest_ms: i64,
    ) -> Result<Vec<(Id, Delivery)>> {
        let idle = Span { end: Some(time_element((latest_ms + 1).max(0), Id::MIN)), ..Span::all() };
        let mut budget = SEARCH_ROWS;
        let mut found = loop {
            let mut first = self.list(db, consumer, span, budget).await?;
            let is_all = first.len() < budget;
            first.retain(|(_, delivery)| delivery.at_ms <= latest_ms);
            if is_all || first.len() >= limit {
                break first;
            }
            let oldest = self.by_time.elements(db, &idle, false, budget).await?;
            if oldest.len() < budget {
                let mut ids: Vec<_> = oldest.iter().map(|one| one.slice(one.len().min(size_of::<i64>())..)).collect();
                ids.retain(|id| span.contains(id));
                ids.sort_unstable();
                break self.resolve(db, &ids).await?;
            }
            budget *= 4;
        };
        found.retain(|(_, delivery)| consumer.is_none_or(|name| delivery.consumer == name));
        found.truncate(limit);
        Ok(found)
    }

    async fn resolve(&self, db: &mut Db<'_>, ids: &[Bytes]) -> Result<Vec<(Id, Delivery)>> {
        let values = self.by_id.get_many(db, ids).await?;
        let pairs = ids.iter().zip(values);
        pairs.map(|(id, value)| Ok((Id::decode(id)?, Delivery::decode(value.ok_or_else(damaged)?)?))).collect()
    }

    /// Creates the consumer, or records that it was active now.
    pub async fn touch_consumer(&mut self, db: &mut Db<'_>, name: &Bytes) -> Result<()> {
        self.change(db, name).await?.0.seen_ms = db.now_ms();
        Ok(())
    }

    /// Replaces an entry's delivery. `old` must be its current one.
    pub async fn replace(
        &mut self,
        db: &mut Db<'_>,
        id: Id,
        old: Option<&Delivery>,
        new: Option<&Delivery>,
    ) -> Result<()> {
        let changes_owner = old.map(|old| &old.consumer) != new.map(|new| &new.consumer);
        if let Some(old) = old {
            self.remove_from_indexes(db, id, old).await?;
            if changes_owner {
                self.change(db, &old.consumer).await?.1.delete(db, &id.encode()).await?;
            }
        }
        if let Some(new) = new {
            self.add_to_indexes(db, id, new).await?;
            if changes_owner {
                self.change(db, &new.consumer).await?.1.insert(db, id.encode(), Bytes::new()).await?;
            }
        }
        Ok(())
    }

    /// Deletes a consumer and its pending entries, and returns their number. If it owns most of the group's entries,
    /// the indexes are rebuilt from the others, which takes fewer writes.
    pub async fn remove_consumer(&mut self, db: &mut Db<'_>, name: &Bytes) -> Result<u64> {
        let Some(Consumer { number, pending, .. }) = self.group.consumer(db, name).await? else { return Ok(0) };
        let others = self.by_id.len().checked_sub(pending).ok_or_else(damaged)?;
        db.txn.expect_writes(2 * pending.min(others) as usize)?;
        if pending <= others {
            for (id, delivery) in self.list(db, Some(name), &Span::all(), usize::MAX).await? {
                self.remove_from_indexes(db, id, &delivery).await?;
            }
        } else {
            let mut kept = Vec::new();
            for (other, consumer) in self.group.consumers(db).await? {
                if other != name && consumer.pending > 0 {
                    kept.extend(self.list(db, Some(&other), &Span::all(), usize::MAX).await?);
                }
            }
            self.by_id.clear(db);
            self.by_time.clear(db);
            for (id, delivery) in kept {
                self.add_to_indexes(db, id, &delivery).await?;
            }
        }
        self.group.map.nested(db, number, INDEX).await?.destroy(db)?;
        self.group.map.delete(db, name).await?;
        Ok(pending)
    }

    async fn add_to_indexes(&mut self, db: &mut Db<'_>, id: Id, delivery: &Delivery) -> Result<()> {
        self.by_id.insert(db, id.encode(), delivery.encode()).await?;
        self.by_time.insert(db, time_element(delivery.at_ms, id), Bytes::new()).await
    }

    async fn remove_from_indexes(&mut self, db: &mut Db<'_>, id: Id, delivery: &Delivery) -> Result<()> {
        self.by_id.delete(db, &id.encode()).await?;
        self.by_time.delete(db, &time_element(delivery.at_ms, id)).await
    }

    async fn change(&mut self, db: &mut Db<'_>, name: &Bytes) -> Result<&mut (Consumer, Map)> {
        let place = match self.changed.entry(name.clone()) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(place) => place,
        };
        let stored = self.group.consumer(db, name).await?;
        let consumer = stored.unwrap_or_else(|| Consumer { number: new_number(), seen_ms: db.now_ms(), pending: 0 });
        let ids = self.group.map.nested(db, consumer.number, INDEX).await?;
        if ids.len() == consumer.pending { Ok(place.insert((consumer, ids))) } else { Err(damaged()) }
    }
}

fn time_element(at_ms: i64, id: Id) -> Bytes {
    [&at_ms.to_be_bytes(), &id.encode()[..]].concat().into()
}
