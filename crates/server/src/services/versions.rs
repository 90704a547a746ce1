//! The retained versions of a row: its changes since the oldest readable snapshot, and its value in that snapshot.

use bytes::Bytes;
use drover_front::{Session, op};
use drover_types::{Change, ChangesQuery, Error, Interval, KeyspaceId, Reason, Timestamp};
use drover_wire::ScanPageRequest;

const PAGE_BYTES: u64 = 1 << 20;

/// One row, as a caller may read it.
pub struct Row<'a> {
    pub session: &'a Session,
    pub keyspace: KeyspaceId,
    pub key: Bytes,
}

pub struct Versions {
    /// Newest first, including deletions and expired values.
    pub changes: Vec<Change>,
    /// The `at` of the next page.
    pub next: Option<Timestamp>,
    /// The oldest readable snapshot. The last version may be older.
    pub oldest: Timestamp,
}

/// Repeats a read of the history that garbage collection has overtaken.
pub async fn retry_collected<T, F: Future<Output = Result<T, Error>>>(read: impl Fn() -> F) -> Result<T, Error> {
    let mut retries = 0..3;
    loop {
        match read().await {
            Err(error) if error.reason == Reason::SnapshotTooOld && retries.next().is_some() => {}
            result => return result,
        }
    }
}

impl Row<'_> {
    /// Up to `rows` versions that are no later than `at`. Reads no snapshot below `floor`.
    pub async fn versions(&self, floor: Timestamp, at: Option<Timestamp>, rows: u32) -> Result<Versions, Error> {
        let Self { session, keyspace, key } = self;
        let now = self.probe(None).await?;
        let oldest = self.oldest_snapshot(floor, now).await?;
        let through = at.map_or(now, |at| at.min(now));
        let mut query = ChangesQuery::new(Interval::point(key.clone()), oldest, through).page(rows.into(), PAGE_BYTES);
        let mut changes = Vec::new();
        let mut has_more = oldest < through;
        let mut _held = None;
        while has_more && changes.is_empty() {
            let (request, expected) = op::request::changes(query.clone()).in_keyspace(*keyspace).split();
            let answer = Box::pin(session.run(request, None)).await?.answer;
            _held = Some(session.memory().receive(answer.memory_bytes())?);
            let page = expected.check(answer)?;
            changes = page.changes;
            has_more = page.cursor.is_some();
            query.cursor = page.cursor;
        }
        if !has_more
            && let Some(first) = session.reader(*keyspace, None).at(oldest).get(key.clone()).await?
            && first.commit_ts <= through
        {
            has_more = changes.len() == rows as usize;
            if !has_more {
                changes.push(Change::new(key.clone(), first.commit_ts, Some(first.value), first.expire_at));
            }
        }
        let next = changes.last().filter(|_| has_more).and_then(|last| last.commit_ts.prev());
        Ok(Versions { changes, next, oldest })
    }

    /// Whether the snapshot at `at` can no longer be read.
    pub async fn is_collected(&self, at: Timestamp) -> Result<bool, Error> {
        match self.probe(Some(at)).await {
            Err(error) if error.reason == Reason::SnapshotTooOld => Ok(true),
            result => result.map(|_| false),
        }
    }

    /// This is `floor`, unless an adoption, a drop or a compaction has cut the history later. A bisection finds that.
    async fn oldest_snapshot(&self, floor: Timestamp, now: Timestamp) -> Result<Timestamp, Error> {
        let mut low = floor.raw().max(1);
        let mut readable = now.raw();
        let mut guess = low;
        while low < readable {
            match self.is_collected(Timestamp::from_raw(guess)).await? {
                true => low = guess + 1,
                false => readable = guess,
            }
            guess = low.midpoint(readable);
        }
        Ok(Timestamp::from_raw(readable))
    }

    /// Reads the key without its value, and returns the snapshot.
    async fn probe(&self, at: Option<Timestamp>) -> Result<Timestamp, Error> {
        let reader = self.session.reader(self.keyspace, None).at(at);
        let mut scan = ScanPageRequest { keys_only: true, ..reader.scan(Interval::point(self.key.clone())) };
        Ok(reader.page(&mut scan).await?.read_ts)
    }
}
