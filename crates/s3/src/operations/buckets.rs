//! The operations on buckets. The region is ignored, so all regions have the same buckets.

use super::Call;
use crate::body::SHORT_XML_BYTES;
use crate::error::{Error, Result};
use crate::wire::reply::Reply;
use crate::wire::xml::Xml;

const MAX_LISTED: usize = 10_000;

pub(super) async fn create(Call { head, body, user, storage, .. }: Call<'_>) -> Result<Reply> {
    if body.size != Some(0) {
        let (document, _charge) = body.document("CreateBucketConfiguration", SHORT_XML_BYTES, user.memory()).await?;
        document.allow_only(&["LocationConstraint", "Tags"])?;
        document.all("Tags").try_for_each(|tags| tags.allow_only(&[]))?;
    }
    storage.create_bucket(user, &head.bucket).await?;
    Ok(Reply::new(200).header("location", format!("/{}", head.bucket)))
}

pub(super) async fn delete(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    storage.delete_bucket(user, &head.bucket).await?;
    Ok(Reply::new(204))
}

pub(super) async fn head(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    storage.head_bucket(user, &head.bucket).await?;
    Ok(Reply::new(200).header("x-amz-bucket-region", "us-east-1"))
}

pub(super) async fn list(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let limit = head.number("max-buckets")?.map_or(MAX_LISTED, |limit| limit as usize);
    if !(1..=MAX_LISTED).contains(&limit) {
        return Err(Error::argument(format!("max-buckets must be from 1 to {MAX_LISTED}")));
    }
    let buckets = storage.list_buckets(user, head.text("prefix"), head.text("continuation-token"), limit + 1).await?;
    let mut xml = Xml::new("ListAllMyBucketsResult");
    xml.owner().open("Buckets");
    for (name, bucket) in buckets.iter().take(limit) {
        xml.open("Bucket").text("Name", name).time("CreationDate", bucket.created_ms).close();
    }
    let next = (buckets.len() > limit).then(|| &buckets[limit - 1].0);
    Ok(xml.close().optional("ContinuationToken", next).optional("Prefix", head.parameter("prefix")).into())
}
