//! Integration tests of `drover`.

#![cfg_attr(clippy, allow(deprecated, reason = "uses the released types"))]
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod command_line;
mod data_files;
mod dev;
mod memory;
mod short_commands;
mod terminal;
