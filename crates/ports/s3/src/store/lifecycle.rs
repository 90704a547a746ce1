//! Aborts the incomplete multipart uploads that are overdue under their bucket's lifecycle rules.
//!
//! Every node with an S3 port scans for them. The aborting transaction validates the bucket's row, so it cannot commit
//! after a rule change that would keep the upload.

use std::time::Duration;

use bytes::Bytes;
use drover_front::Session;
use drover_kit::adapter::{Purpose, Txn};
use drover_types::Interval;
use tokio::time::sleep;

use super::keys::{self, UploadKeys};
use super::{Bucket, Path, Result, Storage, load, now_ms, records, uploads};

const DAY_MS: u64 = 86_400_000;
/// The mean time between a node's walks over the buckets.
const INTERVAL: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

impl Bucket {
    /// When an upload to `key` is aborted, and the id of the rule. As on AWS, that is at midnight in UTC.
    fn abort_of(&self, key: &str, upload_id: &str) -> Option<(u64, &str)> {
        let rules = self.settings.as_ref()?.lifecycle.as_ref()?.rules.iter();
        let rules = rules.filter(|rule| rule.is_enabled && key.starts_with(rule.prefix.as_deref().unwrap_or_default()));
        let rule = rules.min_by_key(|rule| rule.days)?;
        Some(((UploadKeys::created_ms(upload_id)? / DAY_MS + 1 + u64::from(rule.days)) * DAY_MS, &rule.id))
    }

    /// The keys of the upload with this row, if it is to be aborted by `now_ms`.
    fn overdue(&self, row: &[u8], now_ms: u64) -> Option<UploadKeys> {
        let (name, id) = keys::split_upload(row)?;
        let (due_ms, _) = self.abort_of(Path::of_row(&name)?.key(), id)?;
        UploadKeys::new(&name, id).ok().filter(|_| due_ms <= now_ms)
    }
}

impl Storage {
    /// When a lifecycle rule will abort this upload, in Unix milliseconds, and the id of that rule.
    pub async fn abort_date(&self, user: &Session, path: &Path, upload_id: &str) -> Result<Option<(u64, String)>> {
        let bucket = self.head_bucket(user, path.bucket()).await?;
        Ok(bucket.abort_of(path.key(), upload_id).map(|(due_ms, rule)| (due_ms, rule.to_owned())))
    }

    pub(super) async fn follow_lifecycles(&self) {
        loop {
            let walked = self.abort_overdue().await;
            let walked =
                walked.inspect_err(|error| tracing::debug!(?error, "failed to apply lifecycle rules; retrying"));
            sleep(if walked.is_ok() { INTERVAL } else { RETRY_PAUSE }.mul_f64(rand::random_range(0.5..1.5))).await;
        }
    }

    async fn abort_overdue(&self) -> Result<()> {
        let session = self.store.attachment().background();
        let mut scan = self.reader(&session).scan(Interval::prefix(keys::BUCKETS));
        let mut ruled = Vec::new();
        loop {
            for entry in self.reader(&session).page(&mut scan).await?.entries {
                // A damaged row must not stop the rules of other buckets.
                let Ok(bucket) = records::decode::<Bucket>(&entry.version.value) else { continue };
                if bucket.settings.is_some_and(|settings| settings.lifecycle.is_some()) {
                    ruled.push(String::from_utf8_lossy(&entry.key[keys::BUCKETS.len()..]).into_owned());
                }
            }
            if scan.cursor.is_none() {
                break;
            }
        }
        let mut result = Ok(());
        for name in ruled {
            result = result.and(self.abort_overdue_in(&session, &name).await);
        }
        result
    }

    async fn abort_overdue_in(&self, session: &Session, name: &str) -> Result<()> {
        let bucket = self.head_bucket(session, name).await?;
        let mut scan = self.reader(session).scan(keys::uploads(&keys::objects(name)));
        scan.keys_only = true;
        loop {
            let page = self.reader(session).page(&mut scan).await?;
            let now_ms = page.read_ts.physical().unix_ms();
            for entry in page.entries.into_iter().filter(|entry| bucket.overdue(&entry.key, now_ms).is_some()) {
                let rows = vec![entry.key, keys::bucket(name)];
                self.run(session, rows.clone(), rows, |txn, rows| Box::pin(abort(txn, &rows[0], &rows[1]))).await?;
            }
            if scan.cursor.is_none() {
                return Ok(());
            }
        }
    }
}

async fn abort(txn: &mut Txn, upload_row: &Bytes, bucket_row: &Bytes) -> Result<()> {
    let bucket = load::<Bucket>(txn, bucket_row).await?;
    let Some(upload) = bucket.and_then(|bucket| bucket.overdue(upload_row, now_ms(txn))) else { return Ok(()) };
    txn.admit_as(Purpose::Frees);
    // Do not decode the row, so that a damaged upload is removed too.
    if txn.get(upload_row).await?.is_some() { uploads::discard(txn, &upload) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::records::{AbortRule, Lifecycle, Settings};

    #[test]
    fn the_earliest_enabled_rule_of_a_key_aborts_at_the_next_midnight() {
        let rules = [("all", "", true, 7), ("tmp", "tmp/", true, 1), ("off", "", false, 1)];
        let rules = rules.map(|(id, prefix, is_enabled, days)| AbortRule {
            id: id.into(),
            prefix: Some(prefix.into()),
            has_filter: true,
            is_enabled,
            days,
        });
        let lifecycle = Some(Lifecycle { rules: rules.into(), ..Lifecycle::default() });
        let bucket = Bucket { settings: Some(Settings { lifecycle, ..Settings::default() }), ..Bucket::default() };
        let id = UploadKeys::new_id(10 * DAY_MS + 5);
        assert_eq!(bucket.abort_of("a", &id), Some((18 * DAY_MS, "all")));
        let row = keys::upload(b"box/tmp/a", &id);
        assert!(bucket.overdue(&row, 12 * DAY_MS - 1).is_none() && bucket.overdue(&row, 12 * DAY_MS).is_some());
    }
}
