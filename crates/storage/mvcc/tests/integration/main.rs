//! Integration tests of `drover-mvcc`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod cleanup;
mod cold;
mod collection;
mod corruption;
mod derived;
mod durability;
mod footprint;
mod growth;
mod ingestion;
mod kill;
mod link;
mod memtables;
mod moving;
mod pace;
mod read_cost;
mod reads;
mod row_cache;
mod runs;
mod scrub;
mod sizes;
mod space;
mod spans;
mod support;
