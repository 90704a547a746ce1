//! Integration tests of `drover-model`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod adoption;
mod blind;
mod callers;
mod expiry;
mod guards;
mod healing;
mod history;
mod identity;
mod ingestion;
mod latest;
mod links;
mod move_model;
mod proven;
mod recovery;
mod revisions;
mod rows;
mod tables;
mod vote_counts;
