//! Integration tests of `drover-wire`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod cases;
mod golden;
mod last_release;
