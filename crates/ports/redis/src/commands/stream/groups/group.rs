//! Finds, creates, destroys and copies the groups of a stream.

use bytes::Bytes;

use super::pending::{BY_ID, BY_TIME, INDEX};
use super::records::{new_number, take_integer};
use super::{Consumer, Id, Stream};
use crate::rows::{Kind, Map, Span, damaged};
use crate::{Db, Result};

/// The kind of a group's map. Only a stream's map exists while it is empty, as a group without consumers must.
const GROUP: Kind = Kind::Stream;

/// The names of a stream's groups.
pub(crate) struct Directory(Map);

impl Directory {
    pub async fn open(db: &mut Db<'_>, stream: &mut Map) -> Result<Self> {
        stream.nested(db, 0, Kind::Hash).await.map(Self)
    }

    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Each group's name and number.
    pub(super) async fn list(&self, db: &mut Db<'_>) -> Result<Vec<(Bytes, u64)>> {
        let pairs = self.0.range(db, &Span::all(), false, usize::MAX).await?;
        pairs.into_iter().map(|(name, mut value)| Ok((name, take_integer(&mut value)?))).collect()
    }
}

pub(super) struct Group {
    /// The consumers.
    pub map: Map,
    pub last: Id,
    /// The number of entries that were ever added up to `last`, if it is known.
    pub read: Option<u64>,
    pub pending: u64,
}

impl Group {
    pub async fn find(db: &mut Db<'_>, stream: &mut Stream, name: &[u8]) -> Result<Option<Self>> {
        let directory = Directory::open(db, &mut stream.map).await?;
        let Some(mut value) = directory.0.get(db, name).await? else { return Ok(None) };
        Self::open(db, &mut stream.map, take_integer(&mut value)?).await.map(Some)
    }

    pub async fn open(db: &mut Db<'_>, stream: &mut Map, number: u64) -> Result<Self> {
        let map = Some(stream.nested(db, number, GROUP).await?).filter(Map::exists).ok_or_else(damaged)?;
        let [ms, sequence, read, pending, ..] = map.type_state;
        Ok(Self { map, last: Id::new(ms, sequence), read: read.checked_sub(1), pending })
    }

    /// Creates a group. The caller saves both the group and the stream.
    pub async fn create(db: &mut Db<'_>, stream: &mut Stream, name: &Bytes) -> Result<Self> {
        let Directory(mut names) = Directory::open(db, &mut stream.map).await?;
        let number = new_number();
        names.insert(db, name.clone(), number.to_be_bytes().to_vec().into()).await?;
        names.save(db).await?;
        let mut map = stream.map.nested(db, number, GROUP).await?;
        map.touch();
        Ok(Self { map, last: Id::MIN, read: None, pending: 0 })
    }

    pub async fn destroy(self, db: &mut Db<'_>, stream: &mut Stream, name: &Bytes) -> Result<()> {
        let Directory(mut names) = Directory::open(db, &mut stream.map).await?;
        names.delete(db, name).await?;
        names.save(db).await?;
        self.map.destroy(db)
    }

    pub async fn save(self, db: &mut Db<'_>) -> Result<()> {
        let Self { mut map, last, read, pending } = self;
        map.type_state[..4].copy_from_slice(&[last.ms(), last.sequence(), read.map_or(0, |read| read + 1), pending]);
        map.save(db).await
    }

    pub async fn consumer(&self, db: &mut Db<'_>, name: &[u8]) -> Result<Option<Consumer>> {
        self.map.get(db, name).await?.map(Consumer::decode).transpose()
    }

    pub async fn consumers(&self, db: &mut Db<'_>) -> Result<Vec<(Bytes, Consumer)>> {
        let pairs = self.map.range(db, &Span::all(), false, usize::MAX).await?;
        pairs.into_iter().map(|(name, value)| Ok((name, Consumer::decode(value)?))).collect()
    }
}

/// Copies the groups of a stream to a new one, which the caller saves.
pub(crate) async fn copy_groups(db: &mut Db<'_>, from: &mut Map, to: &mut Map) -> Result<()> {
    let directory = Directory::open(db, from).await?;
    if directory.0.is_empty() {
        return Ok(());
    }
    for (_, number) in directory.list(db).await? {
        let mut group = Group::open(db, from, number).await?;
        let mut copy = to.nested(db, number, GROUP).await?;
        group.map.copy_to(db, &mut copy).await?;
        let mut numbers = vec![BY_ID, BY_TIME];
        numbers.extend(group.consumers(db).await?.iter().filter(|(_, one)| one.pending > 0).map(|(_, one)| one.number));
        for number in numbers {
            let mut index = copy.nested(db, number, INDEX).await?;
            group.map.nested(db, number, INDEX).await?.copy_to(db, &mut index).await?;
            index.save(db).await?;
        }
        copy.save(db).await?;
    }
    let Directory(mut names) = Directory::open(db, to).await?;
    directory.0.copy_to(db, &mut names).await?;
    names.save(db).await
}
