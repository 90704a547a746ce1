use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{
    Error, Expectation, Idempotency, Interval, Limits, Reason, Timestamp, Update, Versioned, WriteKind,
};
use drover_wire::decode_version;
use drover_wire::proto::v1;
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::settle_response::Verdict;
use tokio::time::Instant;

use crate::drive::{Inner, PendingCall, malformed};
use crate::node::Caller;
use crate::request::{millis, read_options, write_call};
use crate::topology::Topology;
use crate::{Class, ClientBuilder, Scan, ScanQuery, refresh};

/// Upper bound on any deadline. Servers must keep a write's outcome for as long as the client may resend it.
const MAX_DEADLINE: Duration = Duration::from_secs(86_400);

/// A connection to a cluster. Cheap to clone; clones share connections. Must be used inside a tokio runtime.
///
/// All methods retry within the deadline and return [`Error`]s that say whether anything was changed.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
    deadline: Duration,
    /// The keyspace as it was resolved, or `None` for `default`.
    pub(crate) keyspace: Option<Arc<v1::Keyspace>>,
    /// Whether it stays with `inner` after another cluster has replaced that one.
    pub(crate) is_pinned: bool,
}

/// The result of a compare-and-set. A failed comparison is not an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CompareAndSet {
    /// The expectation held and the update was written.
    Written { commit_ts: Timestamp },
    /// The expectation did not hold and nothing was written. `current` is the version found. It has the timestamps but
    /// no value if the response to an earlier attempt was lost.
    Failed { current: Option<Versioned> },
}

/// The result of [`Client::write`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteAnswer {
    /// A put or a delete was written.
    Written { commit_ts: Timestamp },
    /// The result of a compare-and-set.
    Compared(CompareAndSet),
    /// One batch of a range delete; `cursor` continues it.
    RangeDeleted { deleted: u64, cursor: Option<Bytes>, commit_ts: Option<Timestamp> },
    /// The result of a settle request.
    Settled(Settled),
}

/// The final outcome of an operation whose outcome was unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settled {
    /// The operation applied at `commit_ts`.
    Applied { commit_ts: Timestamp },
    /// The operation was a compare-and-set whose expectation did not hold. Nothing was written.
    CompareFailed,
    /// The operation did not apply and never will.
    Never,
}

/// The result of [`Client::batch_get`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchGot {
    /// One entry per key, in request order.
    pub versions: Vec<Option<Versioned>>,
    /// The snapshot timestamp of the read.
    pub read_ts: Timestamp,
}

/// Options for [`Client::write`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// An idempotency key from [`Client::new_idempotency`]. Set it to settle the write or repeat it in a later call. If
    /// unset, the client generates a key when it may need to retry.
    pub idempotency: Option<Idempotency>,
    /// The cursor that continues a range delete. To settle a batch, pass the cursor that the batch was sent with.
    pub cursor: Bytes,
}

fn optional_ts(raw: u64) -> Option<Timestamp> {
    (raw != 0).then(|| Timestamp::from_raw(raw))
}

impl Client {
    /// Connects with default settings. See [`ClientBuilder::endpoints`] for the address format.
    ///
    /// # Errors
    /// See [`ClientBuilder::connect`].
    pub async fn connect<I: IntoIterator<Item = S>, S: Into<String>>(endpoints: I) -> Result<Client, Error> {
        Self::builder().endpoints(endpoints).connect().await
    }

    /// Returns a builder with default settings. Finish it with [`ClientBuilder::connect`].
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    pub(crate) fn with_topology(settings: ClientBuilder, topology: Topology, caller: Caller) -> Client {
        let deadline = settings.deadline.min(MAX_DEADLINE);
        let inner = Arc::new(Inner::new(settings, topology, caller));
        tokio::spawn(refresh::refresh_loop(Arc::downgrade(&inner), inner.refresh.clone()));
        Client { inner, deadline, keyspace: None, is_pinned: false }
    }

    /// Returns a client with a different per-call deadline, up to one day. Both clients share their connections.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Client {
        Client { deadline: deadline.min(MAX_DEADLINE), ..self.clone() }
    }

    /// The total time allowed for a call, including retries.
    pub fn deadline(&self) -> Duration {
        self.deadline
    }

    pub(crate) fn due(&self) -> Instant {
        Instant::now() + self.deadline
    }

    pub(crate) async fn read(&self, call: Call, key: Bytes) -> Result<Answer, Error> {
        let due = self.due();
        loop {
            let this = self.current();
            match this.inner.drive(this.in_keyspace(PendingCall::read(call.clone(), key.clone())), due).await {
                Err(error) if self.may_follow(&this, &error) => {}
                result => return result,
            }
        }
    }

    /// Checks a request against the client-side limits, if the caller set any.
    pub(crate) fn check(&self, check: impl FnOnce(&Limits) -> Result<(), Error>) -> Result<(), Error> {
        self.inner.settings.limits.as_ref().map_or(Ok(()), check)
    }

    /// Reads the latest value of a key, or `None` if it has none. The read is linearizable.
    ///
    /// # Errors
    /// Always definite.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Versioned>, Error> {
        self.get_as_of(key.into(), None).await
    }

    /// Reads the value of a key as of `at`.
    ///
    /// # Errors
    /// `SNAPSHOT_TOO_OLD` below the safe point, `TIMESTAMP_IN_FUTURE` above the highest issued timestamp. Definite.
    pub async fn get_at(&self, key: impl Into<Bytes>, at: Timestamp) -> Result<Option<Versioned>, Error> {
        self.get_as_of(key.into(), Some(at)).await
    }

    async fn get_as_of(&self, key: Bytes, at: Option<Timestamp>) -> Result<Option<Versioned>, Error> {
        self.check(|limits| limits.check_key(&key))?;
        let call = Call::Get(v1::GetRequest { key: key.clone(), options: read_options(at)? });
        let Answer::Get(response) = self.read(call, key).await? else {
            return Err(malformed(Class::Read, "an unexpected response to Get"));
        };
        Ok(response.version.map(decode_version))
    }

    /// Reads several keys from one snapshot: `at`, or the latest.
    ///
    /// # Errors
    /// See [`get_at`](Self::get_at). Definite.
    pub async fn batch_get(&self, keys: Vec<Bytes>, at: Option<Timestamp>) -> Result<BatchGot, Error> {
        self.check(|limits| limits.check_read_keys(&keys))?;
        let first = keys.first().cloned().unwrap_or_default();
        let expected = keys.len();
        let call = Call::BatchGet(v1::BatchGetRequest { keys, options: read_options(at)? });
        let Answer::BatchGet(response) = self.read(call, first).await? else {
            return Err(malformed(Class::Read, "an unexpected response to BatchGet"));
        };
        if response.versions.len() != expected {
            return Err(malformed(Class::Read, "the wrong number of values for the requested keys"));
        }
        let versions = response.versions.into_iter().map(|maybe| maybe.version.map(decode_version)).collect();
        Ok(BatchGot { versions, read_ts: Timestamp::from_raw(response.read_ts) })
    }

    /// Writes a key; returns the commit timestamp.
    ///
    /// # Errors
    /// Unknown if the write may have happened.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Timestamp, Error> {
        self.write_one(WriteKind::Put { key: key.into(), value: value.into(), ttl_ms: None }).await
    }

    /// Writes a key that expires `ttl` after its commit. `ttl` is rounded down to milliseconds, with a minimum of one.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn put_ttl(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Timestamp, Error> {
        self.write_one(WriteKind::Put { key: key.into(), value: value.into(), ttl_ms: Some(millis(ttl).max(1)) }).await
    }

    /// Deletes a key; returns the commit timestamp. Deleting an absent key succeeds.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Timestamp, Error> {
        self.write_one(WriteKind::Delete { key: key.into() }).await
    }

    async fn write_one(&self, kind: WriteKind) -> Result<Timestamp, Error> {
        match self.write(kind, WriteOptions::default()).await? {
            WriteAnswer::Written { commit_ts } => Ok(commit_ts),
            _ => Err(malformed(Class::NamedWrite, "an unexpected response to a put or a delete")),
        }
    }

    /// Writes a key if its value is as expected.
    ///
    /// # Errors
    /// See [`put`](Self::put). A failed comparison is not an error.
    pub async fn compare_and_set(
        &self,
        key: impl Into<Bytes>,
        expect: Expectation,
        update: Update,
    ) -> Result<CompareAndSet, Error> {
        let kind = WriteKind::CompareAndSet { key: key.into(), expect, update };
        match self.write(kind, WriteOptions::default()).await? {
            WriteAnswer::Compared(compared) => Ok(compared),
            _ => Err(malformed(Class::NamedWrite, "an unexpected response to a compare-and-set")),
        }
    }

    /// Performs a put, a delete, a compare-and-set, a range delete or a settle, optionally with the caller's
    /// idempotency key.
    ///
    /// # Errors
    /// Unknown if the write may have applied. If [`WriteOptions::idempotency`] was set, the caller can then
    /// [settle](Self::settle) the write or repeat the call.
    pub async fn write(&self, kind: WriteKind, options: WriteOptions) -> Result<WriteAnswer, Error> {
        if let WriteKind::Atomic { .. } | WriteKind::Txn(_) = kind {
            let message =
                "only nodes send this kind of write; nothing was sent; use Client::atomic or Client::transaction";
            return Err(Error::definite(Reason::InvalidArgument, message));
        }
        self.check(|limits| limits.check_write(&kind))?;
        let mut this = self.current();
        let foreign_key = options.idempotency.is_some();
        options.idempotency.iter().try_for_each(|given| this.inner.check_id(&given.key))?;
        let new_key = |client: &Client| client.inner.new_idempotency(self.deadline);
        let mut idempotency =
            options.idempotency.or_else(|| self.inner.uses_idempotency_keys().then(|| new_key(&this)));
        let class = match idempotency {
            Some(_) => Class::NamedWrite,
            None => Class::BlindWrite,
        };
        let key = if options.cursor.is_empty() { kind.record_key() } else { &options.cursor };
        let due = self.due();
        let mut key_is_final = foreign_key;
        loop {
            let mut call = write_call(&kind, options.cursor.clone(), idempotency.as_ref());
            if let (Call::Settle(settle), Some(idempotency)) = (&mut call, &idempotency) {
                settle.sent_here = this.inner.has_made(&idempotency.key);
            }
            let pending = this.in_keyspace(PendingCall { call, key: key.clone(), class, foreign_key, sent: None });
            let error = match this.inner.drive(pending, due).await {
                Ok(response) => return this.decode_written(response, !foreign_key),
                Err(error) if error.reason == Reason::IdempotencyExpired => error,
                Err(error) if !foreign_key && options.cursor.is_empty() && self.may_follow(&this, &error) => {
                    this = self.current();
                    idempotency = idempotency.map(|_| new_key(&this));
                    continue;
                }
                Err(error) => return Err(error),
            };
            // The key came from a clock that lags the cluster's. Fetch the cluster time, or later keys expire too.
            let learned = self.with_deadline(due.saturating_duration_since(Instant::now())).wait_for_timestamp().await;
            if error.is_unknown() || key_is_final || learned.is_err() {
                return Err(error);
            }
            key_is_final = true;
            idempotency = Some(new_key(&this));
        }
    }

    /// `is_new` means no earlier call sent this write, so its commit timestamp reflects the current cluster time.
    fn decode_written(&self, response: Answer, is_new: bool) -> Result<WriteAnswer, Error> {
        let seen = |raw: u64| {
            let timestamp = Timestamp::from_raw(raw);
            if is_new {
                self.inner.observe_timestamp(timestamp);
            }
            timestamp
        };
        Ok(match response {
            Answer::Put(put) => WriteAnswer::Written { commit_ts: seen(put.commit_ts) },
            Answer::Delete(delete) => WriteAnswer::Written { commit_ts: seen(delete.commit_ts) },
            Answer::CompareAndSet(cas) if cas.succeeded => {
                WriteAnswer::Compared(CompareAndSet::Written { commit_ts: seen(cas.commit_ts) })
            }
            Answer::CompareAndSet(cas) => {
                WriteAnswer::Compared(CompareAndSet::Failed { current: cas.current.map(decode_version) })
            }
            Answer::DeleteRange(batch) => WriteAnswer::RangeDeleted {
                deleted: batch.deleted,
                cursor: Some(batch.cursor).filter(|cursor| !cursor.is_empty()),
                commit_ts: optional_ts(batch.commit_ts),
            },
            Answer::Settle(settled) => WriteAnswer::Settled(decode_settled(&settled)?),
            _ => return Err(malformed(Class::NamedWrite, "an unexpected response to a write")),
        })
    }

    /// Fetches the cluster time. Call this before [`new_idempotency`](Self::new_idempotency) if the local clock may be
    /// wrong or the client has long been idle: the cluster refuses a key that has expired by its own clock.
    ///
    /// # Errors
    /// Always definite.
    pub async fn learn_time(&self) -> Result<(), Error> {
        self.now().await.map(drop)
    }

    /// Generates an idempotency key for one write, valid from now for the deadline plus the settle window.
    pub fn new_idempotency(&self) -> Idempotency {
        self.current().inner.new_idempotency(self.deadline)
    }

    /// Returns the outcome of the operation sent to `key` with `idempotency`, or ensures that it never applies. For a
    /// range delete, `key` is the start of the range. Use [`settle_continued`](Self::settle_continued) for a batch that
    /// was sent with a cursor. Each user has its own idempotency keys, so settle as the user that sent the operation,
    /// because the answer is about the caller's own. An administrator gets an error if another user's has applied.
    ///
    /// # Errors
    /// `IDEMPOTENCY_EXPIRED` if the record may be gone, or may have been in a cluster that this one has replaced: read the
    /// key instead. So too after `WRONG_CLUSTER` with an unknown outcome, which means that another cluster has replaced
    /// the write's. Any other error leaves the operation unsettled: call this again.
    pub async fn settle(&self, key: impl Into<Bytes>, idempotency: &Idempotency) -> Result<Settled, Error> {
        self.send_settle(key.into(), Bytes::new(), idempotency).await
    }

    /// Like [`settle`](Self::settle), for a range delete batch that was sent with `cursor`.
    ///
    /// # Errors
    /// See [`settle`](Self::settle).
    pub async fn settle_continued(
        &self,
        cursor: impl Into<Bytes>,
        idempotency: &Idempotency,
    ) -> Result<Settled, Error> {
        self.send_settle(Bytes::new(), cursor.into(), idempotency).await
    }

    async fn send_settle(&self, key: Bytes, cursor: Bytes, idempotency: &Idempotency) -> Result<Settled, Error> {
        let options = WriteOptions { idempotency: Some(idempotency.clone()), cursor };
        match self.write(WriteKind::Settle { key }, options).await? {
            WriteAnswer::Settled(settled) => Ok(settled),
            _ => Err(malformed(Class::NamedWrite, "an unexpected response to a settle")),
        }
    }

    /// Starts a scan; see [`Scan`].
    pub fn scan(&self, query: ScanQuery) -> Scan {
        Scan::new(self.pinned(), query)
    }

    /// Counts the live keys in the interval as of `at`, or at the latest snapshot. The deadline applies to each page.
    ///
    /// # Errors
    /// See [`get_at`](Self::get_at). Definite.
    pub async fn count(&self, interval: Interval, at: Option<Timestamp>) -> Result<u64, Error> {
        let mut scan = self.scan(ScanQuery { at, ..ScanQuery::new(interval) }.count_only());
        let mut rows = 0;
        while let Some(page) = scan.next_page().await? {
            rows += page.count;
        }
        Ok(rows)
    }

    /// The commit timestamp of the newest version of a key, deletions included; `None` if no version is known.
    ///
    /// # Errors
    /// Always definite.
    pub async fn latest_commit_ts(&self, key: impl Into<Bytes>) -> Result<Option<Timestamp>, Error> {
        let key = key.into();
        self.check(|limits| limits.check_key(&key))?;
        let call = Call::LatestCommitTs(v1::LatestCommitTsRequest { key: key.clone(), options: read_options(None)? });
        let Answer::LatestCommitTs(response) = self.read(call, key).await? else {
            return Err(malformed(Class::Read, "an unexpected response to LatestCommitTs"));
        };
        Ok(optional_ts(response.commit_ts))
    }
}

fn decode_settled(settled: &v1::SettleResponse) -> Result<Settled, Error> {
    match settled.verdict() {
        Verdict::Applied if settled.succeeded => {
            Ok(Settled::Applied { commit_ts: Timestamp::from_raw(settled.commit_ts) })
        }
        Verdict::Applied => Ok(Settled::CompareFailed),
        Verdict::Never => Ok(Settled::Never),
        Verdict::Unspecified => Err(malformed(Class::NamedWrite, "an unrecognized settle verdict")),
    }
}
