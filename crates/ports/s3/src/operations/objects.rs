//! Puts and gets, and an object's tags.

use futures::{StreamExt, TryStreamExt, stream};
use hyper::Method;
use hyper::header::HeaderValue;

use super::Call;
use crate::body::SHORT_XML_BYTES;
use crate::error::{Error, Result};
use crate::store::Object;
use crate::wire::head::RequestHead;
use crate::wire::reply::{Content, Reply};
use crate::wire::xml::Xml;
use crate::wire::{conditions, metadata, range};

pub(super) async fn put(call: Call<'_>) -> Result<Reply> {
    let metadata = metadata::read(call.head)?;
    let conditions = conditions::of_put(call.head, call.user.caller().name(), &metadata)?;
    let mut writer = call.writer(call.body.size).await?;
    let digests = call.body.store(&mut writer).await?;
    let object = writer.put(digests, metadata, conditions).await?;
    Ok(Reply::new(200).etag(&object.digests).checksum(&object.digests))
}

pub(super) async fn get(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let mut found = storage.get(user, &head.path()?).await?;
    let object = &found.object;
    if !conditions::is_wanted(head, "", object)? {
        // A 304 repeats the caching headers, from which a cache extends the life of its copy.
        let lifetime = ["cache-control", "expires"].map(|name| object.metadata.headers.get_key_value(name));
        let reply = Reply::new(304).etag(&object.digests).modified(object.modified_ms);
        return Ok(lifetime.into_iter().flatten().fold(reply, |reply, (name, value)| reply.header(name, value)));
    }
    let range = range::of_read(head, object)?;
    let wants_checksum = head.header("x-amz-checksum-mode").is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED"));
    let reply = match &range {
        Some(range) => {
            let last = range.end.saturating_sub(1);
            Reply::new(206).header("content-range", format!("bytes {}-{last}/{}", range.start, object.size))
        }
        None if wants_checksum => Reply::new(200).checksum(&object.digests),
        None => Reply::new(200),
    };
    let range = range.unwrap_or(0..object.size);
    let mut reply = describe(reply, head, object)?.header("content-length", (range.end - range.start).to_string());
    if head.parts.method == Method::GET {
        found.admit(range.end - range.start)?;
        // Read the first chunk before sending the status, so that an early failure gets a proper error response.
        let mut data = found.read(range, user.memory()).fuse();
        reply.content = Content::Data(stream::iter(data.try_next().await?).map(Ok).chain(data.err_into()).boxed());
    }
    Ok(reply)
}

fn describe(mut reply: Reply, head: &RequestHead, object: &Object) -> Result<Reply> {
    let mut headers = object.metadata.headers.clone();
    headers.entry("content-type".into()).or_insert_with(|| "binary/octet-stream".into());
    for (parameter, value) in &head.parameters {
        if let Some(name) = parameter.strip_prefix("response-").filter(|name| metadata::CONTENT_HEADERS.contains(name))
        {
            HeaderValue::try_from(value)
                .map_err(|_| Error::argument(format!("{parameter} has a control character")))?;
            headers.insert(name.into(), value.clone().into());
        }
    }
    if !object.metadata.tags.is_empty() {
        reply = reply.header("x-amz-tagging-count", object.metadata.tags.len().to_string());
    }
    if object.upload_id.is_some() && head.parameter("partNumber").is_some() {
        reply = reply.header("x-amz-mp-parts-count", object.blobs.len().to_string());
    }
    let reply = reply.etag(&object.digests).modified(object.modified_ms).header("accept-ranges", "bytes");
    Ok(headers.iter().fold(reply, |reply, (name, value)| reply.header(name, value)))
}

pub(super) async fn get_tags(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let found = storage.get(user, &head.path()?).await?;
    Ok(Xml::new("Tagging").tags(&found.object.metadata.tags).into())
}

pub(super) async fn put_tags(Call { head, body, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let (document, _charge) = body.document("Tagging", SHORT_XML_BYTES, user.memory()).await?;
    let tags = metadata::tag_set(document.child("TagSet")?, metadata::MAX_OBJECT_TAGS)?;
    storage.set_tags(user, &head.path()?, tags).await?;
    Ok(Reply::new(200))
}

pub(super) async fn delete_tags(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    storage.set_tags(user, &head.path()?, Default::default()).await?;
    Ok(Reply::new(204))
}
