//! Integration tests of `drover-migrator`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod moves;
mod support;
