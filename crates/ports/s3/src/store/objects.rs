//! Conditions, and the transactions that change an object's row.

use std::collections::BTreeMap;

use drover_front::Session;
use drover_guards::{self as guards, Guard};
use drover_kit::adapter::{Purpose, Txn};

use super::buckets::Lease;
use super::{Error, Metadata, Object, Path, Result, Storage, garbage, job, now_ms};

/// The most objects that one transaction deletes. It reads each object's row, which may have 64 KiB of data.
const DELETIONS: usize = 100;

/// The conditions of a write: ETags without quotes, or `*`. An empty list is no condition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Conditions {
    pub if_match: Vec<String>,
    pub if_none_match: Vec<String>,
    /// The metadata that the object must still have, because the write stores it again.
    pub metadata: Option<Metadata>,
    /// A digest that identifies one put or copy across the SDK's retries. Empty if the client sent no invocation id.
    pub request: Vec<u8>,
    /// Whether an earlier attempt of `request` may have committed.
    pub is_resend: bool,
}

impl Conditions {
    /// Whether the outcome tells if the object has a given ETag, and so confirms a guess of its content.
    fn compare_content(&self) -> bool {
        self.if_match.iter().chain(&self.if_none_match).any(|etag| etag != "*")
    }

    fn check(&self, present: Option<&Object>) -> Result<()> {
        let Some(present) = present else {
            return if self.if_match.is_empty() { Ok(()) } else { Err(Error::NoSuchKey) };
        };
        let matches = |etags: &[String]| etags.iter().any(|etag| etag == "*" || *etag == present.digests.etag);
        let differs = !self.if_match.is_empty() && !matches(&self.if_match);
        if (differs || matches(&self.if_none_match)) && guards::on(Guard::ObjectConditionsHold) {
            return Err(Error::PreconditionFailed(if differs { "If-Match" } else { "If-None-Match" }));
        }
        if self.metadata.as_ref().is_some_and(|metadata| *metadata != present.metadata) {
            return Err(Error::Collected);
        }
        Ok(())
    }
}

/// The object that a write names.
#[derive(Clone)]
pub(super) struct Target {
    pub path: Path,
    pub lease: Lease,
    pub conditions: Conditions,
}

impl Target {
    /// Reads the object, and checks the bucket and the conditions.
    async fn open(&self, txn: &mut Txn) -> Result<Option<Object>> {
        self.lease.protect(txn).await?;
        let present = find(txn, &self.path).await?;
        self.conditions.check(present.as_ref())?;
        Ok(present)
    }

    /// The object, if an earlier attempt of this write has published it.
    pub async fn published(&self, txn: &mut Txn) -> Result<Option<Object>> {
        if !self.conditions.is_resend {
            return Ok(None);
        }
        Ok(find(txn, &self.path).await?.filter(|object| object.request == self.conditions.request))
    }

    pub async fn publish(&self, txn: &mut Txn, object: Object) -> Result<Object> {
        let present = self.open(txn).await?;
        replace(txn, &self.path, present.as_ref(), Object { request: self.conditions.request.clone(), ..object })
    }

    pub async fn delete(&self, txn: &mut Txn) -> Result<()> {
        self.open(txn).await?.map_or(Ok(()), |present| remove(txn, &self.path, &present))
    }

    async fn edit(&self, txn: &mut Txn, change: impl FnOnce(&mut Object)) -> Result<Object> {
        let mut object = self.open(txn).await?.ok_or(Error::NoSuchKey)?;
        change(&mut object);
        txn.put(self.path.row(), object.to_row(), None)?;
        Ok(object)
    }
}

pub(crate) async fn find(txn: &mut Txn, path: &Path) -> Result<Option<Object>> {
    Ok(txn.get(&path.row()).await?.map(|row| Object::from_row(&row.value)).transpose()?)
}

/// Writes `object`, and marks the data of the `present` one for deletion. The two must not share blobs.
pub(crate) fn replace(txn: &mut Txn, path: &Path, present: Option<&Object>, mut object: Object) -> Result<Object> {
    if let Some(area) = present.and_then(Object::area) {
        garbage::discard(txn, area, Some(path.row()))?;
    }
    object.modified_ms = now_ms(txn);
    txn.put(path.row(), object.to_row(), None)?;
    Ok(object)
}

pub(crate) fn remove(txn: &mut Txn, path: &Path, present: &Object) -> Result<()> {
    txn.admit_as(Purpose::Frees);
    txn.delete(path.row())?;
    present.area().map_or(Ok(()), |area| garbage::discard(txn, area, Some(path.row())))
}

impl Storage {
    /// Checks the write grant, and the read grant if the conditions need it.
    async fn check_write(&self, user: &Session, path: &Path, conditions: &Conditions) -> Result<()> {
        let object = [path.range()];
        self.check(user, &[], &object).await?;
        if !conditions.compare_content() {
            return Ok(());
        }
        match self.check(user, &object, &[]).await {
            Err(Error::Cluster(error)) if error.is_permission_denied() => Err(Error::ConditionNeedsRead),
            checked => checked,
        }
    }

    /// Checks the grants, and that the bucket has recently existed.
    pub(super) async fn target(&self, user: &Session, path: &Path, conditions: Conditions) -> Result<Target> {
        self.check_write(user, path, &conditions).await?;
        Ok(Target { path: path.clone(), lease: self.lease(user, path.bucket()).await?, conditions })
    }

    /// The object, if an earlier attempt of this write has published it.
    pub async fn find_published(&self, user: &Session, path: &Path, conditions: Conditions) -> Result<Option<Object>> {
        let target = self.target(user, path, conditions).await?;
        self.run(user, vec![path.row()], target, |txn, target| Box::pin(target.published(txn))).await
    }

    /// Fails if the write's conditions would refuse it now.
    pub async fn check_conditions(&self, user: &Session, path: &Path, conditions: Conditions) -> Result<()> {
        let target = self.target(user, path, conditions).await?;
        let checked = self.run(user, vec![path.row()], target, |txn, target| {
            Box::pin(async move {
                if target.published(txn).await?.is_some() { Ok(()) } else { target.open(txn).await.map(drop) }
            })
        });
        checked.await
    }

    pub async fn set_tags(&self, user: &Session, path: &Path, tags: BTreeMap<String, String>) -> Result<()> {
        let target = self.target(user, path, Conditions::default()).await?;
        let edited = self.run(user, vec![path.row()], (target, tags), |txn, (target, tags)| {
            Box::pin(target.edit(txn, |object| object.metadata.tags.clone_from(tags)))
        });
        edited.await.map(drop)
    }

    /// Copies an object onto itself, which keeps its data.
    pub async fn set_metadata(
        &self,
        user: &Session,
        path: &Path,
        metadata: Metadata,
        has_tags: bool,
        conditions: Conditions,
    ) -> Result<Object> {
        let target = self.target(user, path, conditions).await?;
        let edited =
            self.run(user, vec![path.row()], (target, metadata, has_tags), |txn, (target, metadata, has_tags)| {
                let now_ms = now_ms(txn);
                Box::pin(target.edit(txn, move |object| {
                    object.metadata.headers = metadata.headers.clone();
                    object.modified_ms = now_ms;
                    object.request.clone_from(&target.conditions.request);
                    if *has_tags {
                        object.metadata.tags.clone_from(&metadata.tags);
                    }
                }))
            });
        edited.await
    }

    /// Deletes objects, and returns one result for each key. Deleting an absent object succeeds, except with
    /// `If-Match`: of two clients that race to delete the same version, only one may succeed.
    pub async fn delete(
        &self,
        user: &Session,
        bucket: &str,
        objects: Vec<(String, Conditions)>,
    ) -> Result<Vec<Result<()>>> {
        self.check_visible(user, bucket).await?;
        let mut lease = self.lease(user, bucket).await?;
        let mut results = Vec::with_capacity(objects.len());
        while results.len() < objects.len() {
            let mut jobs = Vec::new();
            for (key, conditions) in objects[results.len()..].iter().take(DELETIONS) {
                let allowed = match Path::new(bucket, key) {
                    Ok(path) => self.check_write(user, &path, conditions).await.map(|()| path),
                    invalid => invalid,
                };
                match allowed.map(|path| Target { path, lease: lease.clone(), conditions: conditions.clone() }) {
                    Ok(target) => jobs.push(job(vec![target.path.row()], target, |txn, it| Box::pin(it.delete(txn)))),
                    Err(error) if jobs.is_empty() => results.push(Err(error)),
                    Err(_) => break,
                }
            }
            if !jobs.is_empty() {
                results.extend(self.store.run(user, jobs).await.into_iter().map(|done| done?.output));
            }
            if results.len() < objects.len() {
                // Keep the old lease if the renewal fails. That is safe, and an error here would lose the results so
                // far.
                lease = self.lease(user, bucket).await.unwrap_or(lease);
            }
        }
        if results.iter().all(|result| *result == Err(Error::NoSuchBucket)) && !results.is_empty() {
            return Err(Error::NoSuchBucket);
        }
        Ok(results)
    }
}
