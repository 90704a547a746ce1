//! Stores a body as it arrives, and then publishes it as an object or a part.
//!
//! The transaction that publishes the body also writes its last chunk, so a body of one chunk needs no GC marker.

use std::collections::VecDeque;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::Session;
use drover_front::budget::Charge;
use drover_guards::{self as guards, Guard};
use drover_kit::adapter::Txn;
use drover_types::Reason;
use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::keys::{self, UploadKeys};
use super::objects::Target;
use super::records::{Blob, GcMarker};
use super::turns::{Transfer, Turn};
use super::{
    CHUNK_BYTES, Conditions, Digests, Error, Function, Metadata, Object, Part, Path, Result, Storage, Upload, garbage,
    timestamp, uploads,
};

const INLINE_BYTES: u64 = 64 << 10;
/// The most chunks that a writer holds in memory, including the one that it is filling.
const WINDOW: usize = 4;
const RENEW: Duration = Duration::from_millis(garbage::PENDING_MS / 8);
/// How long the write of a chunk is retried. It outlasts an election, because a failure would make the client resend
/// the whole body.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Writes the body of one put or part. Dropping it before it publishes marks its chunks for deletion.
pub(crate) struct Writer {
    storage: Storage,
    user: Session,
    path: Path,
    upload: Option<(UploadKeys, Upload)>,
    /// The blob that is being written, with the size that the request has declared.
    blob: Blob,
    transfer: Arc<Transfer>,
    /// The memory of the chunk in `buffer`, and of any later ones that were reserved with it.
    turns: VecDeque<Turn<Charge>>,
    sent_chunks: u64,
    buffer: Vec<u8>,
    in_flight: JoinSet<Result<()>>,
    /// The pending marker's deadline, and when it was set.
    marker: Option<(u64, Instant)>,
}

impl Storage {
    /// Checks the grant, the bucket, the quota and a part's upload, and admits a body of `size` bytes.
    pub async fn writer(&self, user: &Session, path: &Path, upload_id: Option<&str>, size: u64) -> Result<Writer> {
        self.target(user, path, Conditions::default()).await?;
        user.check_quota(self.store.attachment().id())?;
        let upload = match upload_id {
            Some(id) => Some(Box::pin(self.find_upload(user, path, id)).await?),
            None => None,
        };
        Ok(Writer {
            storage: self.clone(),
            user: user.clone(),
            path: path.clone(),
            blob: Blob { id: upload.as_ref().map_or_else(keys::new_area, |(keys, _)| keys.new_blob()), size },
            upload,
            transfer: Arc::new(self.uploads.admit(size)?),
            turns: VecDeque::new(),
            sent_chunks: 0,
            buffer: Vec::new(),
            in_flight: JoinSet::new(),
            marker: None,
        })
    }

    /// Writes one chunk of a body of `size` bytes, and retries transient failures. Even an unknown outcome is reported
    /// as a definite failure, because the blob will then never be published.
    async fn put_chunk(self, user: Session, key: Bytes, data: Bytes, size: u64, deadline_ms: u64) -> Result<()> {
        let started = Instant::now();
        let _permit = self.uploads.request_permit(size).await;
        loop {
            let (error, is_retryable) =
                match self.store.try_put(&user, key.clone(), data.clone(), None, timestamp(deadline_ms)).await {
                    Ok(true) => return Ok(()),
                    Ok(false) => (Error::Abandoned, true),
                    Err(error) => {
                        let is_brief = error.is_transient() && error.reason != Reason::DiskFull;
                        let is_retryable = is_brief || error.is_unknown() || error.reason == Reason::Timeout;
                        (error.for_read().into(), is_retryable)
                    }
                };
            if !is_retryable || started.elapsed() > CHUNK_TIMEOUT {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

impl Writer {
    /// The multipart upload, if this writes a part.
    pub fn upload(&self) -> Option<&Upload> {
        self.upload.as_ref().map(|(_, upload)| upload)
    }

    /// Whether other uploads need the memory that a stalled client would keep.
    pub fn blocks_others(&self) -> bool {
        self.storage.uploads.is_starved()
    }

    /// Waits for the memory of the next chunk, and takes that of up to `ahead` more if it is spare. Returns the offset
    /// in the body up to which writing needs no further memory.
    pub async fn reserve(&mut self, ahead: usize) -> Result<u64> {
        let memory = self.user.memory().clone();
        // Charge the buffers to the backlog pool. In the pool for requests, they could starve the transactions that
        // writers need to finish.
        let pool = memory.backlog();
        let bytes = self.unsent_bytes().min(CHUNK_BYTES as u64) as usize;
        if self.turns.is_empty() {
            let transfer = Arc::clone(&self.transfer);
            let mut waiting = pin!(transfer.turn(bytes, |bytes| pool.charge(bytes)));
            while self.turns.is_empty() {
                match timeout(RENEW, &mut waiting).await {
                    Ok(turn) => self.turns.push_back(turn?),
                    Err(_) => self.keep_pending().await?,
                }
            }
        }
        while self.turns.len() <= ahead
            && self.unsent_bytes() > (self.turns.len() * CHUNK_BYTES) as u64
            && let Some(turn) = self.transfer.spare_turn(bytes, |bytes| pool.try_charge(bytes))
        {
            self.turns.push_back(turn);
        }
        self.buffer.reserve_exact(bytes - self.buffer.len());
        Ok(self.blob.size.min((self.sent_chunks + self.turns.len() as u64) * CHUNK_BYTES as u64))
    }

    fn unsent_bytes(&self) -> u64 {
        self.blob.size - self.sent_chunks * CHUNK_BYTES as u64
    }

    /// Appends data to the body. After an error, the writer can only be dropped.
    pub async fn write(&mut self, mut data: &[u8]) -> Result<()> {
        if (self.buffer.len() + data.len()) as u64 > self.unsent_bytes() {
            return Err(wrong_size());
        }
        self.keep_pending().await?;
        while !data.is_empty() {
            self.reserve(0).await?;
            let (fitting, rest) = data.split_at(data.len().min(CHUNK_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(fitting);
            data = rest;
            if self.buffer.len() == CHUNK_BYTES && self.unsent_bytes() > CHUNK_BYTES as u64 {
                self.send_chunk().await?;
            }
        }
        Ok(())
    }

    /// Starts to store the full buffer, whose turn ends with that write.
    async fn send_chunk(&mut self) -> Result<()> {
        let deadline_ms = self.renew().await?;
        let key = keys::chunk(&self.blob.id, self.sent_chunks);
        let chunk = mem::take(&mut self.buffer).into();
        let turn = self.turns.pop_front();
        let put = self.storage.clone().put_chunk(self.user.clone(), key, chunk, self.blob.size, deadline_ms);
        self.in_flight.spawn(put.inspect(move |_| drop(turn)));
        self.sent_chunks += 1;
        self.drain(WINDOW - 1).await
    }

    pub async fn put(mut self, digests: Digests, metadata: Metadata, conditions: Conditions) -> Result<Object> {
        assert!(self.upload.is_none(), "a part's blob belongs to its upload");
        let body = self.finish().await?;
        let object = Object { digests, metadata, ..Object::default() };
        let rows = vec![self.path.row()];
        let target = self.storage.target(&self.user, &self.path, conditions).await?;
        let put = self.run(rows, (body, target, object), |txn, (body, target, object)| {
            Box::pin(body.put(txn, target, object.clone()))
        });
        put.await.inspect(|_| self.marker = None)
    }

    pub async fn put_part(mut self, number: u32, digests: Digests) -> Result<Part> {
        let (upload, _) = self.upload.take().expect("the writer of a part has an upload");
        let rows = vec![upload.part(number), upload.row.clone()];
        let arguments = (upload, number, digests);
        let body = self.finish().await?;
        let put = self.run(rows, (body, arguments), |txn, (body, (upload, number, digests))| {
            Box::pin(uploads::put_part(txn, upload, *number, body, digests.clone()))
        });
        put.await.inspect(|_| self.marker = None)
    }

    /// Runs a transaction. For a body of several chunks, retries while the node is overloaded, because the client
    /// would have to send it all again.
    async fn run<A, T>(&self, rows: Vec<Bytes>, arguments: A, function: Function<A, T>) -> Result<T>
    where
        A: Clone + Send + Sync + 'static,
        T: Send + Sync + 'static,
    {
        let started = Instant::now();
        let _permit = self.storage.uploads.request_permit(self.blob.size).await;
        while self.blob.size > CHUNK_BYTES as u64 && started.elapsed() < CHUNK_TIMEOUT {
            match self.storage.run(&self.user, rows.clone(), arguments.clone(), function).await {
                Err(Error::Cluster(error)) if error.reason == Reason::Overloaded && !error.is_unknown() => {}
                result => return result,
            }
            sleep(RETRY_PAUSE).await;
        }
        self.storage.run(&self.user, rows, arguments, function).await
    }

    async fn keep_pending(&mut self) -> Result<()> {
        if self.marker.is_some() { Box::pin(self.renew()).await.map(drop) } else { Ok(()) }
    }

    /// Creates the pending marker, or renews it if that is due. Returns its deadline.
    async fn renew(&mut self) -> Result<u64> {
        if let Some((deadline_ms, _)) = self.marker.filter(|(_, set)| set.elapsed() < RENEW) {
            return Ok(deadline_ms);
        }
        let new = self.marker.is_none().then(|| GcMarker { object: Some(self.path.row()), ..GcMarker::default() });
        let rows = vec![keys::marker(&self.blob.id)];
        let arguments = (self.blob.id.clone(), new);
        let renewed = self.run(rows, arguments, |txn, (id, new)| {
            Box::pin(async move {
                let marker = if let Some(new) = new { new.clone() } else { garbage::read_pending(txn, id).await? };
                garbage::write_pending(txn, id, marker)
            })
        });
        match renewed.await {
            Err(Error::Cluster(error)) => Err(error.for_read().into()),
            renewed => Ok(self.marker.insert((renewed?, Instant::now())).0),
        }
    }

    async fn drain(&mut self, max_in_flight: usize) -> Result<()> {
        while self.in_flight.len() > max_in_flight {
            self.in_flight.join_next().await.and_then(|joined| joined.ok()).ok_or(Error::Abandoned)??;
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<Body> {
        self.drain(0).await?;
        Ok(Body { blob: self.blob.clone(), stored_chunks: self.sent_chunks, tail: mem::take(&mut self.buffer).into() })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if self.marker.is_some() {
            let storage = self.storage.clone();
            let id = self.blob.id.clone();
            // If this fails, the sweeper deletes the chunks after the marker's deadline.
            tokio::spawn(async move {
                let session = storage.store.attachment().background();
                let rows = vec![keys::marker(&id)];
                storage.run(&session, rows, id, |txn, id| Box::pin(garbage::abandon(txn, id))).await
            });
        }
    }
}

/// A fully received body that is ready to be published.
#[derive(Clone)]
pub(super) struct Body {
    pub blob: Blob,
    /// How many chunks are already stored, under a pending marker. `tail` is the rest of the data.
    pub stored_chunks: u64,
    pub tail: Bytes,
}

impl Body {
    pub async fn put(&self, txn: &mut Txn, target: &Target, mut object: Object) -> Result<Object> {
        if let Some(own) = target.published(txn).await?.filter(|own| own.digests.etag == object.digests.etag) {
            return garbage::abandon(txn, &self.blob.id).await.map(|()| own);
        }
        object.size = self.blob.size;
        if object.size <= INLINE_BYTES {
            self.check_size()?;
            object.inline = self.tail.clone();
        } else {
            object.blobs = vec![self.claim(txn).await?];
        }
        target.publish(txn, object).await
    }

    /// Writes the blob's last chunk and deletes its pending marker. The same transaction must publish the blob.
    pub async fn claim(&self, txn: &mut Txn) -> Result<Blob> {
        self.check_size()?;
        if self.stored_chunks > 0 {
            garbage::read_pending(txn, &self.blob.id).await?;
            txn.delete(keys::marker(&self.blob.id))?;
        }
        if !self.tail.is_empty() {
            txn.put(keys::chunk(&self.blob.id, self.stored_chunks), self.tail.clone(), None)?;
        }
        Ok(self.blob.clone())
    }

    fn check_size(&self) -> Result<()> {
        let is_whole = self.stored_chunks * CHUNK_BYTES as u64 + self.tail.len() as u64 == self.blob.size;
        if is_whole || !guards::on(Guard::OnlyWholeBodyPublished) { Ok(()) } else { Err(wrong_size()) }
    }
}

fn wrong_size() -> Error {
    let message = "the body does not have its announced length; nothing was changed; send it again";
    drover_types::Error::definite(Reason::InvalidArgument, message).into()
}
