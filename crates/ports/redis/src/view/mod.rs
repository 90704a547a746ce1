//! The [`View`] through which tools list, read and revert Redis keys (`docs/internals/design/0034-objects.md`).

mod read;
mod revert;

use bytes::Bytes;
use drover_kit::adapter::Txn;
use drover_kit::objects::{Object, ObjectEntry, Page, Revert, RevertedObject, Snapshot, View};
use drover_types::{Interval, Reason};
use futures::TryFutureExt;
use futures::future::BoxFuture;

use crate::rows::{name_of, next_meta_key};
use crate::{Context, Db, Error, Result};

const PAGE_ROWS: usize = 1024;
static CONTEXT: std::sync::LazyLock<Context> = std::sync::LazyLock::new(Context::default);

type Call<'a, T> = BoxFuture<'a, drover_kit::objects::Result<T>>;

/// The keys of a database.
pub fn view() -> &'static dyn View {
    &Keys
}

struct Keys;

impl View for Keys {
    fn list<'a>(&'a self, snapshot: &'a Snapshot, rows: Interval, limit: usize) -> Call<'a, Page<Object>> {
        Box::pin(read::list(snapshot, rows, limit).map_err(native))
    }

    fn read<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        name: Bytes,
        _: Option<Bytes>,
        cursor: Option<Bytes>,
        limit: usize,
    ) -> Call<'a, Option<(Object, Page<ObjectEntry>)>> {
        Box::pin(read::read(snapshot, name, cursor, limit).map_err(native))
    }

    fn history_row<'a>(&'a self, snapshot: &'a Snapshot, name: Bytes, _: Option<Bytes>) -> Call<'a, Bytes> {
        Box::pin(async move { db(&mut snapshot.txn()).meta_row(&name).await.map_err(native) })
    }

    fn revert<'a>(&'a self, revert: &'a Revert, cursor: Option<Bytes>) -> Call<'a, Page<RevertedObject>> {
        Box::pin(revert::step(revert, cursor).map_err(native))
    }
}

pub(crate) fn native(error: Error) -> drover_types::Error {
    match error {
        Error::Cluster(error) => error,
        Error::Redis(line) => drover_types::Error::definite(Reason::FailedPrecondition, line),
    }
}

fn db(txn: &mut Txn) -> Db<'_> {
    Db::new(txn, &CONTEXT)
}

/// Scans one page of `range`. Returns the row key and the name of each Redis key in it, and where to continue. The
/// scanned elements stay in the transaction's cache.
async fn metas(txn: &mut Txn, range: &Interval) -> Result<Page<(Bytes, Bytes)>> {
    let (rows, rest) = txn.page(range.clone(), false, PAGE_ROWS).await?;
    let mut metas = Vec::new();
    for (key, _) in rows {
        if let Some(name) = name_of(&key) {
            metas.push((key, db(txn).whole_name(name).await?));
        }
    }
    Ok((metas, rest.and_then(|rest| next_meta_key(rest.start())).filter(|next| range.contains(next))))
}
