//! Lists, reads and reverts S3's objects for `drover objects`, `drover revert` and the console. An object is named
//! `bucket/key`, and its data is read in consecutive pieces. Buckets and uploads are not shown.

mod revert;

use bytes::Bytes;
use drover_kit::objects::{Content, ObjectEntry, Page, Revert, RevertedObject, Snapshot, View, attribute, bad_cursor};
use drover_types::{Interval, Reason};
use futures::future::BoxFuture;

use crate::store::reader::{Piece, pieces};
use crate::store::{Error, Object, Path, Result, objects};

type Call<'a, T> = BoxFuture<'a, drover_kit::objects::Result<T>>;

/// The view of an S3 keyspace.
pub fn view() -> &'static dyn View {
    &Objects
}

struct Objects;

impl View for Objects {
    fn list<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        rows: Interval,
        limit: usize,
    ) -> Call<'a, Page<drover_kit::objects::Object>> {
        call(async move {
            let (page, rest) = snapshot.txn().page(rows, false, limit).await?;
            let objects = page.iter().map(|(name, row)| Ok(describe(name, &Object::from_summary(&row.value)?)));
            Ok((objects.collect::<Result<_>>()?, rest.map(|rest| rest.start().clone())))
        })
    }

    /// Returns one chunk. The cursor is an offset.
    fn read<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        name: Bytes,
        _: Option<Bytes>,
        cursor: Option<Bytes>,
        _: usize,
    ) -> Call<'a, Option<Content>> {
        call(async move {
            let Some(path) = Path::of_row(&name) else { return Ok(None) };
            let Some(object) = objects::find(&mut snapshot.txn(), &path).await? else { return Ok(None) };
            let offset = cursor.map_or(Ok([0; 8]), |cursor| cursor[..].try_into()).map_err(|_| bad_cursor())?;
            let offset = u64::from_be_bytes(offset);
            let first = pieces(object.blobs.clone(), offset..object.size).next();
            let value = match first {
                Some(piece) => fetch(snapshot, &piece).await?,
                None if offset == 0 => object.inline.clone(),
                None => return Err(bad_cursor().into()),
            };
            let next = Some(offset + value.len() as u64).filter(|next| *next < object.size);
            let entries = vec![ObjectEntry { value, ..ObjectEntry::default() }];
            Ok(Some((describe(&name, &object), (entries, next.map(|next| next.to_be_bytes().to_vec().into())))))
        })
    }

    fn history_row<'a>(&'a self, _: &'a Snapshot, name: Bytes, _: Option<Bytes>) -> Call<'a, Bytes> {
        call(async move { Ok(valid_path(&name)?.row()) })
    }

    fn revert<'a>(&'a self, revert: &'a Revert, cursor: Option<Bytes>) -> Call<'a, Page<RevertedObject>> {
        call(revert::step(revert, cursor))
    }
}

/// Converts the error of a future.
fn call<'a, T>(future: impl Future<Output = Result<T>> + Send + 'a) -> Call<'a, T> {
    Box::pin(async move {
        future.await.map_err(|error| match error {
            Error::Cluster(error) => error,
            other => {
                let message = format!("the object's rows are incomplete ({other:?}); delete it, or restore a backup");
                drover_types::Error::definite(Reason::Internal, message)
            }
        })
    })
}

async fn fetch(snapshot: &Snapshot, piece: &Piece) -> Result<Bytes> {
    let session = snapshot.attachment.bind(&snapshot.session);
    let chunk = session.reader(snapshot.attachment.id(), None).at(snapshot.at).get(piece.row.clone()).await?;
    piece.cut(chunk.map(|chunk| chunk.value))
}

fn valid_path(name: &[u8]) -> Result<Path> {
    Path::of_row(name).ok_or_else(|| {
        let name = String::from_utf8_lossy(name);
        let message = format!("{name:.100} cannot name an object; write BUCKET/KEY, with a key of up to 1,024 bytes");
        drover_types::Error::definite(Reason::InvalidArgument, message).into()
    })
}

fn describe(name: &[u8], object: &Object) -> drover_kit::objects::Object {
    let mut attributes = vec![attribute("etag", &object.digests.etag)];
    for (header, value) in &object.metadata.headers {
        attributes.push(attribute(&header.replace('-', "_"), String::from_utf8_lossy(value)));
    }
    attributes.extend(object.metadata.tags.iter().map(|(tag, value)| attribute(&format!("tag_{tag}"), value)));
    let name = Bytes::copy_from_slice(name);
    let length = Some(object.size);
    drover_kit::objects::Object { name, kind: "object".into(), length, attributes, ..Default::default() }
}
