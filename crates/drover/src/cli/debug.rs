//! `drover debug bundle`: one archive with what a bug report needs.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;
use clap::Subcommand;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use super::{Exit, Global, Output, health, notice, status};

const BLOCK_BYTES: usize = 512;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Archive all nodes' status, settings, metrics and recent warnings
    ///
    /// The archive has no values, tokens or private keys. It has addresses, paths, and the names of users, keyspaces
    /// and queues, and an error message in it may name a key.
    Bundle {
        /// The file to create [default: drover-bundle-TIME.tar.gz]
        file: Option<PathBuf>,
    },
}

pub async fn run(global: &Global, Command::Bundle { file }: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let now = chrono::DateTime::<chrono::Utc>::from(SystemTime::now());
    let path = file.unwrap_or_else(|| format!("drover-bundle-{}.tar.gz", now.format("%Y%m%dT%H%M%SZ")).into());
    let client = global.connect_cluster().await?;
    let (report, nodes) = tokio::join!(health::fetch(&client), client.diagnostics());
    let report = report?;
    let mut files = vec![
        ("health.json".to_owned(), serde_json::to_string_pretty(&report.health)?),
        ("status.json".to_owned(), serde_json::to_string_pretty(&status::to_json(&report))?),
    ];
    let mut missing = Vec::from_iter(nodes.as_ref().err().map(|error| format!("all nodes: {}", error.message)));
    for node in nodes.into_iter().flatten() {
        let texts = [("settings", node.settings), ("metrics", node.metrics), ("warnings", node.warnings)];
        match node.error.is_empty() {
            true => files.extend(texts.map(|(name, text)| (format!("node-{}/{name}.txt", node.node_id), text))),
            false => missing.push(format!("node {} ({}): {}", node.node_id, node.grpc_address, node.error)),
        }
    }
    files.push(("missing.txt".to_owned(), missing.iter().flat_map(|line| [line.as_str(), "\n"]).collect()));
    create(&path, &files, now.timestamp()).with_context(|| format!("cannot create {}", path.display()))?;
    missing.iter().for_each(|line| notice(&format!("warning: no report from {line}")));
    let text = format!("wrote {}", path.display());
    global.print(output, &text, json!({ "file": path.to_string_lossy(), "missing": missing }))?;
    Ok(Exit::Done)
}

/// Writes a new tar archive that only its owner can read, or leaves none.
fn create(path: &Path, files: &[(String, String)], unix_seconds: i64) -> io::Result<()> {
    let mut archive = GzEncoder::new(Vec::new(), Compression::default());
    for (name, text) in files {
        archive.write_all(&header(&format!("drover-bundle/{name}"), text.len(), unix_seconds))?;
        archive.write_all(text.as_bytes())?;
        archive.write_all(&[0; BLOCK_BYTES][..text.len().next_multiple_of(BLOCK_BYTES) - text.len()])?;
    }
    archive.write_all(&[0; 2 * BLOCK_BYTES])?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(&archive.finish()?).inspect_err(|_| drop(std::fs::remove_file(path)))
}

/// A POSIX ustar header: name, mode, owner, group, size, time, checksum, type, link and magic.
fn header(name: &str, bytes: usize, unix_seconds: i64) -> Vec<u8> {
    let start = format!("{name:\0<100}{:07o}\0{:07o}\0{:07o}\0{bytes:011o}\0{unix_seconds:011o}\0", 0o600, 0, 0);
    let with = |checksum: &str| format!("{start}{checksum:8}0{:\0<100}ustar\0{:\0<249}", "", "00");
    with(&format!("{:06o}\0", with("").bytes().map(u32::from).sum::<u32>())).into_bytes()
}
