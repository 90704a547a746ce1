//! Overwrites a standby's rows. The follower is the only writer, so there are no client writes to preserve.

use drover_client::{Error, Reason, Timestamp};
use futures::TryStreamExt;

use super::write::is_stale;
use crate::cluster::{backoff, is_temporary};
use crate::plan::batch::Batch;
use crate::{Cluster, Read, Row};

/// Makes the interval of `batch` hold its rows and no others. Returns the snapshot of the last write.
pub async fn compare(cluster: &dyn Cluster, batch: &Batch) -> Result<Timestamp, Error> {
    let mut is_equal = vec![false; batch.rows.len()];
    let mut pages = cluster.read(Read::new(batch.interval.clone(), cluster.now().await?, None));
    // Delete extra keys page by page, because the interval may hold any number of them.
    while let Some(page) = pages.try_next().await? {
        let mut deletions = Vec::new();
        for found in page {
            match batch.rows.binary_search_by(|row| row.key.cmp(&found.key)) {
                Ok(index) => is_equal[index] = batch.position(&found).is_some(),
                Err(_) => deletions.push(Row { value: None, expire_at: None, ..found }),
            }
        }
        if !deletions.is_empty() {
            overwrite(cluster, &deletions).await?;
        }
    }
    let differing = batch.rows.iter().zip(is_equal).filter(|(_, is_equal)| !is_equal).map(|(row, _)| row.clone());
    overwrite(cluster, &Vec::from_iter(differing)).await
}

/// Writes rows, and deletes the keys of those that have no value or have expired. Returns the last snapshot.
///
/// Each transaction reads the keys that it writes. An attempt with an unknown outcome therefore conflicts with its
/// retry, and cannot commit late and overwrite the rows of a later backup.
pub async fn overwrite(cluster: &dyn Cluster, mut rows: &[Row]) -> Result<Timestamp, Error> {
    let mut limit = rows.len();
    let mut pauses = backoff();
    loop {
        let snapshot = cluster.now().await?;
        let (next, rest) = rows.split_at(limit.min(rows.len()));
        let current = |row: &Row| Row { value: row.value.clone().filter(|_| row.is_live_at(snapshot)), ..row.clone() };
        let writes: Vec<_> = next.iter().map(current).collect();
        let written = if writes.is_empty() { Ok(()) } else { cluster.replace(snapshot, &writes).await };
        match written {
            Ok(()) if rest.is_empty() => return Ok(snapshot),
            Ok(()) => {
                rows = rest;
                pauses = backoff();
            }
            Err(error) if error.reason == Reason::BatchTooLarge && next.len() > 1 => limit = next.len() / 2,
            Err(error) => match pauses.next().filter(|_| is_temporary(&error) || is_stale(error.reason)) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return Err(error),
            },
        }
    }
}
