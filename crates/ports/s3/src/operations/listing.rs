//! Lists a bucket's objects and uploads. A continuation token is the last key or prefix of its page, in Base64.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as TOKEN;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Call, multipart, page_size};
use crate::error::{Error, Result};
use crate::store::{Listing, Object, Query, Upload};
use crate::wire::head::RequestHead;
use crate::wire::reply::Reply;
use crate::wire::xml::Xml;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'/');

/// What all listings share.
struct Page {
    query: Query,
    encodes: bool,
}

impl Page {
    fn new(head: &RequestHead, after: &str, limit: &str) -> Result<Self> {
        let encodes = match head.text("encoding-type") {
            "" => false,
            "url" => true,
            _ => return Err(Error::argument("encoding-type must be url")),
        };
        let [prefix, delimiter, after] = [head.text("prefix"), head.text("delimiter"), after].map(str::to_owned);
        Ok(Self { query: Query { prefix, delimiter, after, limit: page_size(head, limit)? }, encodes })
    }

    fn key<'a>(&self, key: &'a str) -> Cow<'a, str> {
        if self.encodes { utf8_percent_encode(key, ENCODED).into() } else { key.into() }
    }

    fn next<'a, T>(&self, listing: &'a Listing<T>) -> Option<Cow<'a, str>> {
        listing.next.as_deref().map(|key| self.key(key))
    }

    /// Writes the part of the response that all listings share, with an `element` for each entry.
    fn finish<T>(
        &self,
        xml: &mut Xml,
        listing: &Listing<T>,
        element: &'static str,
        fill: impl Fn(&mut Xml, &T),
    ) -> Reply {
        let Query { prefix, delimiter, .. } = &self.query;
        xml.text("Prefix", self.key(prefix))
            .optional("Delimiter", (!delimiter.is_empty()).then(|| self.key(delimiter)));
        xml.optional("EncodingType", self.encodes.then_some("url")).text("IsTruncated", listing.next.is_some());
        for (key, entry) in &listing.entries {
            fill(xml.open(element).text("Key", self.key(key)), entry);
            xml.close();
        }
        for prefix in &listing.prefixes {
            xml.open("CommonPrefixes").text("Prefix", self.key(prefix)).close();
        }
        xml.into()
    }
}

async fn list(call: &Call<'_>, root: &'static str, after: &str) -> Result<(Page, Listing<Object>, Xml)> {
    let page = Page::new(call.head, after, "max-keys")?;
    let listing = call.storage.list(call.user, &call.head.bucket, &page.query, None).await?;
    let mut xml = Xml::new(root);
    xml.text("Name", &call.head.bucket).text("MaxKeys", page.query.limit);
    Ok((page, listing, xml))
}

fn describe(xml: &mut Xml, object: &Object) {
    xml.time("LastModified", object.modified_ms).etag(&object.digests).checksum_kind(object.digests.checksum.as_ref());
    xml.text("Size", object.size).text("StorageClass", "STANDARD");
}

pub(super) async fn objects(call: Call<'_>) -> Result<Reply> {
    let (page, listing, mut xml) = list(&call, "ListBucketResult", call.head.text("marker")).await?;
    // Without a delimiter, S3 sends no `NextMarker`, and clients continue from the last key.
    let next = page.next(&listing).filter(|_| !page.query.delimiter.is_empty());
    xml.text("Marker", page.key(&page.query.after)).optional("NextMarker", next);
    Ok(page.finish(&mut xml, &listing, "Contents", |xml, object| describe(xml.owner(), object)))
}

pub(super) async fn objects_v2(call: Call<'_>) -> Result<Reply> {
    let head = call.head;
    let token = call.head.parameter("continuation-token");
    let after = match token {
        None | Some("") => Some(head.text("start-after").to_owned()),
        Some(token) => TOKEN.decode(token).ok().and_then(|key| String::from_utf8(key).ok()),
    };
    let after = after.ok_or_else(|| Error::argument("the continuation token is not from a listing"))?;
    let (page, listing, mut xml) = list(&call, "ListBucketResult", &after).await?;
    xml.text("KeyCount", listing.entries.len() + listing.prefixes.len()).optional("ContinuationToken", token);
    xml.optional("NextContinuationToken", listing.next.as_ref().map(|key| TOKEN.encode(key)));
    xml.optional("StartAfter", head.parameter("start-after").map(|key| page.key(key)));
    let has_owner = head.text("fetch-owner").eq_ignore_ascii_case("true");
    let fill = |xml: &mut Xml, object: &Object| describe(if has_owner { xml.owner() } else { xml }, object);
    Ok(page.finish(&mut xml, &listing, "Contents", fill))
}

/// Without versioning, each object has the one version `null`.
pub(super) async fn versions(call: Call<'_>) -> Result<Reply> {
    let (page, listing, mut xml) = list(&call, "ListVersionsResult", call.head.text("key-marker")).await?;
    xml.text("KeyMarker", page.key(&page.query.after)).text("VersionIdMarker", call.head.text("version-id-marker"));
    if let Some(next) = page.next(&listing) {
        xml.text("NextKeyMarker", next).text("NextVersionIdMarker", "null");
    }
    Ok(page.finish(&mut xml, &listing, "Version", |xml, object| {
        describe(xml.text("VersionId", "null").text("IsLatest", true).owner(), object);
    }))
}

pub(super) async fn uploads(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let page = Page::new(head, head.text("key-marker"), "max-uploads")?;
    let after_id = head.parameter("upload-id-marker").filter(|id| !id.is_empty() && !page.query.after.is_empty());
    let listing = storage.list::<(String, Upload)>(user, &head.bucket, &page.query, after_id).await?;
    let last = listing.entries.last().filter(|(key, _)| Some(key) == listing.next.as_ref());
    let mut xml = Xml::new("ListMultipartUploadsResult");
    xml.text("Bucket", &head.bucket).text("MaxUploads", page.query.limit);
    xml.text("KeyMarker", page.key(&page.query.after)).text("UploadIdMarker", after_id.unwrap_or_default());
    xml.optional("NextKeyMarker", page.next(&listing)).optional("NextUploadIdMarker", last.map(|(_, (id, _))| id));
    Ok(page.finish(&mut xml, &listing, "Upload", |xml, (id, upload)| {
        multipart::describe(xml, id, upload).time("Initiated", upload.created_ms);
    }))
}
