//! Integration tests of `drover-client`.

#![cfg_attr(clippy, allow(deprecated, reason = "uses the released types"))]
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod calls;
mod error_page;
