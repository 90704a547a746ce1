//! Integration tests of `drover-server`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod admin;
mod lifecycle;
mod new_port;
