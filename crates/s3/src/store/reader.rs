//! Finds an object, and streams a range of it.
//!
//! Chunks are read at the snapshot in which the object was found, so replacing it does not disturb a download. If that
//! snapshot has been garbage collected, they are read from the latest state, which is safe because a chunk never
//! changes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_front::Session;
use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use drover_kv::Reason;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::time::timeout;

use super::records::Blob;
use super::{CHUNK_BYTES, Error, Object, Path, Result, Storage, keys};

/// The chunks that a download fetches at once, unless there are many downloads.
const WINDOW: usize = 3;
/// The memory of one entry in a list of blobs.
const BLOB_BYTES: usize = 128;

/// An object that the user may read.
pub(crate) struct ObjectReader {
    pub object: Object,
    /// `None` if the data is inline.
    source: Option<Source>,
}

#[derive(Clone)]
struct Source {
    storage: Storage,
    session: Session,
    at: Timestamp,
}

impl Storage {
    /// Whether a further download would have to wait.
    pub fn are_downloads_full(&self) -> bool {
        self.downloads.available_permits() < CHUNK_BYTES
    }

    pub async fn get(&self, user: &Session, path: &Path) -> Result<ObjectReader> {
        // Try a read without a snapshot first, which is cheaper and suffices for an object with inline data.
        let latest = self.store.get(user, path.row()).await?.map(|row| Object::from_row(&row.value)).transpose()?;
        if let Some(object) = latest.filter(|object| object.blobs.is_empty()) {
            return Ok(ObjectReader { object, source: None });
        }
        let session = self.bind(user);
        let (mut rows, at) = self.reader(&session).get_many(&[path.row()]).await?;
        let Some(row) = rows.pop().flatten() else {
            return self.check_existed(user, path.bucket(), Some(at)).await.and(Err(Error::NoSuchKey));
        };
        let object = Object::from_row(&row.value)?;
        Ok(ObjectReader { source: object.area().map(|_| Source { storage: self.clone(), session, at }), object })
    }
}

impl ObjectReader {
    /// Streams exactly the bytes of `range`, or ends with an error. It first waits for memory if many downloads are
    /// running.
    pub async fn read(&self, range: Range<u64>) -> Result<BoxStream<'static, Result<Bytes>>> {
        assert!(range.start <= range.end && range.end <= self.object.size, "the range lies within the object");
        let Some(source) = self.source.clone() else {
            return Ok(stream::iter([Ok(self.object.inline.slice(range.start as usize..range.end as usize))]).boxed());
        };
        let pieces = pieces(self.object.blobs.clone(), range);
        let (memory, downloads) = (source.session.memory(), Arc::clone(&source.storage.downloads));
        let has_spare = downloads.available_permits() > memory.request_capacity() / 4 + WINDOW * CHUNK_BYTES;
        let window = if has_spare { WINDOW } else { 1 };
        let largest = self.object.blobs.iter().map(|blob| blob.size.min(CHUNK_BYTES as u64)).max().unwrap_or(0);
        let window_bytes = pieces.clone().take(window).count() * largest as usize;
        let permit = downloads.acquire_many_owned(window_bytes as u32);
        let Ok(Ok(permit)) = timeout(source.storage.store.attachment().default_timeout(), permit).await else {
            let message = "this node serves too many downloads; nothing was changed; try again";
            return Err(drover_kv::node::Error::definite(Reason::Overloaded, message).into());
        };
        let charge = (Arc::new(permit), memory.receive(window_bytes + self.object.blobs.len() * BLOB_BYTES)?);
        // Each read is a task, or it would time out while a slow client keeps the stream from being polled.
        let reads = stream::iter(pieces).map(move |piece| {
            let (source, charge) = (source.clone(), charge.clone());
            tokio::spawn(async move { (source.fetch(piece).await, charge) })
        });
        Ok(reads.buffered(window).map(|joined| joined.map_or(Err(Error::Collected), |(data, _)| data)).boxed())
    }
}

impl Source {
    async fn fetch(&self, piece: Piece) -> Result<Bytes> {
        let reader = self.storage.reader(&self.session);
        let (chunk, if_missing) = match reader.at(self.at).get(piece.row.clone()).await {
            Err(error) if error.reason == Reason::SnapshotTooOld => {
                (reader.get(piece.row.clone()).await?, Error::Collected)
            }
            chunk => (chunk?, Error::Damaged),
        };
        piece.cut(chunk.map(|chunk| chunk.value)).or(Err(if_missing))
    }
}

/// The wanted bytes of one chunk.
#[derive(Clone)]
pub(crate) struct Piece {
    pub row: Bytes,
    chunk_bytes: usize,
    wanted: Range<usize>,
}

impl Piece {
    pub fn cut(&self, chunk: Option<Bytes>) -> Result<Bytes> {
        match chunk {
            Some(chunk) if chunk.len() == self.chunk_bytes => Ok(chunk.slice(self.wanted.clone())),
            _ if guards::on(Guard::MissingChunkFailsRead) => Err(Error::Collected),
            _ => Ok(Bytes::new()),
        }
    }
}

/// The pieces of a range of consecutive blobs. None is empty.
pub(crate) fn pieces(blobs: Vec<Blob>, range: Range<u64>) -> impl Iterator<Item = Piece> + Clone + Send {
    const CHUNK: u64 = CHUNK_BYTES as u64;
    let mut offset = 0;
    blobs.into_iter().flat_map(move |blob| {
        let [start, end] = [range.start, range.end].map(|bound| bound.saturating_sub(offset).min(blob.size));
        offset += blob.size;
        let indexes = if start < end { start / CHUNK..end.div_ceil(CHUNK) } else { 0..0 };
        indexes.map(move |index| {
            let within = |bound: u64| bound.saturating_sub(index * CHUNK).min(CHUNK) as usize;
            Piece {
                row: keys::chunk(&blob.id, index),
                chunk_bytes: within(blob.size),
                wanted: within(start)..within(end),
            }
        })
    })
}
