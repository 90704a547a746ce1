use bytes::Bytes;
use drover_types::{Entry, Error, Interval, ScanLimits, Timestamp};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::{KeyValue, ScanRequest};
use drover_wire::{decode_version, encode_key_range};
use futures::Stream;

use crate::drive::malformed;
use crate::request::read_options;
use crate::{Class, Client};

/// The parameters of a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanQuery {
    /// The key range to scan.
    pub interval: Interval,
    /// The snapshot for all pages. `None` uses the latest snapshot when the first page is read.
    pub at: Option<Timestamp>,
    /// Scans in descending key order.
    pub reverse: bool,
    /// Omits the values.
    pub keys_only: bool,
    /// Only counts rows. Pages have no entries.
    pub count_only: bool,
    /// Maximum total number of rows. Zero means no limit.
    pub limit: u64,
    /// Per-page limits. Zero uses the server's limit.
    pub page: ScanLimits,
}

impl ScanQuery {
    /// A forward scan of the latest values in `interval`.
    pub fn new(interval: Interval) -> Self {
        Self {
            interval,
            at: None,
            reverse: false,
            keys_only: false,
            count_only: false,
            limit: 0,
            page: ScanLimits::default(),
        }
    }

    /// Reads the snapshot at `at`.
    #[must_use]
    pub fn at(self, at: Timestamp) -> Self {
        Self { at: Some(at), ..self }
    }

    /// Scans in descending key order.
    #[must_use]
    pub fn reverse(self) -> Self {
        Self { reverse: true, ..self }
    }

    /// Omits the values.
    #[must_use]
    pub fn keys_only(self) -> Self {
        Self { keys_only: true, ..self }
    }

    /// Only counts rows. Pages have no entries.
    #[must_use]
    pub fn count_only(self) -> Self {
        Self { count_only: true, ..self }
    }

    /// Returns at most `rows` rows in total. Zero means no limit.
    #[must_use]
    pub fn limit(self, rows: u64) -> Self {
        Self { limit: rows, ..self }
    }

    /// Limits each page to `rows` rows and `bytes` bytes of keys and values. Zero uses the server's limit.
    #[must_use]
    pub fn page(self, rows: u64, bytes: u64) -> Self {
        Self { page: ScanLimits { rows, bytes }, ..self }
    }
}

/// One page of a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// Rows in scan order. May be empty even if more pages follow.
    pub entries: Vec<Entry>,
    /// Number of rows in this page. Also set for count-only scans.
    pub count: u64,
    /// The snapshot timestamp.
    pub read_ts: Timestamp,
}

/// A running scan. It does not prefetch, and the deadline applies to each page.
#[derive(Debug)]
pub struct Scan {
    client: Client,
    query: ScanQuery,
    cursor: Bytes,
    rows: u64,
    finished: bool,
}

impl Scan {
    pub(crate) fn new(client: Client, query: ScanQuery) -> Self {
        Self { client, query, cursor: Bytes::new(), rows: 0, finished: false }
    }

    /// Fetches the next page, or returns `None` after the last.
    ///
    /// # Errors
    /// Always definite. The scan keeps its position, so calling this again retries the same page.
    pub async fn next_page(&mut self) -> Result<Option<Page>, Error> {
        if self.finished {
            return Ok(None);
        }
        self.fetch().await.map(Some)
    }

    /// Fetches the page at `cursor`, or the first one. Also returns the cursor of the next page, if there is one.
    pub(crate) async fn page_at(mut self, cursor: Option<Bytes>) -> Result<(Page, Option<Bytes>), Error> {
        self.cursor = cursor.unwrap_or_default();
        let page = self.fetch().await?;
        Ok((page, (!self.finished).then_some(self.cursor)))
    }

    async fn fetch(&mut self) -> Result<Page, Error> {
        // Cursors are opaque, so route by the bound where the scan starts. A wrong guess costs a hop.
        let key = match self.query.interval.end().as_key() {
            Some(end) if self.query.reverse => end.clone(),
            _ => self.query.interval.start().clone(),
        };
        let Answer::Scan(response) = self.client.read(self.request()?, key).await? else {
            return Err(malformed(Class::Read, "an unexpected response to a scan"));
        };
        let page = decode_page(response.entries, response.count, response.read_ts)?;
        self.advance(&page, response.cursor);
        Ok(page)
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.finished
    }

    fn request(&self) -> Result<Call, Error> {
        let ScanQuery { interval, at, reverse, keys_only, count_only, limit, page } = &self.query;
        let left = limit - self.rows.min(*limit);
        let limit_rows = [left, page.rows].into_iter().filter(|rows| *rows != 0).min().unwrap_or(0);
        Ok(Call::Scan(ScanRequest {
            range: Some(encode_key_range(interval)),
            reverse: *reverse,
            keys_only: *keys_only,
            count_only: *count_only,
            limit_rows,
            limit_bytes: page.bytes,
            cursor: self.cursor.clone(),
            options: read_options(*at)?,
        }))
    }

    fn advance(&mut self, page: &Page, cursor: Bytes) {
        self.rows += page.count;
        if self.query.at.is_none() {
            self.client.inner.observe_timestamp(page.read_ts);
        }
        self.finished = cursor.is_empty() || (self.query.limit != 0 && self.rows >= self.query.limit);
        self.cursor = cursor;
    }

    /// Converts the scan into a stream of rows. The stream ends after the first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<Entry, Error>> + Send {
        futures::stream::try_unfold((self, Vec::new().into_iter()), |(mut scan, mut rows)| async move {
            loop {
                if let Some(entry) = rows.next() {
                    return Ok(Some((entry, (scan, rows))));
                }
                match scan.next_page().await? {
                    Some(page) => rows = page.entries.into_iter(),
                    None => return Ok(None),
                }
            }
        })
    }
}

fn decode_page(entries: Vec<KeyValue>, count: u64, read_ts: u64) -> Result<Page, Error> {
    let entries = entries
        .into_iter()
        .map(|row| {
            let version = row.version.ok_or_else(|| malformed(Class::Read, "a row without a version"))?;
            Ok(Entry { key: row.key, version: decode_version(version) })
        })
        .collect::<Result<_, Error>>()?;
    Ok(Page { entries, count, read_ts: Timestamp::from_raw(read_ts) })
}
