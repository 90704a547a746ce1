//! Integration tests of `drover-server`.

#![cfg_attr(clippy, allow(deprecated, reason = "uses the released types"))]
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod admin;
mod lifecycle;
mod new_port;
