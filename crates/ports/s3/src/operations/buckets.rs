//! The operations on buckets. The region is ignored, so all regions have the same buckets.

use super::Call;
use crate::body::SHORT_XML_BYTES;
use crate::error::{Error, Result};
use crate::store::{self, Change};
use crate::wire::metadata::{MAX_BUCKET_TAGS, tag_set};
use crate::wire::reply::Reply;
use crate::wire::xml::Xml;

const MAX_LISTED: usize = 10_000;
const LIST_OPTIONS: [&str; 4] = ["bucket-region", "continuation-token", "max-buckets", "prefix"];
const REGION: &str = "us-east-1";

pub(super) async fn create(Call { head, body, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let mut tags = std::collections::BTreeMap::new();
    let mut has_region = false;
    if body.size != Some(0) {
        let (document, _charge) = body.document("CreateBucketConfiguration", SHORT_XML_BYTES, user.memory()).await?;
        document.allow_only(&["LocationConstraint", "Tags"])?;
        has_region = document.optional("LocationConstraint")?.is_some_and(|region| !region.is_empty());
        if document.all("Tags").next().is_some() {
            tags = tag_set(document.child("Tags")?, MAX_BUCKET_TAGS)?;
        }
    }
    // In its default region, S3 lets the owner create a bucket again. With tags, a success would hide that they were
    // not stored.
    let may_exist = !has_region && tags.is_empty();
    match storage.create_bucket(user, &head.bucket, Change::Tags(tags)).await {
        Err(store::Error::BucketExists) if may_exist => {}
        created => created?,
    }
    Ok(Reply::new(200).header("location", format!("/{}", head.bucket)))
}

pub(super) async fn delete(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    storage.delete_bucket(user, &head.bucket).await?;
    Ok(Reply::new(204))
}

pub(super) async fn head(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    storage.head_bucket(user, &head.bucket).await?;
    Ok(Reply::new(200).header("x-amz-bucket-region", REGION).header("x-amz-access-point-alias", "false"))
}

pub(super) async fn list(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let limit = head.number("max-buckets")?.map_or(MAX_LISTED, |limit| limit as usize);
    if !(1..=MAX_LISTED).contains(&limit) {
        return Err(Error::argument(format!("max-buckets must be from 1 to {MAX_LISTED}")));
    }
    let buckets = storage.list_buckets(user, head.text("prefix"), head.text("continuation-token"), limit + 1).await?;
    let mut xml = Xml::new("ListAllMyBucketsResult");
    xml.owner().open("Buckets");
    let has_options = LIST_OPTIONS.iter().any(|name| head.parameter(name).is_some());
    // Every region has every bucket.
    let region = head.parameter("bucket-region").filter(|region| !region.is_empty()).unwrap_or(REGION);
    for (name, created_ms) in buckets.iter().take(limit) {
        xml.open("Bucket").text("Name", name).time("CreationDate", *created_ms);
        xml.optional("BucketRegion", has_options.then_some(region)).close();
    }
    let next = (buckets.len() > limit).then(|| &buckets[limit - 1].0);
    Ok(xml.close().optional("ContinuationToken", next).optional("Prefix", head.parameter("prefix")).into())
}
