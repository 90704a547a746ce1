//! Integration tests of `drover-wire`.

#![cfg_attr(clippy, allow(deprecated, reason = "uses the released types"))]
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod cases;
mod coverage;
mod golden;
