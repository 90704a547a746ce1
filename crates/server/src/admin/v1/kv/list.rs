//! Lists a prefix like a directory. The scan jumps over each folder, so its cost does not depend on what is inside.

use std::time::{Duration, Instant};

use axum::response::Response;
use bytes::Bytes;
use drover_coordinator::cursor::Cursor;
use drover_front::Page;
use drover_report::json::Key;
use drover_types::{End, Entry, Interval, KeyspaceId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::Store;
use super::fields::{KeyVersion, QueryKey};
use crate::admin::call::Call;
use crate::admin::error::ApiError;
use crate::admin::v1::fields::{InQuery, limit};

/// The keys of one scan. All but the first may be in one folder, and thus wasted.
const SCAN_ROWS: u32 = 32;
/// A page ends early after this time, or with this many bytes of names.
const PAGE_TIME: Duration = Duration::from_secs(2);
const NAME_BYTES: usize = 128 << 10;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    #[param(inline)]
    prefix: Option<QueryKey>,
    /// Ends the name of a folder; `/` by default. If it is empty, there are no folders.
    #[param(inline)]
    separator: Option<QueryKey>,
    #[param(default = "default")]
    keyspace: Option<String>,
    /// `next` of the previous page.
    #[param(inline)]
    start: Option<QueryKey>,
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<u32>,
}

#[derive(Default, Serialize, ToSchema)]
struct Listing {
    /// Whole prefixes, which end with the separator.
    folders: Vec<Key>,
    /// Without their values.
    keys: Vec<KeyVersion>,
    /// Null on the last page. Each page is a snapshot of its own.
    next: Option<Key>,
}

/// List the keys and folders under a prefix
///
/// Leaves out what the caller may not read.
#[utoipa::path(get, path = "/v1/kv/list", params(ListQuery), responses((status = OK, body = Listing)))]
pub async fn list_keys(call: Call, query: InQuery<ListQuery>) -> Result<Response, ApiError> {
    let query = query?.0;
    let mut walk = Walk {
        whole: Interval::prefix(query.prefix.unwrap_or_default().0),
        separator: query.separator.map_or("/".into(), |separator| separator.0),
        position: End::Key(query.start.unwrap_or_default().0),
        rows_left: limit(query.limit.unwrap_or(100), 1_000)?,
        bytes: 0,
        listing: Listing::default(),
    };
    let store = Store::open(call, query.keyspace.as_deref()).await?;
    let readable = readable_parts(&store, &walk.whole).await?;
    let _names = store.call.session.memory().receive(NAME_BYTES)?;
    let began = Instant::now();
    let mut snapshot = None;
    while let Some(part) = walk.next_part(&readable) {
        if walk.is_full() || (snapshot.is_some() && began.elapsed() > PAGE_TIME) {
            walk.listing.next = Some(Key(part.start().clone()));
            break;
        }
        let mut scan = store.first_keys(part.clone(), SCAN_ROWS, snapshot);
        let Page { entries, read_ts, .. } = store.reader().page(&mut scan).await?;
        snapshot = Some(read_ts);
        walk.add(entries, scan.cursor.as_ref().map(Cursor::start_of).transpose()?.map_or(part.end().clone(), End::Key));
    }
    Ok(store.call.json(&walk.listing))
}

/// The parts of `whole` that the caller may read. If there are none, returns `whole`, whose scan then says why.
async fn readable_parts(store: &Store, whole: &Interval) -> Result<Vec<Interval>, ApiError> {
    let permissions = store.call.session.caller().refreshed_permissions().await?;
    let map = store.call.coordinator().routes().current();
    // A grant on a keyspace covers its old prefix too, where a scan fails once that is refused.
    let is_refused = |part: &Interval| {
        let mut refused = map.keyspaces().prefixed().filter(|one| one.refuse).filter_map(|one| one.prefix.clone());
        store.keyspace == KeyspaceId::DEFAULT && refused.any(|prefix| Interval::prefix(prefix).covers(part))
    };
    let parts: Vec<_> = permissions.keys.of(store.keyspace).read.clip(whole).filter(|part| !is_refused(part)).collect();
    Ok(if parts.is_empty() { vec![whole.clone()] } else { parts })
}

/// Turns scanned keys into one page.
struct Walk {
    whole: Interval,
    separator: Bytes,
    /// All lower keys are done.
    position: End,
    rows_left: u32,
    bytes: usize,
    listing: Listing,
}

impl Walk {
    fn next_part(&self, readable: &[Interval]) -> Option<Interval> {
        let rest = Interval::new(self.position.as_key()?.clone(), End::Unbounded).ok()?;
        readable.iter().find_map(|part| part.intersection(&rest))
    }

    fn is_full(&self) -> bool {
        self.rows_left == 0 || self.bytes >= NAME_BYTES
    }

    /// Adds the result of a scan that has reached `scanned`.
    fn add(&mut self, entries: Vec<Entry>, scanned: End) {
        for Entry { key, version } in entries {
            if self.position.is_above(&key) {
                continue;
            }
            if self.is_full() {
                self.position = End::Key(key);
                return;
            }
            let folder = self.folder_bytes(&key);
            // A copy, because the key may keep its whole page in memory.
            let name = Bytes::copy_from_slice(&key[..folder.unwrap_or(key.len())]);
            self.rows_left -= 1;
            self.bytes += name.len();
            if folder.is_some() {
                self.position = Interval::prefix(name.clone()).end().clone();
                self.listing.folders.push(Key(name));
            } else {
                self.listing.keys.push(KeyVersion::without_value(name, &version));
            }
        }
        self.position = scanned.max(self.position.clone());
    }

    /// The length of the folder that contains `key`, if any does.
    fn folder_bytes(&self, key: &[u8]) -> Option<usize> {
        let at = (self.whole.start().len()..key.len()).find(|at| key[*at..].starts_with(&self.separator))?;
        (!self.separator.is_empty()).then_some(at + self.separator.len())
    }
}
