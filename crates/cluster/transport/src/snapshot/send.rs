use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use drover_catalog::features;
use drover_rafttypes::{TypeConfig, Vote, decode_vote, encode_snapshot_meta, encode_vote};
use drover_seams::blocking;
use drover_types::{GroupId, NodeId, Reason, ReplicaId};
use drover_wire::proto::v1;
use drover_wire::status_to_error;
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::degraded::Degraded;
use super::listing::Listing;
use super::manifest::{self, ManifestFile};
use crate::CallError;
use crate::connection::Connection;
use crate::peer::Peer;
use crate::pool::PeerPool;
use crate::rate::RateLimit;
use crate::service::Snapshot;
use crate::stats::PeerStats;
use crate::version::VersionFloor;

/// Target time in seconds for every transfer to send one chunk. The receiver's stall timeout is longer.
const ROUND_S: u64 = 1;
/// The rate limit never shrinks a chunk below this many bytes.
const MIN_CHUNK_BYTES: usize = 4 << 10;

/// Maximum number of large snapshots being checksummed concurrently. Each is paced separately.
const MAX_CONCURRENT_LISTINGS: usize = 2;

/// Allows one snapshot transfer at a time per peer and group, and counts the running transfers.
#[derive(Debug)]
pub(crate) struct TransferLocks {
    locks: Mutex<HashMap<(NodeId, GroupId), TransferLock>>,
    listing: Semaphore,
    sending: Arc<()>,
    /// Keeps all transfers together within the throttle's rate.
    total_rate: RateLimit,
}

impl Default for TransferLocks {
    fn default() -> Self {
        Self {
            locks: Mutex::default(),
            listing: Semaphore::new(MAX_CONCURRENT_LISTINGS),
            sending: Arc::default(),
            total_rate: RateLimit::new(None),
        }
    }
}

type TransferLock = Arc<tokio::sync::Mutex<()>>;

impl TransferLocks {
    async fn acquire(&self, node: NodeId, group: GroupId) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = Arc::clone(self.locks.lock().entry((node, group)).or_default());
        lock.lock_owned().await
    }
}

/// The replica that a snapshot is for.
pub(crate) struct Recipient {
    pub node: NodeId,
    pub group: GroupId,
    pub replica: ReplicaId,
    /// Tells whether the group needs the replica urgently.
    pub degraded: Degraded,
}

/// The state of one outgoing snapshot transfer.
struct Transfer<'a> {
    pool: &'a PeerPool,
    peer: &'a Peer,
    connection: Arc<Connection>,
    group: GroupId,
    replica: ReplicaId,
    degraded: Degraded,
    floor: &'a VersionFloor,
    id: String,
    /// The files that may have caused the transfer to fail.
    suspects: Vec<PathBuf>,
}

/// Sends a snapshot and waits for the peer to install it. Dropping the future cancels the transfer; the peer keeps the
/// data that it has received.
///
/// # Errors
/// If the peer is unreachable or refuses the snapshot, or the transfer stalls.
pub(crate) async fn send(
    pool: &PeerPool,
    to: Recipient,
    floor: &VersionFloor,
    listing: &mut Listing,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<SnapshotResponse<TypeConfig>, CallError> {
    let Recipient { node, group, replica, degraded } = to;
    let peer = &*pool.peer(node)?;
    let _only_one = pool.transfers.acquire(node, group).await;
    let connection = connect(pool, peer, floor).await?;
    let id = format!("{:032x}", rand::random::<u128>());
    let mut transfer = Transfer { pool, peer, connection, group, replica, degraded, floor, id, suspects: Vec::new() };
    // Building the manifest reads every file, so first check that the peer is up and accepts snapshots.
    transfer.offer(vote, &snapshot, &[]).await?;
    let (listed, files) = watch::channel(Vec::new());
    let sent = tokio::try_join!(
        listing.read(node, snapshot.snapshot.path(), &pool.transfers.listing, &listed),
        transfer.files(vote, &snapshot, files),
    );
    for name in &transfer.suspects {
        listing.forget(name);
    }
    // The node's status lists the transfer until the installation has ended.
    let ((), _progress) = sent?;
    // This frees the files that compactions have replaced, and tells the group that the snapshot must not restart.
    drop(snapshot);
    let response = transfer.install(vote).await?;
    PeerStats::inc(&peer.stats.snapshots_sent);
    Ok(response)
}

async fn connect(pool: &PeerPool, peer: &Peer, floor: &VersionFloor) -> Result<Arc<Connection>, CallError> {
    let limit = Duration::from_millis(pool.options().tuning.connect_timeout_ms);
    let connection = peer.connection(Instant::now() + limit).await?;
    floor.check(connection.version).map_err(|why| CallError::not_sent(peer.node, Reason::FailedPrecondition, why))?;
    Ok(connection)
}

/// Returns the chunk size when `transfers` transfers share `rate` bytes per second.
fn chunk_bytes(max_bytes: usize, rate: Option<u64>, transfers: usize) -> usize {
    let share = rate.map(|rate| rate.saturating_mul(ROUND_S) / (transfers.max(1) as u64));
    let share = share.and_then(|share| usize::try_from(share).ok()).unwrap_or(usize::MAX);
    max_bytes.min(share.max(MIN_CHUNK_BYTES)).max(1)
}

/// The part of a file that still has to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MissingPart {
    file: u32,
    name: PathBuf,
    from: u64,
    bytes: u64,
}

/// Returns the parts that the receiver lacks, of the files that have been read. Duplicate content is sent once.
fn missing(files: &[ManifestFile], have: &[u64]) -> Vec<MissingPart> {
    let mut seen = HashSet::new();
    let lacks = |(at, (file, have)): (usize, (&ManifestFile, &u64))| {
        let bytes = file.content.bytes;
        let wanted = *have < bytes && !file.content.is_unread() && seen.insert(file.content);
        wanted.then(|| MissingPart { file: at as u32, name: file.name.clone(), from: *have, bytes })
    };
    files.iter().zip(have).enumerate().filter_map(lacks).collect()
}

impl Transfer<'_> {
    fn error(&self, what: &str, error: impl std::fmt::Display) -> CallError {
        let message = format!("snapshot of group {}: {what}: {error}", self.group);
        CallError::unknown(self.peer.node, Reason::Unavailable, message)
    }

    fn refused(&self, what: &str, status: &tonic::Status) -> CallError {
        self.error(what, status_to_error(status))
    }

    /// Offers and sends the files as the listing reads them. Each offer covers all that were read during the last batch.
    async fn files(
        &mut self,
        vote: Vote,
        snapshot: &Snapshot,
        mut listed: watch::Receiver<Vec<ManifestFile>>,
    ) -> Result<Arc<Mutex<v1::SnapshotProgress>>, CallError> {
        let mut tracked = None;
        loop {
            listed.changed().await.map_err(|e| self.error("list", e))?;
            let files = listed.borrow_and_update().clone();
            let is_last = !files.iter().any(|file| file.content.is_unread());
            // Release 0.8 would delete its staged copies of the unread files.
            if !is_last && (self.floor.0)() < features::PARTIAL_SNAPSHOT_OFFERS {
                continue;
            }
            self.connection = connect(self.pool, self.peer, self.floor).await?;
            let have = self.offer(vote, snapshot, &files).await?;
            let parts = missing(&files, &have);
            let total_bytes: u64 = files.iter().map(|file| file.content.bytes).sum();
            let unread_bytes: u64 =
                files.iter().filter(|file| file.content.is_unread()).map(|file| file.content.bytes).sum();
            let sent_bytes = total_bytes - unread_bytes - parts.iter().map(|part| part.bytes - part.from).sum::<u64>();
            let now =
                v1::SnapshotProgress { group_id: self.group.0, to_node: self.peer.node.0, sent_bytes, total_bytes };
            let progress = Arc::clone(tracked.get_or_insert_with(|| self.pool.outgoing.track(now)));
            *progress.lock() = now;
            let sent = self.chunks(snapshot.snapshot.path().to_owned(), parts.clone(), &progress).await;
            if let Err(error) = sent {
                // The cause may be a file that was damaged after it was verified, so read those of this batch again.
                let reached = progress.lock().sent_bytes;
                let mut start = sent_bytes;
                for part in parts {
                    if start <= reached {
                        self.suspects.push(part.name);
                    }
                    start += part.bytes - part.from;
                }
                return Err(error);
            }
            if is_last {
                return Ok(progress);
            }
        }
    }

    /// Waits until `bytes` more may be sent.
    async fn pace(&self, bytes: usize) {
        let repair_rate = self.pool.snapshot_throttle.sending_rate(bytes);
        if repair_rate.is_none() || !self.degraded.is_degraded(self.pool) {
            self.pool.snapshot_rate.pass(bytes).await;
        }
        if let Some(rate) = repair_rate {
            self.pool.transfers.total_rate.pass_at(bytes, rate).await;
        }
    }

    async fn offer(&self, vote: Vote, snapshot: &Snapshot, files: &[ManifestFile]) -> Result<Vec<u64>, CallError> {
        let request = v1::OfferSnapshotRequest {
            group_id: self.group.0,
            replica_id: self.replica.0,
            vote: Some(encode_vote(&vote)),
            meta: Some(encode_snapshot_meta(&snapshot.meta)),
            files: manifest::encode(files),
            snapshot_id: self.id.clone(),
        };
        let mut client = self.connection.client();
        let limit = Duration::from_millis(self.pool.options().tuning.snapshot_stall_ms);
        let result = timeout(limit, client.offer_snapshot(self.connection.request(request))).await;
        let response = result.map_err(|e| self.error("offer", e))?.map_err(|s| self.refused("offer", &s))?;
        let have = response.into_inner().have_bytes;
        if have.len() != files.len() {
            return Err(self.error("offer", "the response does not match the offered files"));
        }
        Ok(have)
    }

    async fn chunks(
        &self,
        dir: PathBuf,
        parts: Vec<MissingPart>,
        progress: &Mutex<v1::SnapshotProgress>,
    ) -> Result<(), CallError> {
        if parts.is_empty() {
            return Ok(());
        }
        let tuning = &self.pool.options().tuning;
        let stall = Duration::from_millis(tuning.snapshot_stall_ms);
        let max_bytes = tuning.snapshot_chunk_bytes;
        let rate = self.pool.snapshot_rate.bytes_per_second();
        let counted = Arc::clone(&self.pool.transfers.sending);
        let chunk_bytes = move || chunk_bytes(max_bytes, rate, Arc::strong_count(&counted) - 1);
        let (read, mut pieces) = mpsc::channel::<io::Result<(u32, u64, Bytes)>>(2);
        // The task exits when the receiving end is dropped.
        tokio::spawn(read_files(dir, parts, chunk_bytes, read));
        let (out, chunks) = mpsc::channel(2);
        let feed = async move {
            while let Some(piece) = pieces.recv().await {
                let (file, offset, data) = piece.map_err(|e| self.error("read", e))?;
                self.pace(data.len()).await;
                let bytes = data.len() as u64;
                let crc = crc_fast::crc32_iscsi(&data);
                let group_id = self.group.0;
                let snapshot_id = self.id.clone();
                let chunk = v1::SnapshotChunk { group_id, snapshot_id, file, offset, data, crc };
                match timeout(stall, out.send(chunk)).await {
                    Ok(Ok(())) => PeerStats::add(&self.peer.stats.snapshot_bytes_sent, bytes),
                    // The call has ended, and its result has the cause.
                    Ok(Err(_)) => return Ok(()),
                    Err(error) => return Err(self.error("send", error)),
                }
                progress.lock().sent_bytes += bytes;
            }
            Ok(())
        };
        let mut client = self.connection.client();
        let call = client.send_snapshot(self.connection.request(ReceiverStream::new(chunks)));
        let call = async { call.await.map(|_| ()).map_err(|s| self.refused("send", &s)) };
        tokio::pin!(feed, call);
        tokio::select! {
            biased;
            result = &mut call => return result,
            fed = &mut feed => fed?,
        }
        timeout(stall, call).await.map_err(|e| self.error("send", e))?
    }

    /// Requests the installation, without a timeout because the receiver reads the whole snapshot. The installation
    /// survives a lost connection, so this repeats the request on the next connection instead of resending the
    /// snapshot.
    async fn install(&mut self, vote: Vote) -> Result<SnapshotResponse<TypeConfig>, CallError> {
        loop {
            let request = v1::InstallSnapshotRequest {
                group_id: self.group.0,
                replica_id: self.replica.0,
                vote: Some(encode_vote(&vote)),
                snapshot_id: self.id.clone(),
            };
            let mut client = self.connection.client();
            let status = match client.install_snapshot(self.connection.request(request)).await {
                Ok(response) => {
                    let vote = response.into_inner().vote;
                    let vote = vote.ok_or_else(|| self.error("install", "the response has no vote"))?;
                    return Ok(SnapshotResponse::new(decode_vote(&vote)));
                }
                Err(status) => status,
            };
            // A refusal from the peer carries status details. A connection failure has none, and also closes the links.
            let connect = Duration::from_millis(self.pool.options().tuning.connect_timeout_ms);
            if !status.details().is_empty() || timeout(connect, self.connection.lost()).await.is_err() {
                return Err(self.refused("install", &status));
            }
            self.connection = self.next_connection().await?;
        }
    }

    /// Waits for the connection that replaces the lost one.
    async fn next_connection(&self) -> Result<Arc<Connection>, CallError> {
        let tuning = &self.pool.options().tuning;
        let deadline = Instant::now() + Duration::from_millis(tuning.snapshot_stall_ms);
        loop {
            match self.peer.connection(deadline).await {
                Ok(next) if !Arc::ptr_eq(&next, &self.connection) => return Ok(next),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Ok(_) | Err(_) => sleep(Duration::from_millis(tuning.reconnect_max_ms)).await,
            }
        }
    }
}

/// Reads the missing parts in chunks. Stops early if `out` is closed.
async fn read_files(
    dir: PathBuf,
    parts: Vec<MissingPart>,
    chunk_bytes: impl Fn() -> usize + Send + 'static,
    out: mpsc::Sender<io::Result<(u32, u64, Bytes)>>,
) {
    for part in parts {
        let path = dir.join(&part.name);
        let from = part.from;
        let mut file = pooled(move || open_at(&path, from)).await;
        let mut offset = from;
        while offset < part.bytes {
            let length = (part.bytes - offset).min(chunk_bytes() as u64);
            let (open, data) = match pooled(move || read_piece(file?, length as usize)).await {
                Ok(read) => read,
                Err(error) => return drop(out.send(Err(error)).await),
            };
            if out.send(Ok((part.file, offset, data))).await.is_err() {
                return;
            }
            file = Ok(open);
            offset += length;
        }
    }
}

pub(super) async fn pooled<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    blocking::aside(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

fn open_at(path: &Path, from: u64) -> io::Result<File> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(from))?;
    Ok(file)
}

fn read_piece(mut file: File, length: usize) -> io::Result<(File, Bytes)> {
    let mut data = BytesMut::zeroed(length);
    file.read_exact(&mut data)?;
    Ok((file, data.freeze()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::manifest::Content;
    use super::*;

    fn file(name: &str, checksum: u128, bytes: u64) -> ManifestFile {
        ManifestFile { name: name.into(), content: Content { checksum, bytes } }
    }

    #[test]
    fn only_missing_content_is_sent_and_only_once() {
        let files = [file("a", 1, 10), file("b", 2, 10), file("c", 3, 0), file("d", 1, 10), file("e", 5, 4)];
        let part = |at, name: &str, from, bytes| MissingPart { file: at, name: name.into(), from, bytes };
        assert_eq!(missing(&files, &[0, 10, 0, 0, 3]), [part(0, "a", 0, 10), part(4, "e", 3, 4)]);
        assert_eq!(missing(&files, &[11, 10, 0, 10, 4]), [], "a receiver that claims too much gets nothing");
    }

    #[test]
    fn chunks_shrink_when_many_transfers_share_the_rate() {
        const MIB: usize = 1 << 20;
        let table = [
            (None, 9_000, MIB),
            (Some(32 << 20), 1, MIB),
            (Some(32 << 20), 32, MIB),
            (Some(32 << 20), 320, MIB / 10),
            (Some(64 << 10), 1, 64 << 10),
            (Some(64 << 10), 1_000, MIN_CHUNK_BYTES),
        ];
        for (rate, transfers, expect) in table {
            assert_eq!(chunk_bytes(MIB, rate, transfers), expect, "{rate:?}, {transfers}");
        }
    }

    proptest! {
        #[test]
        fn chunks_reassemble_into_the_file(
            content: Vec<u8>, from in 0usize..100, chunk_bytes in 1usize..40,
        ) {
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join("f"), &content).unwrap();
            let from = from.min(content.len());
            let part = MissingPart { file: 3, name: "f".into(), from: from as u64, bytes: content.len() as u64 };
            let (out, mut pieces) = mpsc::channel(200);
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(read_files(dir.path().to_owned(), vec![part], move || chunk_bytes, out));
            let mut read = Vec::new();
            while let Some(piece) = pieces.blocking_recv() {
                let (file, offset, data) = piece.unwrap();
                prop_assert_eq!((file, offset), (3, (from + read.len()) as u64));
                prop_assert!(!data.is_empty() && data.len() <= chunk_bytes);
                read.extend_from_slice(&data);
            }
            prop_assert_eq!(&read[..], &content[from..]);
        }
    }
}
