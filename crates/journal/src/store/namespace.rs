//! The objects of one namespace: `NS/seg/*`, `NS/rollup`, `NS/scratch` and the legacy `NS.json`.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{Error as StoreError, GetOptions, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};
use tokio::sync::Notify;

use super::{Store, directory};
use crate::format::{Rollup, Segment, SegmentName};
use crate::limits::{MAX_NAME_BYTES, MAX_ROLLUP_BYTES, MAX_SEGMENT_BYTES};
use crate::replay::Listed;
use crate::retry::retry;
use crate::state::State;
use crate::{Error, Result};

/// For conditional PUTs and deletions, which need retries even on a healthy server; see `put_if`.
const ATTEMPTS: u32 = 4;

/// A rollup, and the version that its replacement is conditional on.
#[derive(Clone)]
pub(crate) struct StoredRollup {
    pub rollup: Rollup,
    version: UpdateVersion,
}

/// How an ETag is written in a PUT's If-Match.
#[derive(Clone, Copy)]
enum EtagForm {
    AsReceived,
    /// Ceph's gateway compares the header, quotes and all, with the bare ETag.
    Unquoted,
}

impl EtagForm {
    fn condition(self, version: &UpdateVersion) -> PutMode {
        let e_tag = version.e_tag.as_deref().map(|e_tag| match self {
            Self::AsReceived => e_tag.to_owned(),
            Self::Unquoted => e_tag.trim_matches('"').to_owned(),
        });
        PutMode::Update(UpdateVersion { e_tag, version: version.version.clone() })
    }
}

pub(crate) struct Namespace {
    pub name: String,
    /// Signals each segment that is listed or read.
    pub progress: Notify,
    objects: Arc<dyn ObjectStore>,
    directory: Option<PathBuf>,
}

impl Namespace {
    pub fn new(store: Store, name: &str) -> Result<Self> {
        // Without `/` and `.`, no namespace can overlap another's objects.
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(allowed) {
            let rule = format!("1 to {MAX_NAME_BYTES} ASCII letters, digits, '-' or '_'");
            return Err(Error::Invalid(format!("the namespace {name:?} must consist of {rule}")));
        }
        let directory = store.directory.map(|root| root.join(name));
        Ok(Self { name: name.to_owned(), progress: Notify::new(), objects: store.objects, directory })
    }

    pub fn rollup_path(&self) -> Path {
        format!("{}/rollup", self.name).into()
    }

    pub fn segment_path(&self, name: SegmentName) -> Path {
        format!("{}/seg/{name}", self.name).into()
    }

    pub async fn list_segments(&self) -> Result<Vec<Listed>> {
        let prefix = format!("{}/seg/", self.name);
        let mut objects = self.objects.list(Some(&prefix.as_str().into()));
        let mut listing = Vec::new();
        while let Some(object) = objects.try_next().await.map_err(|error| Error::store("list", &prefix, error))? {
            self.progress.notify_waiters();
            // Skips the folder markers and hidden files that consoles, file managers and NFS leave behind.
            let file = object.location.as_ref().strip_prefix(&prefix).filter(|file| !file.starts_with('.'));
            let Some(file) = file else { continue };
            let stray = || Error::unsupported(&object.location, "only segments belong in this directory");
            let name = SegmentName::parse(file).ok_or_else(stray)?;
            listing.push(Listed { modified: object.last_modified.into(), name });
        }
        Ok(listing)
    }

    pub async fn read_segment(&self, name: SegmentName) -> Result<Option<Segment>> {
        let path = self.segment_path(name);
        let Some((bytes, _)) = self.get(&path, MAX_SEGMENT_BYTES, None).await? else { return Ok(None) };
        self.progress.notify_waiters();
        let segment = Segment::decode(path.as_ref(), &bytes)?;
        if segment.name != name {
            return Err(Error::damaged(path, format!("it holds segment {}", segment.name)));
        }
        Ok(Some(segment))
    }

    pub async fn write_segment(&self, name: SegmentName, bytes: Bytes) -> Result<()> {
        let path = self.segment_path(name);
        self.objects.put(&path, bytes.into()).await.map(drop).map_err(|error| Error::store("write", path, error))
    }

    /// Deletes segments that a stored rollup covers.
    pub async fn delete_segments(&self, names: &[SegmentName]) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        if let Some(path) = &self.directory {
            // A renamed rollup is visible before it is durable, and the process that renamed it may have died.
            directory::sync(path.clone()).await?;
        }
        retry(ATTEMPTS, || self.delete_once(names)).await
    }

    async fn delete_once(&self, names: &[SegmentName]) -> Result<()> {
        let paths: Vec<Path> = names.iter().map(|&name| self.segment_path(name)).collect();
        let mut results = self.objects.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(StoreError::NotFound { .. }) => {}
                Err(error) => return Err(Error::store("delete the folded segments of", &self.name, error)),
            }
        }
        Ok(())
    }

    pub async fn read_legacy(&self) -> Result<Option<State>> {
        let path = Path::from(format!("{}.json", self.name));
        let Some((bytes, _)) = self.get(&path, MAX_ROLLUP_BYTES, None).await? else { return Ok(None) };
        Ok(Some(State::from_legacy(&bytes).unwrap_or_else(|error| {
            tracing::warn!(object = %path, %error, "the legacy state is not a JSON object; the journal starts empty");
            State::default()
        })))
    }

    /// Downloads the rollup unless it is still `known`. Always reads a file, whose ETag can repeat.
    pub async fn read_rollup(&self, known: Option<&StoredRollup>) -> Result<Option<StoredRollup>> {
        let path = self.rollup_path();
        let e_tag = known.filter(|_| self.directory.is_none()).and_then(|known| known.version.e_tag.clone());
        let found = match self.get(&path, MAX_ROLLUP_BYTES, e_tag).await {
            Err(error) if matches!(error.store_error(), Some(StoreError::NotModified { .. })) => {
                return known.cloned().map(Some).ok_or(error);
            }
            found => found?,
        };
        let Some((bytes, version)) = found else { return Ok(None) };
        Ok(Some(StoredRollup { rollup: Rollup::decode(path.as_ref(), &bytes)?, version }))
    }

    /// Stores the first rollup, unless another process has. Returns whichever is stored.
    pub async fn seed(&self, state: State) -> Result<StoredRollup> {
        let bytes = self.encode_rollup(&Rollup { generation: 1, state, ..Rollup::default() })?;
        self.put_if(&self.rollup_path(), bytes, PutMode::Create).await?;
        self.read_rollup(None)
            .await?
            .ok_or_else(|| Error::damaged(self.rollup_path(), "it vanished after its creation"))
    }

    /// Replaces the rollup if it is still `base`, and returns whether it did.
    pub async fn replace_rollup(&self, base: &StoredRollup, next: &Rollup) -> Result<bool> {
        let bytes = self.encode_rollup(next)?;
        if let Some(path) = &self.directory {
            return directory::replace_rollup(path.clone(), base.rollup.generation, bytes).await;
        }
        let form = self.probe_conditions().await?;
        self.put_if(&self.rollup_path(), bytes, form.condition(&base.version)).await
    }

    /// Finds the form of If-Match that the store refuses for a wrong ETag, and accepts for the right one.
    ///
    /// On a server that ignores conditions, a slow compactor or seeder would overwrite a newer rollup. On one that
    /// refuses them all, every compaction would seem to lose a race.
    async fn probe_conditions(&self) -> Result<EtagForm> {
        let path = Path::from(format!("{}/scratch", self.name));
        let accepts = |mode| self.put_if(&path, Vec::new(), mode);
        // MinIO accepts any If-Match on a missing key.
        accepts(PutMode::Overwrite).await?;
        if accepts(PutMode::Create).await? {
            return Err(Error::NoConditionalPut);
        }
        let wrong = UpdateVersion { e_tag: Some(format!("\"{:032x}\"", 1)), version: Some("1".to_owned()) };
        let mut refused = None;
        loop {
            let found = retry(ATTEMPTS, || self.get(&path, MAX_SEGMENT_BYTES, None)).await?;
            // Another process's probe can change the ETag, so a refusal counts only if the ETag has stayed.
            let Some((_, right)) = found.filter(|(_, version)| refused.as_ref() != Some(version)) else {
                return Err(Error::NoConditionalPut);
            };
            for form in [EtagForm::AsReceived, EtagForm::Unquoted] {
                if accepts(form.condition(&wrong)).await? {
                    return Err(Error::NoConditionalPut);
                }
                if accepts(form.condition(&right)).await? {
                    return Ok(form);
                }
            }
            refused = Some(right);
        }
    }

    fn encode_rollup(&self, rollup: &Rollup) -> Result<Vec<u8>> {
        let bytes = rollup.encode();
        if bytes.len() > MAX_ROLLUP_BYTES {
            let path = self.rollup_path();
            return Err(Error::Invalid(format!(
                "{path} would exceed {MAX_ROLLUP_BYTES} bytes, so the state must shrink"
            )));
        }
        Ok(bytes)
    }

    /// Returns whether the condition held.
    ///
    /// The S3 client does not retry a conditional PUT on a broken connection, which MinIO can leave behind when it
    /// refuses one. Retrying is safe here: at worst, a winner takes itself for a loser.
    async fn put_if(&self, path: &Path, bytes: Vec<u8>, mode: PutMode) -> Result<bool> {
        let bytes = Bytes::from(bytes);
        let attempt = || async {
            match self.objects.put_opts(path, bytes.clone().into(), mode.clone().into()).await {
                Ok(_) => Ok(true),
                Err(StoreError::Precondition { .. } | StoreError::AlreadyExists { .. }) => Ok(false),
                Err(StoreError::NotImplemented { .. }) => Err(Error::NoConditionalPut),
                Err(error) => Err(Error::store("write", path, Store::explain_create(error))),
            }
        };
        retry(ATTEMPTS, attempt).await
    }

    async fn get(
        &self,
        path: &Path,
        max_bytes: usize,
        if_none_match: Option<String>,
    ) -> Result<Option<(Bytes, UpdateVersion)>> {
        let failed = |error| Error::store("read", path, error);
        let object = match self.objects.get_opts(path, GetOptions { if_none_match, ..GetOptions::default() }).await {
            Err(StoreError::NotFound { .. }) => return Ok(None),
            result => result.map_err(failed)?,
        };
        if object.meta.size > max_bytes as u64 {
            return Err(Error::unsupported(path, format!("it exceeds {max_bytes} bytes")));
        }
        let version = UpdateVersion { e_tag: object.meta.e_tag.clone(), version: object.meta.version.clone() };
        Ok(Some((object.bytes().await.map_err(failed)?, version)))
    }
}
