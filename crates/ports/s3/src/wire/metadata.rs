//! The headers and tags that an object keeps.

use std::collections::BTreeMap;

use super::document::Element;
use super::head::RequestHead;
use super::query::pairs;
use crate::error::{Error, Result};
use crate::store::Metadata;

pub(crate) const USER_PREFIX: &str = "x-amz-meta-";
pub(crate) const CONTENT_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", ENCODING, "content-language", "content-type", "expires"];
pub(crate) const ENCODING: &str = "content-encoding";
pub(crate) const AWS_CHUNKED: &str = "aws-chunked";
// S3's limits.
const MAX_USER_BYTES: usize = 2 << 10;
const MAX_HEADER_BYTES: usize = 8 << 10;
pub(crate) const MAX_OBJECT_TAGS: usize = 10;
pub(crate) const MAX_BUCKET_TAGS: usize = 50;
const MAX_TAG_KEY_CHARS: usize = 128;
const MAX_TAG_VALUE_CHARS: usize = 256;

pub(crate) fn read(head: &RequestHead) -> Result<Metadata> {
    let mut headers = BTreeMap::new();
    let mut user_bytes = 0;
    let mut bytes = 0;
    let names = head.parts.headers.keys().map(|name| name.as_str());
    for name in names.filter(|name| name.starts_with(USER_PREFIX) || CONTENT_HEADERS.contains(name)) {
        let items = head.parts.headers.get_all(name).iter().flat_map(|one| one.as_bytes().split(|byte| *byte == b','));
        let items: Vec<_> =
            items.filter(|item| name != ENCODING || item.trim_ascii() != AWS_CHUNKED.as_bytes()).collect();
        let value = items.join(&b',').trim_ascii().to_vec();
        user_bytes += name.strip_prefix(USER_PREFIX).map_or(0, |name| name.len() + value.len());
        bytes += name.len() + value.len();
        if !value.is_empty() || name.starts_with(USER_PREFIX) {
            headers.insert(name.to_owned(), value);
        }
    }
    if user_bytes > MAX_USER_BYTES || bytes > MAX_HEADER_BYTES {
        let why =
            format!("an object keeps {MAX_HEADER_BYTES} bytes of headers, with {MAX_USER_BYTES} of user metadata");
        return Err(Error::bad("MetadataTooLarge", why));
    }
    let given = pairs(head.header("x-amz-tagging").unwrap_or_default(), |_| true)?;
    Ok(Metadata { headers, tags: tags(given, MAX_OBJECT_TAGS)? })
}

/// Reads a list of `Tag` elements.
pub(crate) fn tag_set(set: &Element, max_tags: usize) -> Result<BTreeMap<String, String>> {
    let mut pairs = Vec::new();
    for tag in &set.children {
        pairs.push((tag.required("Key")?.to_owned(), tag.required("Value")?.to_owned()));
    }
    tags(pairs, max_tags)
}

fn tags(pairs: impl IntoIterator<Item = (String, String)>, max_tags: usize) -> Result<BTreeMap<String, String>> {
    let fits = |text: &str, limit| text.chars().count() <= limit && !text.contains(char::is_control);
    let mut tags = BTreeMap::new();
    for (key, value) in pairs {
        let is_valid = !key.is_empty() && fits(&key, MAX_TAG_KEY_CHARS) && fits(&value, MAX_TAG_VALUE_CHARS);
        if !is_valid || tags.insert(key, value).is_some() || tags.len() > max_tags {
            let why = format!(
                "the limit is {max_tags} tags, with distinct keys of 1 to {MAX_TAG_KEY_CHARS} printable \
                 characters and values of up to {MAX_TAG_VALUE_CHARS}"
            );
            return Err(Error::bad("InvalidTag", why));
        }
    }
    Ok(tags)
}
