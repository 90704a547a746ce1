//! Finds an object, and streams a range of it.
//!
//! Chunks are read at the snapshot in which the object was found, so replacing it does not disturb a download. If that
//! snapshot has been garbage collected, they are read from the latest state, which is safe because a chunk never
//! changes.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_front::{Memory, Received, Session};
use drover_guards::{self as guards, Guard};
use drover_types::{Reason, Timestamp};
use futures::stream::{self, BoxStream, StreamExt};
use tokio::task::JoinHandle;

use super::records::Blob;
use super::turns::Transfer;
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
    admitted: Option<Arc<Admitted>>,
}

/// What the reads of one request share, so that a copy is not refused halfway.
struct Admitted {
    transfer: Transfer,
    size: u64,
    _blobs: Received,
}

#[derive(Clone)]
struct Source {
    storage: Storage,
    session: Session,
    at: Timestamp,
}

impl Storage {
    pub async fn get(&self, user: &Session, path: &Path) -> Result<ObjectReader> {
        // Try a read without a snapshot first, which is cheaper and suffices for an object with inline data.
        let latest = self.store.get(user, path.row()).await?.map(|row| Object::from_row(&row.value)).transpose()?;
        if let Some(object) = latest.filter(|object| object.blobs.is_empty()) {
            return Ok(ObjectReader { object, source: None, admitted: None });
        }
        let session = self.bind(user);
        let (mut rows, at) = self.reader(&session).get_many(&[path.row()]).await?;
        let Some(row) = rows.pop().flatten() else {
            return self.check_existed(user, path.bucket(), Some(at)).await.and(Err(Error::NoSuchKey));
        };
        let object = Object::from_row(&row.value)?;
        let source = object.area().map(|_| Source { storage: self.clone(), session, at });
        Ok(ObjectReader { object, source, admitted: None })
    }
}

impl ObjectReader {
    /// Admits reads of `size` bytes in all. Call it before [`ObjectReader::read`].
    pub fn admit(&mut self, size: u64) -> Result<()> {
        let Some(Source { storage, session, .. }) = &self.source else { return Ok(()) };
        let blobs = session.memory().receive(self.object.blobs.len() * BLOB_BYTES)?;
        self.admitted = Some(Arc::new(Admitted { transfer: storage.downloads.admit(size)?, size, _blobs: blobs }));
        Ok(())
    }

    /// Streams exactly the bytes of `range`, or ends with an error. Each item is charged to `memory` until it is
    /// dropped, and the next one may have to wait for that.
    pub fn read(&self, range: Range<u64>, memory: &Memory) -> BoxStream<'static, Result<Bytes>> {
        assert!(range.start <= range.end && range.end <= self.object.size, "the range lies within the object");
        let Some(source) = self.source.clone() else {
            let data = self.object.inline.slice(range.start as usize..range.end as usize);
            let charged = Charged { _charge: memory.charge_response(data.len()), data };
            return stream::iter([Ok(Bytes::from_owner(charged))]).boxed();
        };
        let admitted = self.admitted.clone().expect("the reads were admitted");
        let pieces: Pieces = Box::new(pieces(self.object.blobs.clone(), range));
        let download = Download { source, admitted, pieces: pieces.peekable(), reads: VecDeque::new() };
        stream::try_unfold(download, Download::advance).boxed()
    }
}

type Pieces = Box<dyn Iterator<Item = Piece> + Send>;

struct Download {
    source: Source,
    admitted: Arc<Admitted>,
    pieces: Peekable<Pieces>,
    /// Each read is a task, or it would time out while a slow client keeps the stream from being polled.
    reads: VecDeque<JoinHandle<Result<Bytes>>>,
}

impl Download {
    async fn advance(mut self) -> Result<Option<(Bytes, Self)>> {
        let memory = self.source.session.memory();
        let size = self.admitted.size;
        while self.reads.len() < WINDOW {
            let Some(bytes) = self.pieces.peek().map(|piece| piece.chunk_bytes) else { break };
            // Never wait while holding chunks that only this stream can pass on.
            let turn = if self.reads.is_empty() {
                let charge = move |bytes| async move { memory.receive_or_wait(bytes, 0).await.ok() };
                Some(self.admitted.transfer.turn(bytes, charge).await?)
            } else {
                self.admitted.transfer.spare_turn(bytes, |bytes| memory.receive(bytes).ok())
            };
            let Some(turn) = turn else { break };
            let source = self.source.clone();
            let piece = self.pieces.next().expect("it was peeked");
            self.reads.push_back(tokio::spawn(async move {
                let _permit = source.storage.downloads.request_permit(size).await;
                source.fetch(piece).await.map(|data| Bytes::from_owner(Charged { data, _charge: turn }))
            }));
        }
        let Some(read) = self.reads.pop_front() else { return Ok(None) };
        Ok(Some((read.await.unwrap_or(Err(Error::Collected))?, self)))
    }
}

/// Data that keeps its memory charged.
struct Charged<C> {
    data: Bytes,
    _charge: C,
}

impl<C> AsRef<[u8]> for Charged<C> {
    fn as_ref(&self) -> &[u8] {
        &self.data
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
