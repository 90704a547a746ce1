//! Finds the data files of an export, and what its manifests say about them.
//!
//! | file | contents |
//! |---|---|
//! | `manifest-summary.json` | the format, the type and the number of items |
//! | `manifest-files.json` | one line for each data file: its S3 key, number of items and MD5 |
//! | `data/*.json.gz` | one line for each item |

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use encoding_rs::UTF_8;
use serde::Deserialize;

use super::reader::{decompressed, for_each_line, parse_json};
use crate::error::{Context, Result, ensure, input};

const SUMMARY: &str = "manifest-summary.json";
const FILES: &str = "manifest-files.json";
const MAX_SUMMARY_BYTES: u64 = 1 << 20;

pub struct DataFile {
    pub path: PathBuf,
    pub bytes: u64,
    pub expected: Option<Entry>,
}

/// A line of `manifest-files.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub item_count: u64,
    /// Of the compressed file, in base64.
    pub md5_checksum: String,
    data_file_s3_key: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    item_count: u64,
    output_format: String,
    export_type: Option<String>,
}

impl DataFile {
    fn new(path: PathBuf, expected: Option<Entry>) -> Result<Self> {
        let metadata = path.metadata().with_context(|| format!("cannot open {path:?}"))?;
        ensure!(metadata.is_file(), "{path:?} is not a regular file, and the import reads its input twice");
        Ok(Self { path, bytes: metadata.len(), expected })
    }
}

/// The data files that the arguments name, in order.
pub fn find(paths: &[PathBuf]) -> Result<Vec<DataFile>> {
    let mut files = Vec::new();
    for path in paths {
        match path.parent() {
            Some(directory) if path.ends_with(SUMMARY) || path.ends_with(FILES) => files.extend(listed(directory)?),
            _ if path.join(SUMMARY).exists() || path.join(FILES).exists() => files.extend(listed(path)?),
            _ if path.is_dir() => files.extend(unlisted(path)?),
            _ => files.push(DataFile::new(path.clone(), None)?),
        }
    }
    let mut seen = BTreeSet::new();
    for DataFile { path, .. } in &files {
        ensure!(seen.insert(path.canonicalize()?), "{path:?} is named twice");
    }
    Ok(files)
}

fn listed(directory: &Path) -> Result<Vec<DataFile>> {
    let summary = directory.join(SUMMARY);
    let manifest = directory.join(FILES);
    let total = read_summary(&summary).with_context(|| format!("{summary:?}"))?.item_count;
    let mut files = Vec::new();
    let mut items = 0u64;
    let mut source = File::open(&manifest).with_context(|| format!("cannot open {manifest:?}"))?;
    for_each_line(&manifest, &mut decompressed(&manifest, &mut source)?, &mut |_, line| {
        let entry: Entry = serde_json::from_value(parse_json(line)?)?;
        // The key starts with the bucket's prefix, which a download need not keep.
        let name =
            Path::new(&entry.data_file_s3_key).file_name().ok_or_else(|| input("dataFileS3Key names no file"))?;
        let path = directory.join("data").join(name);
        ensure!(path.exists(), "{path:?} is missing; download the whole export, and leave its files compressed");
        items = items.saturating_add(entry.item_count);
        files.push(DataFile::new(path, Some(entry))?);
        Ok(())
    })?;
    ensure!(items == total, "{manifest:?} lists {items} items, but {SUMMARY} says {total}; download both again");
    Ok(files)
}

fn read_summary(path: &Path) -> Result<Summary> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_SUMMARY_BYTES).read_to_end(&mut bytes)?;
    let (text, ..) = UTF_8.decode(&bytes);
    let summary: Summary = serde_json::from_str(&text)?;
    let format = &summary.output_format;
    let kind = summary.export_type.as_deref().unwrap_or("FULL_EXPORT");
    ensure!(format == "DYNAMODB_JSON", "the format is {format:?}; export the table as DYNAMODB_JSON");
    ensure!(kind == "FULL_EXPORT", "the type is {kind:?}; only a full export can be imported");
    Ok(summary)
}

fn unlisted(directory: &Path) -> Result<Vec<DataFile>> {
    let mut paths = BTreeSet::new();
    for entry in directory.read_dir().with_context(|| format!("cannot list {directory:?}"))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        // macOS adds a hidden companion to each file that it copies.
        if !name.starts_with('.') && (name.ends_with(".json") || name.ends_with(".json.gz")) {
            paths.insert(entry.path());
        }
    }
    ensure!(
        !paths.is_empty(),
        "{directory:?} has no {SUMMARY} and no .json.gz or .json file; name the directory AWSDynamoDB/EXPORT_ID"
    );
    paths.into_iter().map(|path| DataFile::new(path, None)).collect()
}
