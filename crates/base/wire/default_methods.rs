//! Gives the methods of generated server traits a default body, so that a new RPC breaks no implementation.
//!
//! tonic's `generate_default_stubs` cannot be used: it also removes the associated stream types, which released
//! programs define.

use std::path::Path;
use std::{fs, io};

const BODY: &str = r#" { Err(tonic::Status::unimplemented("this server does not implement the method")) }"#;

/// Rewrites a file that tonic has generated.
pub fn add(file: &Path) -> io::Result<()> {
    let mut output = String::new();
    let mut is_in_signature = false;
    for line in fs::read_to_string(file)?.lines() {
        // The only other asynchronous functions are those of the clients, which start with `pub`.
        is_in_signature |= line.trim_start().starts_with("async fn ");
        match line.strip_suffix(';').filter(|_| is_in_signature) {
            Some(end) => {
                output.extend([end, BODY, "\n"]);
                is_in_signature = false;
            }
            None => output.extend([line, "\n"]),
        }
    }
    fs::write(file, output)
}
