//! Writes items in concurrent batches.
//!
//! A thread reads the files and assigns each key to one of several writers. Items with the same key are thus sent in the
//! order of the files.

use std::mem::take;

use drover_client::Reason;
use futures::future::try_join_all;
use tokio::sync::mpsc::{self, Receiver, Sender};
use xxhash_rust::xxh3::xxh3_64;

use super::export::DataFile;
use super::reader::{place, read};
use super::schema::Schema;
use super::table::Table;
use crate::error::{Context, Result, local};
use crate::monitor::{Monitor, Silent};

const WRITERS: usize = 8;
/// The limit of `BatchWriteItem`.
const BATCH_ITEMS: usize = 25;
/// Only a batch of one item may be larger.
const BATCH_BYTES: usize = 512 << 10;

struct Put {
    key: Vec<u8>,
    json: String,
    /// The file and line.
    place: String,
}

/// Returns the number of items written.
pub async fn write(table: &Table, files: Vec<DataFile>, schema: Schema, monitor: &dyn Monitor) -> Result<u64> {
    let (senders, receivers): (Vec<_>, Vec<_>) = (0..WRITERS).map(|_| mpsc::channel(1)).unzip();
    let reader = tokio::task::spawn_blocking(move || distribute(&files, &schema, &senders));
    try_join_all(receivers.into_iter().map(|batches| send(table, batches, monitor))).await?;
    reader.await.map_err(local)?
}

fn distribute(files: &[DataFile], schema: &Schema, writers: &[Sender<Vec<Put>>]) -> Result<u64> {
    let mut batches = <[Vec<Put>; WRITERS]>::default();
    let mut items = 0;
    for file in files {
        read(file, &Silent, &mut |line, item, json| {
            let put = Put { key: schema.key(&item)?, json: json.to_owned(), place: place(&file.path, line) };
            let writer = xxh3_64(&put.key) as usize % WRITERS;
            if !fits(&batches[writer], &put) {
                writers[writer].blocking_send(take(&mut batches[writer])).map_err(local)?;
            }
            batches[writer].push(put);
            items += 1;
            Ok(())
        })?;
    }
    for (writer, batch) in writers.iter().zip(batches).filter(|(_, batch)| !batch.is_empty()) {
        writer.blocking_send(batch).map_err(local)?;
    }
    Ok(items)
}

fn fits(batch: &[Put], put: &Put) -> bool {
    let bytes: usize = batch.iter().chain([put]).map(|put| put.json.len()).sum();
    let has_capacity = batch.is_empty() || (batch.len() < BATCH_ITEMS && bytes <= BATCH_BYTES);
    has_capacity && batch.iter().all(|other| other.key != put.key)
}

async fn send(table: &Table, mut batches: Receiver<Vec<Put>>, monitor: &dyn Monitor) -> Result<()> {
    while let Some(batch) = batches.recv().await {
        match table.put(&Vec::from_iter(batch.iter().map(|put| put.json.as_str()))).await {
            // The node does not say which item it refuses.
            Err(error) if error.reason == Reason::InvalidArgument => {
                for put in &batch {
                    table.put(&[&put.json]).await.with_context(|| put.place.clone())?;
                }
            }
            result => result?,
        }
        monitor.advance(batch.len() as u64);
    }
    Ok(())
}
