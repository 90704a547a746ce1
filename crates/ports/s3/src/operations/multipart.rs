//! Multipart uploads.

use super::{Call, page_size};
use crate::body::LONG_XML_BYTES;
use crate::error::{Error, Result};
use crate::store::{self, Completion, Digests, MAX_PARTS, Part, Upload};
use crate::wire::checksum::{self, Algorithm, type_name};
use crate::wire::document::Element;
use crate::wire::head::RequestHead;
use crate::wire::reply::Reply;
use crate::wire::xml::Xml;
use crate::wire::{conditions, metadata, range};

pub(super) async fn create(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let kind = checksum::for_upload(head)?;
    let id = storage.create_upload(user, &head.path()?, metadata::read(head)?, kind.clone()).await?;
    // The upload exists now, so the client must get its id.
    let abort = storage.abort_date(user, &head.path()?, &id).await.unwrap_or_default();
    let reply = Reply::from(result("InitiateMultipartUploadResult", head).text("UploadId", id)).abort_date(abort);
    Ok(match kind {
        Some(kind) => reply.header(checksum::ALGORITHM, &kind.algorithm).header(checksum::TYPE, type_name(&kind)),
        None => reply,
    })
}

pub(super) async fn put_part(call: Call<'_>) -> Result<Reply> {
    let number = range::part_number(call.head)?;
    let mut writer = call.writer(call.body.size).await?;
    let digests = call.body.store(&mut writer).await?;
    let part = writer.put_part(number, digests).await?;
    Ok(Reply::new(200).etag(&part.digests).checksum_value(&part.digests))
}

pub(super) async fn abort(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    storage.abort_upload(user, &head.path()?, head.text("uploadId")).await?;
    Ok(Reply::new(204))
}

pub(super) async fn complete(call: Call<'_>) -> Result<Reply> {
    let Call { head, mut body, user, storage, max_object_bytes, is_tls, .. } = call;
    // This checksum is the object's, not the body's.
    let given = body.checksum.take();
    let size = head.header_number("x-amz-mp-object-size")?;
    let given_type = head.header(checksum::TYPE).map(str::to_owned);
    let conditions = conditions::of_write(head)?;
    storage.check_visible(user, &head.bucket).await?;
    let (document, _charge) = body.document("CompleteMultipartUpload", LONG_XML_BYTES, user.memory()).await?;
    if !(1..=MAX_PARTS as usize).contains(&document.children.len()) {
        return Err(Error::xml(format!("an object has 1 to {MAX_PARTS} parts")));
    }
    let parts = document.children.iter().map(listed_part).collect::<Result<_>>()?;
    let combine = Box::new(move |upload: &Upload, parts: &[Part]| {
        let default = checksum::default_for(parts).filter(|_| given_type.is_none());
        let digests = checksum::combine(upload.checksum.as_ref().or(given.as_ref()).or(default.as_ref()), parts)?;
        if size.is_some_and(|size| size != parts.iter().map(|part| part.blob.size).sum::<u64>()) {
            return Err(store::Error::WrongSize);
        }
        let is_expected = digests.checksum.as_ref().is_none_or(|found| {
            given.as_ref().is_none_or(|given| given.algorithm == found.algorithm && given.value == found.value)
                && given_type.as_ref().is_none_or(|name| name == type_name(found))
        });
        if is_expected { Ok(digests) } else { Err(store::Error::BadDigest) }
    });
    let completion = Completion { parts, conditions, max_bytes: max_object_bytes, combine };
    let digests = storage.complete(user, &head.path()?, head.text("uploadId"), completion).await?.digests;
    let mut xml = result("CompleteMultipartUploadResult", head);
    xml.text("Location", head.url(is_tls)).digests(&digests);
    Ok(xml.optional("ChecksumType", digests.checksum.as_ref().map(type_name)).into())
}

fn listed_part(part: &Element) -> Result<(u32, Digests)> {
    let number = part.required("PartNumber")?.trim().parse().map_err(|_| Error::xml("PartNumber is not a number"))?;
    let mut digests = Digests { etag: conditions::unquote(part.required("ETag")?), checksum: None };
    for child in part.children.iter().filter(|child| !child.text.is_empty()) {
        if let Some(name) = child.name.strip_prefix("Checksum")
            && digests.checksum.replace(Algorithm::named(name)?.parse(child.text.trim())?).is_some()
        {
            return Err(checksum::several());
        }
    }
    Ok((number, digests))
}

pub(super) async fn list_parts(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let after = head.number("part-number-marker")?.unwrap_or(0);
    let limit = page_size(head, "max-parts")?;
    let id = head.text("uploadId");
    let (upload, parts, is_truncated) = storage.list_parts(user, &head.path()?, id, after, limit).await?;
    let xml = &mut result("ListPartsResult", head);
    describe(xml, id, &upload).text("MaxParts", limit).text("IsTruncated", is_truncated);
    xml.text("PartNumberMarker", after).text("NextPartNumberMarker", parts.last().map_or(after, |part| part.number));
    for part in parts {
        xml.open("Part").text("PartNumber", part.number).time("LastModified", part.modified_ms);
        xml.digests(&part.digests).text("Size", part.blob.size).close();
    }
    Ok(Reply::from(xml).abort_date(storage.abort_date(user, &head.path()?, id).await?))
}

pub(super) fn describe<'a>(xml: &'a mut Xml, id: &str, upload: &Upload) -> &'a mut Xml {
    xml.checksum_kind(upload.checksum.as_ref());
    xml.text("UploadId", id).open("Initiator").account().close().owner().text("StorageClass", "STANDARD")
}

fn result(root: &'static str, head: &RequestHead) -> Xml {
    let mut xml = Xml::new(root);
    xml.text("Bucket", &head.bucket).text("Key", &head.key);
    xml
}
