//! Integration tests of `drover`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod command_line;
mod data_files;
mod dev;
mod memory;
mod short_commands;
mod terminal;
