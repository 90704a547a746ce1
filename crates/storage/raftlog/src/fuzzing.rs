//! Fuzzing entry points for this crate's private decoders. Not part of the API.

use bytes::Bytes;
use drover_rafttypes::{CommandBytes, Entry, Payload, Vote, decode_log_id, decode_vote};
use drover_wire::proto::storage::v1 as pb;

use crate::engine::{mark, torn};
use crate::record::{
    Records, Window, entry_from_record, vote_from_record, vote_to_record, window_from_record, window_to_record,
};

/// Whether the bytes are a record of any kind.
///
/// # Panics
/// If a decoded record does not round-trip.
pub fn record(bytes: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(bytes);
    let entry = entry_from_record(bytes.clone()).is_ok_and(|entry| {
        let records = Records::encode(std::slice::from_ref(&entry));
        let again: Vec<_> = records.iter().map(|(index, record)| (index, entry_from_record(record))).collect();
        assert_eq!(again, [(entry.log_id.index, Ok(entry))]);
        true
    });
    let vote = vote_from_record(bytes.clone()).is_ok_and(|vote| {
        assert_eq!(vote_from_record(vote_to_record(&vote).into()), Ok(vote));
        true
    });
    let window = window_from_record(bytes).is_ok_and(|window| {
        assert_eq!(window_from_record(window_to_record(&window).into()), Ok(window));
        true
    });
    entry || vote || window
}

/// Seed inputs: one record of each kind.
pub fn records() -> Vec<Vec<u8>> {
    let log_id = decode_log_id(&pb::LogId { term: 2, index: 300 });
    let entry = Entry { log_id, payload: Payload::Normal(CommandBytes("ab".into())) };
    let vote: Vote = decode_vote(&pb::Vote { term: 7, node_id: 3, committed: true });
    let window = Window { purged: None, first: 300, last: Some(log_id), committed: Some(log_id) };
    let entries = Records::encode(&[entry]);
    let entries = entries.iter().map(|(_, record)| record.to_vec());
    entries.chain([vote_to_record(&vote), window_to_record(&window)]).collect()
}

/// Whether the bytes are a valid `DURABLE` file.
pub fn mark(bytes: &[u8]) -> bool {
    mark::is_mark(bytes)
}

/// Seed inputs: a `DURABLE` file.
pub fn marks() -> Vec<Vec<u8>> {
    vec![mark::example()]
}

/// Whether a log file is classified as intact or torn rather than corrupt. Also checks a copy with valid checksums,
/// because random input would rarely get past them.
///
/// # Panics
/// If the reported corruption is out of bounds or is not the first in the file.
pub fn tail(bytes: &[u8]) -> bool {
    let mut checksummed = bytes.to_vec();
    torn::write_checksums(&mut checksummed, FILE_NUMBER);
    undamaged(&checksummed);
    undamaged(bytes)
}

fn undamaged(bytes: &[u8]) -> bool {
    let first = torn::first_invalid_offset(bytes, FILE_NUMBER);
    match torn::check(bytes, FILE_NUMBER) {
        Ok(()) => true,
        Err(damage) => {
            assert!(damage.offset < damage.next_intact && damage.next_intact < bytes.len(), "{damage:?}");
            assert_eq!(first, Some(damage.offset));
            false
        }
    }
}

/// Seed inputs: a log file with two batches, and one whose second batch is torn.
pub fn tails() -> Vec<Vec<u8>> {
    let intact = torn::build_file(&[b"first", b"second"], FILE_NUMBER);
    let torn = intact[..intact.len() - 3].to_vec();
    vec![intact, torn]
}

/// The file number, which is an input to the checksums.
const FILE_NUMBER: u32 = 1;
