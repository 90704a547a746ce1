//! Fuzz entry points and seed inputs for this crate's private decoders. Not part of the API.

use std::path::Path;

use crate::{Config, Sources};

/// Whether the bytes are a configuration file.
///
/// # Panics
/// If an error has an empty message.
pub fn configuration(bytes: &[u8]) -> bool {
    let Ok(text) = crate::file::decode(bytes) else { return false };
    match Config::from_text(Some((Path::new("drover.toml"), &text)), &Sources::default()) {
        Ok(_) => true,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    }
}

/// Seeds for [`configuration`].
pub fn configurations() -> Vec<Vec<u8>> {
    let small = r#"
[node]
id = 1
data_dir = "d"
memory = "90%"
[cluster]
id = "0123456789abcdef0123456789abcdef"
[raft]
heartbeat_ms = 50
[bootstrap]
nodes = [{ id = 1, grpc = "127.0.0.1:7400", admin = "127.0.0.1:7401" }]
groups = [{ id = 1, replicas = [1] }]
routes = [{ start = "", end = "m", group = 1 }, { start = "m", group = 1 }]
"#;
    vec![small.into()]
}
