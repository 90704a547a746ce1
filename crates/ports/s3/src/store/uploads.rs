//! Multipart uploads. Each change validates the upload's row, which Complete and Abort delete.

use std::collections::BTreeMap;

use drover_front::Session;
use drover_guards::{self as guards, Guard};
use drover_kit::adapter::{Purpose, Txn, starting_at};
use ring::digest;

use super::keys::{self, UploadKeys};
use super::objects::{self, Target};
use super::writer::Body;
use super::{
    Checksum, Conditions, Digests, Error, Metadata, Object, Part, Path, Result, Storage, Upload, garbage, load, now_ms,
    records, save,
};

pub(crate) const MAX_PARTS: u32 = 10_000;
pub(super) const MIN_PART_BYTES: u64 = 5 << 20;

type Combine = dyn Fn(&Upload, &[Part]) -> Result<Digests> + Send + Sync;

/// A `CompleteMultipartUpload` request.
pub(crate) struct Completion {
    /// The part numbers and digests that the client lists. A checksum's value is compared if it is given.
    pub parts: Vec<(u32, Digests)>,
    pub conditions: Conditions,
    pub max_bytes: u64,
    /// Computes the object's digests from those of the chosen parts. It may run several times.
    pub combine: Box<Combine>,
}

impl Storage {
    /// Returns the upload's id.
    pub async fn create_upload(
        &self,
        user: &Session,
        path: &Path,
        metadata: Metadata,
        checksum: Option<Checksum>,
    ) -> Result<String> {
        let target = self.target(user, path, Conditions::default()).await?;
        let arguments = (target, Upload { created_ms: 0, metadata, checksum });
        self.run(user, vec![path.row()], arguments, |txn, (target, upload)| Box::pin(create(txn, target, upload))).await
    }

    pub async fn abort_upload(&self, user: &Session, path: &Path, id: &str) -> Result<()> {
        self.target(user, path, Conditions::default()).await?;
        let upload = UploadKeys::new(&path.row(), id)?;
        self.run(user, vec![upload.row.clone()], upload, |txn, upload| Box::pin(abort(txn, upload))).await
    }

    /// Returns the parts after the number `after`, and whether there are more. Needs a read or a write grant.
    pub async fn list_parts(
        &self,
        user: &Session,
        path: &Path,
        id: &str,
        after: u32,
        limit: usize,
    ) -> Result<(Upload, Vec<Part>, bool)> {
        if !user.caller().current_permissions()?.keys.of(self.store.attachment().id()).write.contains(&path.row()) {
            self.check(user, &[path.range()], &[]).await?;
        }
        self.lease(user, path.bucket()).await?;
        let keys = UploadKeys::new(&path.row(), id)?;
        let at = Box::pin(user.next_timestamp(None)).await?;
        let mut txn = Txn::past(self.store.attachment(), user, at);
        let upload = open(&mut txn, &keys).await?;
        let mut parts = read_parts(&mut txn, &keys, after, limit.saturating_add(1)).await?;
        let has_more = parts.len() > limit;
        parts.truncate(limit);
        Ok((upload, parts, has_more))
    }

    /// Completes an upload. A retry also succeeds, until the object is replaced or deleted.
    pub async fn complete(&self, user: &Session, path: &Path, id: &str, completion: Completion) -> Result<Object> {
        let target = self.target(user, path, completion.conditions.clone()).await?;
        let upload = UploadKeys::new(&path.row(), id)?;
        let rows = vec![path.row(), upload.row.clone()];
        let arguments = (completion, target, upload);
        self.run(user, rows, arguments, |txn, (this, target, upload)| Box::pin(this.run(txn, target, upload))).await
    }

    pub(super) async fn find_upload(&self, user: &Session, path: &Path, id: &str) -> Result<(UploadKeys, Upload)> {
        let keys = UploadKeys::new(&path.row(), id)?;
        let row = self.store.get(user, keys.row.clone()).await?.ok_or(Error::NoSuchUpload)?;
        Ok((keys, records::decode(&row.value)?))
    }
}

pub(super) async fn create(txn: &mut Txn, target: &Target, upload: &Upload) -> Result<String> {
    target.lease.protect(txn).await?;
    let id = UploadKeys::new_id(now_ms(txn));
    let upload = Upload { created_ms: now_ms(txn), ..upload.clone() };
    save(txn, keys::upload(&target.path.row(), &id), &upload).map(|()| id)
}

async fn open(txn: &mut Txn, upload: &UploadKeys) -> Result<Upload> {
    let found = load(txn, &upload.row).await?;
    found.or_else(|| (!guards::on(Guard::UploadEndsOnce)).then(Upload::default)).ok_or(Error::NoSuchUpload)
}

pub(super) async fn abort(txn: &mut Txn, upload: &UploadKeys) -> Result<()> {
    txn.admit_as(Purpose::Frees);
    open(txn, upload).await?;
    discard(txn, upload)
}

/// Deletes an upload, and marks all its parts for deletion. A part that is still being written is covered by its own
/// pending marker.
pub(super) fn discard(txn: &mut Txn, upload: &UploadKeys) -> Result<()> {
    txn.delete(upload.row.clone())?;
    garbage::discard(txn, &upload.area, Some(upload.object.clone()))
}

pub(super) async fn put_part(
    txn: &mut Txn,
    upload: &UploadKeys,
    number: u32,
    body: &Body,
    digests: Digests,
) -> Result<Part> {
    if !(1..=MAX_PARTS).contains(&number) {
        return Err(Error::InvalidPart);
    }
    open(txn, upload).await?;
    if let Some(replaced) = load::<Part>(txn, &upload.part(number)).await? {
        garbage::discard(txn, &replaced.blob.id, Some(upload.object.clone()))?;
    }
    let part = Part { number, modified_ms: now_ms(txn), digests, blob: body.claim(txn).await? };
    save(txn, upload.part(number), &part).map(|()| part)
}

async fn read_parts(txn: &mut Txn, upload: &UploadKeys, after: u32, limit: usize) -> Result<Vec<Part>> {
    let range = starting_at(&keys::data(&upload.parts()), upload.part(after.saturating_add(1)));
    let range = range.expect("each number lies among the parts");
    txn.validate_range(range.clone())?;
    txn.scan(range, false, limit).await?.iter().map(|(_, row)| Ok(records::decode(&row.value)?)).collect()
}

impl Completion {
    pub(super) async fn run(&self, txn: &mut Txn, target: &Target, keys: &UploadKeys) -> Result<Object> {
        let upload_id = Some(keys.id.clone());
        let completion = self.digest();
        let present = objects::find(txn, &target.path).await?;
        if let Some(own) = present.filter(|object| object.upload_id == upload_id && object.completion == completion) {
            return Ok(own);
        }
        let upload = open(txn, keys).await?;
        let mut unused =
            read_parts(txn, keys, 0, usize::MAX).await?.into_iter().map(|part| (part.number, part)).collect();
        let parts = self.choose(&mut unused)?;
        let size = parts.iter().map(|part| part.blob.size).sum();
        if size > self.max_bytes {
            return Err(Error::TooLarge);
        }
        let digests = (self.combine)(&upload, &parts)?;
        unused.values().try_for_each(|part| garbage::discard(txn, &part.blob.id, None))?;
        garbage::discard(txn, &keys.parts(), None)?;
        txn.delete(keys.row.clone())?;
        let blobs = parts.into_iter().map(|part| part.blob).collect();
        let metadata = upload.metadata;
        target.publish(txn, Object { size, digests, metadata, blobs, upload_id, completion, ..Object::default() }).await
    }

    /// Takes the listed parts out of `stored`.
    fn choose(&self, stored: &mut BTreeMap<u32, Part>) -> Result<Vec<Part>> {
        if !self.parts.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(Error::InvalidPartOrder);
        }
        let mut parts = Vec::new();
        for (number, listed) in &self.parts {
            let part = stored.remove(number).ok_or(Error::InvalidPart)?;
            let [given, own] = [listed, &part.digests].map(|digests| digests.checksum.as_ref().map(|sum| &sum.value));
            let is_same = listed.etag == part.digests.etag && (given.is_none() || given == own);
            if !is_same && guards::on(Guard::CompletedPartsMatch) {
                return Err(Error::InvalidPart);
            }
            parts.push(part);
        }
        let (_, leading) = parts.split_last().ok_or(Error::InvalidPart)?;
        if leading.iter().any(|part| part.blob.size < MIN_PART_BYTES) { Err(Error::PartTooSmall) } else { Ok(parts) }
    }

    /// A digest of the list of parts. It tells a retry of the request that completed the upload from a competing
    /// request with other parts.
    fn digest(&self) -> Vec<u8> {
        let mut context = digest::Context::new(&digest::SHA256);
        for (number, Digests { etag, .. }) in &self.parts {
            context.update(format!("{number} {} {etag}", etag.len()).as_bytes());
        }
        context.finish().as_ref()[..16].to_vec()
    }
}
