//! Copies. Each is a get and a put inside the node, with the grants of both.

use std::ops::Range;

use drover_front::trace::{self, Phase};
use futures::TryStreamExt;

use super::Call;
use crate::error::{Error, Result};
use crate::store::{self, CHUNK_BYTES, Digests, Metadata, Object, ObjectReader, Path, Writer};
use crate::wire::checksum::{self, Algorithm, Hasher};
use crate::wire::head::RequestHead;
use crate::wire::reply::Reply;
use crate::wire::xml::Xml;
use crate::wire::{conditions, metadata, range};

/// A copy of up to this size sends its status only when it is done. A larger one may send 200 early, to keep the client
/// waiting.
const SHORT_BYTES: u64 = CHUNK_BYTES as u64;
/// The chunks that a copy reads beside the next one, if memory is spare.
const AHEAD: usize = 2;

pub(super) async fn object(call: Call<'_>) -> Result<Reply> {
    let Call { head, user, storage, .. } = call;
    let path = head.copy_source()?;
    let given = metadata::read(head)?;
    let mut conditions = conditions::of_put(head, user.caller().name(), &given)?;
    // Check first whether an earlier attempt has succeeded, because the source may have changed or gone since.
    if conditions.is_resend
        && let Some(own) = storage.find_published(user, &head.path()?, conditions.clone()).await?
    {
        return Ok(result(&own));
    }
    let source = open(&call, &path).await?;
    let requested = Algorithm::requested(head)?;
    let old = &source.object;
    let has_headers = replaces(head, "x-amz-metadata-directive")?;
    let has_tags = replaces(head, "x-amz-tagging-directive")?;
    let metadata = Metadata {
        headers: if has_headers { given.headers } else { old.metadata.headers.clone() },
        tags: if has_tags { given.tags } else { old.metadata.tags.clone() },
    };
    let is_in_place = path.bucket() == head.bucket && path.key() == head.key;
    if is_in_place {
        if !has_headers && requested.is_none() && head.header("x-amz-storage-class").is_none_or(str::is_empty) {
            let why = "a copy of an object onto itself must replace its metadata, checksum or storage class";
            return Err(Error::request(why));
        }
        // Check the client's conditions now, and make the write conditional on the ETag that was read. Otherwise it
        // could bring back data that another client has replaced since.
        if !conditions::is_wanted(head, "", old)? {
            return Err(Error::precondition("If-None-Match".into()));
        }
        conditions.if_match = vec![old.digests.etag.clone()];
        // The ETag does not cover the headers and tags. Only a copy that replaces just those stores no old ones.
        conditions.metadata = (!has_headers || requested.is_some()).then(|| old.metadata.clone());
    }
    let written = if is_in_place && requested.is_none() {
        storage.set_metadata(user, &path, metadata, has_tags, conditions).await
    } else {
        if old.size > SHORT_BYTES && !is_in_place {
            storage.check_conditions(user, &head.path()?, conditions.clone()).await?;
        }
        let mut writer = call.writer(Some(old.size)).await?;
        let algorithm = requested.or(Algorithm::of(old.digests.checksum.as_ref())?);
        let range = 0..old.size;
        let digests = transfer(&call, source, range, &mut writer, algorithm).await?;
        writer.put(digests, metadata, conditions).await
    };
    let new = written.map_err(|error| match error {
        // The `If-Match` that failed is the one added above, so report an error that the client retries.
        store::Error::PreconditionFailed("If-Match") if is_in_place => store::Error::Collected,
        error => error,
    })?;
    Ok(result(&new))
}

fn result(new: &Object) -> Reply {
    let mut xml = Xml::new("CopyObjectResult");
    xml.digests(&new.digests).optional("ChecksumType", new.digests.checksum.as_ref().map(checksum::type_name));
    xml.time("LastModified", new.modified_ms).into()
}

pub(super) async fn part(call: Call<'_>) -> Result<Reply> {
    let number = range::part_number(call.head)?;
    let source = open(&call, &call.head.copy_source()?).await?;
    let range = range::of_copy(call.head, source.object.size)?;
    let mut writer = call.writer(Some(range.end - range.start)).await?;
    let algorithm = Algorithm::of(writer.upload().and_then(|upload| upload.checksum.as_ref()))?;
    let digests = transfer(&call, source, range, &mut writer, algorithm).await?;
    let part = writer.put_part(number, digests).await?;
    Ok(Xml::new("CopyPartResult").digests(&part.digests).time("LastModified", part.modified_ms).into())
}

async fn open(call: &Call<'_>, path: &Path) -> Result<ObjectReader> {
    let has_stray_range =
        call.head.header("x-amz-copy-source-range").is_some() && call.head.parameter("uploadId").is_none();
    if call.body.checksum.is_some() || call.body.size > Some(0) || has_stray_range {
        return Err(Error::request("a copy takes no body or checksum value, and only that of a part takes a range"));
    }
    let source = call.storage.get(call.user, path).await?;
    if conditions::is_wanted(call.head, "x-amz-copy-source-", &source.object)? {
        return Ok(source);
    }
    let name = call.head.header("x-amz-copy-source-if-none-match").map_or("If-Modified-Since", |_| "If-None-Match");
    Err(Error::precondition(format!("x-amz-copy-source-{name}")))
}

async fn transfer(
    call: &Call<'_>,
    mut from: ObjectReader,
    range: Range<u64>,
    to: &mut Writer,
    algorithm: Option<Algorithm>,
) -> Result<Digests> {
    let _transfer = trace::span(Phase::Blocked);
    from.admit(range.end - range.start)?;
    if range.end - range.start > SHORT_BYTES {
        call.accepted.notify_one();
    }
    let mut start = range.start;
    let mut hasher = Hasher::new(algorithm.or(Some(Algorithm::DEFAULT)));
    while start < range.end {
        // Read only what the writer has memory for. If a copy waited for that while it held a chunk of its source,
        // copies could deadlock.
        let end = range.start + to.reserve(AHEAD).await?;
        let mut chunks = from.read(start..end, call.user.memory());
        while let Some(data) = chunks.try_next().await? {
            hasher.update(&data);
            to.write(&data).await?;
        }
        start = end;
    }
    Ok(hasher.finish())
}

fn replaces(head: &RequestHead, directive: &str) -> Result<bool> {
    match head.header(directive) {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(_) => Err(Error::argument(format!("{directive} must be COPY or REPLACE"))),
    }
}
