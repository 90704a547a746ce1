use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_guards::Place;
use drover_rafttypes::{SnapshotDir, SnapshotMeta, Vote, decode_snapshot_meta, encode_vote};
use drover_seams::blocking::{aside, reached};
use drover_types::{Error, GroupId, NodeId, Reason, ReplicaId};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::proto::v1;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::manifest::{self, Content, ManifestFile};
use super::staging::{PartFile, Staging, StagingError};
use super::tables::TableChecks;
use super::throttle::Throttle;
use crate::codec;
use crate::rate::RateLimit;
use crate::service::{NodeService, Snapshot};
use crate::stats::PeerStats;

/// The receiving side of all snapshots.
pub(crate) struct Receiver {
    service: Arc<dyn NodeService>,
    groups: Mutex<HashMap<GroupId, Slot>>,
    /// Bytes still expected, across all offers.
    expected: Arc<AtomicU64>,
    /// How long space stays reserved for a transfer without new data.
    stall: Duration,
    /// How long a partial snapshot is kept without new data.
    keep: Duration,
}

/// The receive state of one group. The lock serializes writing, verifying and installing files. The thread that does
/// the work holds it, so a cancelled call cannot release it while a write is still running.
type Slot = Arc<tokio::sync::Mutex<Progress>>;

#[derive(Default)]
struct Progress {
    /// Whether this process has opened the staging directory.
    opened: bool,
    offer: Option<Arc<Offer>>,
    /// When the last offer or chunk arrived.
    touched: Option<Instant>,
    /// The sender, id and response of the last installed snapshot, kept in case the response was lost.
    installed: Option<(NodeId, String, Vote)>,
}

/// A snapshot that is being sent.
struct Offer {
    from: NodeId,
    id: String,
    meta: pb::SnapshotMeta,
    files: Vec<ManifestFile>,
    staging: Staging,
    tables: TableChecks,
    expected: Expected,
}

/// Bytes still expected for one offer. Other snapshots must leave free space for them.
struct Expected {
    bytes: AtomicU64,
    all: Arc<AtomicU64>,
}

impl Expected {
    fn new(bytes: u64, all: &Arc<AtomicU64>) -> Self {
        all.fetch_add(bytes, Ordering::AcqRel);
        Self { bytes: AtomicU64::new(bytes), all: Arc::clone(all) }
    }

    /// Stops expecting `bytes`. The caller holds the lock of the offer's slot.
    fn release(&self, bytes: u64) {
        let bytes = bytes.min(self.bytes.load(Ordering::Acquire));
        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
        self.all.fetch_sub(bytes, Ordering::AcqRel);
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        self.all.fetch_sub(*self.bytes.get_mut(), Ordering::AcqRel);
    }
}

impl Receiver {
    pub(crate) fn new(service: Arc<dyn NodeService>, stall: Duration, keep: Duration) -> Self {
        Self { service, groups: Mutex::default(), expected: Arc::default(), stall: stall.min(keep), keep }
    }

    /// The group's slot.
    ///
    /// # Errors
    /// If there is no replica of the group.
    fn slot(&self, group: GroupId, replica: ReplicaId) -> Result<Slot, Error> {
        if self.service.raft(group, replica).is_none() {
            return Err(no_replica(group, replica));
        }
        Ok(Arc::clone(self.groups.lock().entry(group).or_default()))
    }

    /// Returns the slot of a group that has received an offer.
    fn offered(&self, group: GroupId) -> Result<Slot, Error> {
        self.groups.lock().get(&group).cloned().ok_or_else(not_offered)
    }

    /// Accepts an offer, replacing any earlier one for the group, and returns the staged bytes of each file. An offer
    /// without files only checks whether this node would accept a snapshot.
    pub(crate) async fn offer(&self, from: NodeId, request: v1::OfferSnapshotRequest) -> Result<Vec<u64>, Error> {
        let group = GroupId(request.group_id);
        let files = manifest::decode(request.files).map_err(invalid)?;
        let meta = request.meta.ok_or_else(|| invalid("the snapshot has no metadata"))?;
        codec::leader_vote(request.vote.as_ref()).map_err(invalid)?;
        decode_snapshot_meta(&meta).map_err(invalid)?;
        let slot = self.slot(group, ReplicaId(request.replica_id))?;
        let dir = self.service.snapshot_staging_dir(group);
        let mut progress = Arc::clone(&slot).lock_owned().await;
        let service = Arc::clone(&self.service);
        let all = Arc::clone(&self.expected);
        if files.is_empty() && service.room_for_snapshot(0).is_ok() {
            return Ok(Vec::new());
        }
        let have = blocking(move || {
            // A sender offers again as it reads more files. What was verified under its earlier offers stays verified.
            let (staging, tables) = match current_offer(&progress, from, &request.snapshot_id) {
                Ok(earlier) => (earlier.staging.clone(), earlier.tables.clone()),
                Err(_) => {
                    let staging = Staging::open(dir, !progress.opened).map_err(|e| disk(&e))?;
                    (staging, TableChecks::new(Arc::clone(&service)))
                }
            };
            let (have, missing) = prepare(&staging, &files).map_err(|e| disk(&e))?;
            progress.opened = true;
            progress.offer = None;
            let expected = Expected::new(missing, &all);
            if let Err(full) = service.room_for_snapshot(all.load(Ordering::Acquire)) {
                staging.keep_only(&[]).map_err(|e| disk(&e))?;
                return Err(full);
            }
            progress.touched = Some(Instant::now());
            let offer = Offer { from, id: request.snapshot_id, meta, files, staging, tables, expected };
            progress.offer = Some(Arc::new(offer));
            Ok(have)
        })
        .await?;
        tokio::spawn(expire(Arc::downgrade(&slot), self.stall, self.keep));
        Ok(have)
    }

    /// Writes chunks until their stream ends. Returns the number of bytes received.
    pub(crate) async fn receive(
        &self,
        from: NodeId,
        mut chunks: impl Stream<Item = Result<v1::SnapshotChunk, Status>> + Unpin,
        stats: &PeerStats,
        stall: Duration,
        throttle: &Throttle,
    ) -> Result<u64, Error> {
        let limit = RateLimit::new(None);
        let mut received = 0;
        let mut part = None;
        loop {
            let chunk = match timeout(stall, chunks.next()).await {
                Ok(None) => return Ok(received),
                Ok(Some(Ok(chunk))) => chunk,
                Ok(Some(Err(status))) => return Err(unavailable(status.message())),
                Err(_) => return Err(unavailable("timed out waiting for a snapshot chunk")),
            };
            // Flow control passes the delay on to the sender.
            if let Some(rate) = throttle.receiving_rate(chunk.data.len()) {
                limit.pass_at(chunk.data.len(), rate).await;
            }
            let bytes = chunk.data.len() as u64;
            part = self.write(from, chunk, part).await?;
            received += bytes;
            PeerStats::add(&stats.snapshot_bytes_received, bytes);
        }
    }

    /// Appends a chunk to its file, reusing `part` if that is the file. Returns the open file unless it is complete.
    async fn write(
        &self,
        from: NodeId,
        chunk: v1::SnapshotChunk,
        part: Option<PartFile>,
    ) -> Result<Option<PartFile>, Error> {
        let slot = self.offered(GroupId(chunk.group_id))?;
        let mut progress = slot.lock_owned().await;
        let offer = current_offer(&progress, from, &chunk.snapshot_id)?;
        progress.touched = Some(Instant::now());
        let content = locate_chunk(&offer.files, &chunk)?;
        let space = self.service.room_for_snapshot(chunk.data.len() as u64);
        let is_table = manifest::is_table(&offer.files[chunk.file as usize].name);
        let path = offer.staging.path_of(content);
        let tables = offer.tables.clone();
        let part = blocking(move || {
            if let Err(full) = space {
                progress.offer = None;
                offer.staging.keep_only(&[]).map_err(|e| disk(&e))?;
                return Err(full);
            }
            let _held = progress;
            verify_chunk(&chunk)?;
            let mut part = match part {
                Some(part) if part.content == content => part,
                Some(_) | None => offer.staging.append_to(content).map_err(|e| disk(&e))?,
            };
            if part.length != chunk.offset {
                return Err(invalid(format!("a chunk starts at offset {}, expected {}", chunk.offset, part.length)));
            }
            part.write(&chunk.data).map_err(|e| disk(&e))?;
            offer.expected.release(chunk.data.len() as u64);
            Ok((part.length < content.bytes).then_some(part))
        })
        .await?;
        if part.is_none() && is_table {
            tokio::spawn(async move { tables.check(content, path).await });
        }
        Ok(part)
    }

    /// Verifies every file, passes the snapshot to the group's Raft, and returns the resulting vote. A request that is
    /// repeated after a lost connection waits for the same installation.
    pub(crate) async fn install(
        &self,
        from: NodeId,
        request: v1::InstallSnapshotRequest,
        stats: &PeerStats,
    ) -> Result<pb::Vote, Error> {
        let group = GroupId(request.group_id);
        let replica = ReplicaId(request.replica_id);
        let vote = codec::leader_vote(request.vote.as_ref()).map_err(invalid)?;
        let slot = self.slot(group, replica)?;
        let mut progress = slot.lock_owned().await;
        if let Some((by, id, vote)) = &progress.installed
            && (*by, id) == (from, &request.snapshot_id)
        {
            return Ok(encode_vote(vote));
        }
        let offer = current_offer(&progress, from, &request.snapshot_id)?;
        let meta = validate_meta(&offer.meta, &vote)?;
        let raft = self.service.raft(group, replica).ok_or_else(|| no_replica(group, replica))?;
        let dir = {
            let offer = Arc::clone(&offer);
            blocking(move || offer.staging.assemble(&offer.files).map_err(|e| assembly_error(&e))).await?
        };
        let mut snapshot = Snapshot { meta, snapshot: SnapshotDir::new(dir) };
        if offer.tables.check_all(&offer.files, &offer.staging).await {
            snapshot.snapshot.mark_tables_checked();
        }
        reached(Place::SnapshotReceived);
        let response = raft
            .install_snapshot(vote, snapshot)
            .await
            .map_err(|error| Error::unknown(Reason::ReplicaStopped, format!("group {group} has stopped: {error}")))?;
        progress.installed = Some((from, request.snapshot_id, response.vote));
        PeerStats::inc(&stats.snapshots_received);
        discard(progress, offer).await;
        Ok(encode_vote(&response.vote))
    }
}

/// Returns the offered file that a chunk belongs to, and checks the chunk's bounds.
pub(super) fn locate_chunk(files: &[ManifestFile], chunk: &v1::SnapshotChunk) -> Result<Content, Error> {
    let file = usize::try_from(chunk.file).ok().and_then(|at| files.get(at));
    let content = file.ok_or_else(|| invalid("the chunk belongs to a file that was not offered"))?.content;
    let end = chunk.offset.checked_add(chunk.data.len() as u64);
    if end.is_none_or(|end| end > content.bytes) {
        return Err(invalid("the chunk extends past the end of its file"));
    }
    Ok(content)
}

/// Refuses a chunk that was corrupted in transit.
pub(super) fn verify_chunk(chunk: &v1::SnapshotChunk) -> Result<(), Error> {
    if crc_fast::crc32_iscsi(&chunk.data) == chunk.crc {
        Ok(())
    } else {
        Err(invalid("the checksum of a chunk does not match"))
    }
}

/// Decodes a snapshot's metadata and checks that its term is not above the sender's.
pub(super) fn validate_meta(meta: &pb::SnapshotMeta, vote: &Vote) -> Result<SnapshotMeta, Error> {
    let meta = decode_snapshot_meta(meta).map_err(invalid)?;
    if meta.last_log_id.is_some_and(|last| *last.leader_id > vote.leader_id.term) {
        return Err(invalid("the snapshot is newer than the leader that sends it"));
    }
    Ok(meta)
}

/// Removes the staged files that the offer does not need. Returns the staged bytes of each file, and the bytes to expect.
fn prepare(staging: &Staging, files: &[ManifestFile]) -> std::io::Result<(Vec<u64>, u64)> {
    let undecided_bytes = staging.keep_only(files)?;
    let have: Vec<u64> = files.iter().map(|file| staging.have_bytes(file.content)).collect::<std::io::Result<_>>()?;
    let missing: u64 = files.iter().zip(&have).map(|(file, have)| file.content.bytes.saturating_sub(*have)).sum();
    // Those bytes either turn out to be needed, or a later offer frees their space.
    Ok((have, missing.saturating_sub(undecided_bytes)))
}

/// Ends the reservation of a transfer that has had no new data for `stall`, because its sender offers again before it
/// continues. Removes the partial snapshot after `keep`: the sender has given up or no longer needs the transfer.
async fn expire(slot: Weak<tokio::sync::Mutex<Progress>>, stall: Duration, keep: Duration) {
    let mut wake = Instant::now() + stall;
    loop {
        tokio::time::sleep_until(wake).await;
        let Some(slot) = slot.upgrade() else { return };
        let progress = slot.lock_owned().await;
        let (Some(offer), Some(touched)) = (progress.offer.clone(), progress.touched) else { return };
        wake = match touched.elapsed() {
            idle if idle >= keep => return discard(progress, offer).await,
            idle if idle >= stall => {
                offer.expected.release(u64::MAX);
                touched + keep
            }
            _ => touched + stall,
        };
    }
}

/// Drops an offer and removes its staged files.
async fn discard(mut progress: OwnedMutexGuard<Progress>, offer: Arc<Offer>) {
    progress.offer = None;
    let removed = blocking(move || {
        let _held = progress;
        offer.staging.keep_only(&[]).map_err(|e| disk(&e))
    });
    if let Err(error) = removed.await {
        tracing::warn!(error = %error.message, "failed to remove staged snapshot files");
    }
}

/// Returns the current offer if it has this sender and id.
fn current_offer(progress: &Progress, from: NodeId, id: &str) -> Result<Arc<Offer>, Error> {
    let offer = progress.offer.as_ref().filter(|offer| offer.from == from && offer.id == id);
    offer.cloned().ok_or_else(not_offered)
}

fn not_offered() -> Error {
    Error::definite(
        Reason::FailedPrecondition,
        "this snapshot was not offered or has been superseded; nothing was changed; offer it again",
    )
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    aside(work).await.unwrap_or_else(|error| Err(Error::definite(Reason::Internal, error.to_string())))
}

fn no_replica(group: GroupId, replica: ReplicaId) -> Error {
    let message = format!("this node does not hold replica {replica} of group {group}; nothing was changed");
    Error::definite(Reason::UnknownGroup, message)
}

fn invalid(what: impl std::fmt::Display) -> Error {
    Error::definite(Reason::InvalidArgument, format!("{what}; nothing was changed"))
}

fn unavailable(what: impl std::fmt::Display) -> Error {
    Error::definite(Reason::Unavailable, format!("{what}; the data received so far is kept"))
}

fn disk(error: &std::io::Error) -> Error {
    Error::definite(
        Reason::Unavailable,
        format!("the staging directory cannot be used: {error}; free up space or repair the disk"),
    )
}

fn assembly_error(error: &StagingError) -> Error {
    let reason = match error {
        StagingError::Io(_) => Reason::Unavailable,
        StagingError::Damaged(_) | StagingError::Incomplete(_) => Reason::FailedPrecondition,
    };
    Error::definite(reason, format!("{error}; nothing was installed"))
}
