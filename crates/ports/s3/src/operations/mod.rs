//! S3's operations. `table` lists them, and each other file has one family. The store authorizes every call.

mod absent;
mod buckets;
mod copy;
mod delete;
mod listing;
mod multipart;
mod objects;
mod settings;
mod table;

use drover_front::Session;
pub(crate) use table::Operation;
pub use table::operations;
use tokio::sync::Notify;

use crate::body::{Body, missing_length};
use crate::error::Result;
use crate::store::{self, Storage, Writer};
use crate::wire::head::RequestHead;

/// The most entries in a page of a listing, and the most keys in a batch.
const MAX_ENTRIES: usize = 1000;

/// An authenticated request.
pub(crate) struct Call<'a> {
    pub head: &'a RequestHead,
    pub body: Body<'a>,
    pub user: &'a Session,
    pub storage: &'a Storage,
    pub max_object_bytes: u64,
    pub is_tls: bool,
    /// Notified when a long copy has passed its checks. The port may then send the status 200 before the result.
    pub accepted: &'a Notify,
}

impl Call<'_> {
    /// Authorizes and starts the write of the request's object or part.
    async fn writer(&self, size: Option<u64>) -> Result<Writer> {
        let size = size.ok_or_else(missing_length)?;
        if size > self.max_object_bytes || size + self.other_parts(size).await? > self.max_object_bytes {
            return Err(store::Error::TooLarge.into());
        }
        Ok(self.storage.writer(self.user, &self.head.path()?, self.head.parameter("uploadId"), size).await?)
    }

    /// The total size of an upload's other parts, so that an oversized upload fails early. To save the read, this
    /// returns zero until the part's number times its `size` exceeds the limit.
    async fn other_parts(&self, size: u64) -> Result<u64> {
        let Some(id) = self.head.parameter("uploadId") else { return Ok(0) };
        let number = crate::wire::range::part_number(self.head)?;
        if size.saturating_mul(number.into()) <= self.max_object_bytes {
            return Ok(0);
        }
        let (_, parts, _) = Box::pin(self.storage.list_parts(self.user, &self.head.path()?, id, 0, usize::MAX)).await?;
        Ok(parts.iter().filter(|part| part.number != number).map(|part| part.blob.size).sum())
    }
}

fn page_size(head: &RequestHead, parameter: &str) -> Result<usize> {
    Ok(head.number(parameter)?.map_or(MAX_ENTRIES, |size| MAX_ENTRIES.min(size as usize)))
}
