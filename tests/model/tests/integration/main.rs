//! Integration tests of `drover-model`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod adoption;
mod guards;
mod history;
mod move_model;
mod recovery;
mod rows;
mod tables;
