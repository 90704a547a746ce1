//! Integration tests of `drover-client`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod calls;
mod error_page;
