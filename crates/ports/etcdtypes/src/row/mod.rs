//! How etcd's data is stored in a keyspace.
//!
//! | row | key | value |
//! |---|---|---|
//! | compaction mark | `00 00 'c'` | format, revision |
//! | import | `00 00 'i'` | the ids of the source and the run, as text |
//! | index of a lease's keys | `00 00 'k'`, lease id, stored key | empty |
//! | lease | `00 00 'l'`, lease id | [`Lease`] |
//! | clock, while there are leases | `00 00 'q'` | a protobuf message of the reaper |
//! | renewal of an open lease | `00 00 'r'`, lease id | [`Lease`]; its commit timestamp is the time of the renewal |
//! | repair | `00 00 'v'` | format, the floor that the recovery set |
//! | user key `00 rest` | `00 01 rest` | [`Envelope`] |
//! | any other user key | unchanged | [`Envelope`] |
//!
//! A lease id is 8 bytes, big-endian. A value is the format byte `01` and then varints.
//!
//! # Invariants
//!
//! - Stored keys sort as user keys do, and no range of user keys contains an internal row.
//! - No row uses Drover's own TTL, because such an expiry produces no watch event.

mod key;
mod value;

pub use key::{
    CLOCK_KEY, IMPORT_KEY, MARK_KEY, REPAIR_KEY, all_user_keys, index_key, index_range, indexed_key, lease_id,
    lease_key, lease_range, renewal_key, renewal_range, stored_key, stored_range, user_key,
};
pub use value::{Envelope, Lease, Malformed, decode_mark, encode_mark};
