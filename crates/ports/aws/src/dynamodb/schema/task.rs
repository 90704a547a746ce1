//! The row that marks an unfinished change: a stamp of 20 bytes, and the key at which the backfill continues.
//!
//! Each write has a new stamp. A node thus notices when another one stops working on the task, or takes it over.

use bytes::Bytes;
use drover_kit::adapter::{Result, Txn};

use crate::dynamodb::{errors, rows};

pub(super) type Stamp = [u8; 20];

pub(super) struct Task {
    pub stamp: Stamp,
    /// Empty before the first step.
    pub position: Bytes,
}

impl Task {
    pub fn decode(value: &Bytes) -> Result<Self> {
        let (stamp, position) = value.split_first_chunk().ok_or_else(|| errors::corrupt("backfill position"))?;
        Ok(Self { stamp: *stamp, position: value.slice_ref(position) })
    }

    pub async fn read(txn: &mut Txn, table: &str) -> Result<Option<Self>> {
        txn.get(&rows::task(table)).await?.map(|row| Self::decode(&row.value)).transpose()
    }

    pub fn write(txn: &mut Txn, table: &str, position: &[u8]) -> Result<Stamp> {
        let stamp = txn.unique_id();
        txn.put(rows::task(table), [&stamp[..], position].concat().into(), None)?;
        Ok(stamp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let task = Task::decode(&"01234567890123456789key".into()).unwrap();
        assert_eq!((&task.stamp, task.position), (b"01234567890123456789", Bytes::from("key")));
        assert!(Task::decode(&"short".into()).is_err());
    }
}
