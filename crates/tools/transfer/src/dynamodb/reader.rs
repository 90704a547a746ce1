//! Reads a data file one item at a time, and compares it with its manifest.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use drover_aws::dynamotypes::{Error, Item, item_from_text};
use drover_types::escape_controls;
use encoding_rs::{Encoding, UTF_8};
use flate2::bufread::MultiGzDecoder;
use md5::{Digest, Md5};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::export::DataFile;
use super::scan;
use crate::Monitor;
use crate::error::{Context, Result, ensure, input};

/// The JSON of an item can be many times its 400 KB. This much still fits a request.
pub const MAX_LINE_BYTES: usize = 15 << 20;
pub const DAMAGED: &str = "the file is damaged or incomplete";
/// This much of a file shows its format.
const START_BYTES: u64 = 4096;
const GZIP_SIGNATURE: &[u8] = b"\x1f\x8b";
const NOT_TEXT: &str = "this is neither UTF-8 nor gzip; convert or unpack the file";
const EXPECTED: &str = r#"expected one item per line, such as {"Item":{"id":{"S":"a"}}}"#;

/// Passes each item to `each`, with its line number and its text. Advances `monitor` by the size of the file.
///
/// For a scan, returns whether the file has its last page.
pub fn read(
    file: &DataFile,
    monitor: &dyn Monitor,
    each: &mut dyn FnMut(u64, Item, &str) -> Result<()>,
) -> Result<Option<bool>> {
    let path = &file.path;
    let mut items = 0;
    let opened = File::open(path).with_context(|| format!("cannot open {path:?}"))?;
    let mut source = Checksummed { source: opened, md5: Md5::new(), monitor };
    let mut each_text = |number: u64, text: &str| {
        items += 1;
        each(number, parse_item(text)?, text)
    };
    let has_end = {
        let mut rest = decompressed(path, &mut source)?;
        let mut start = Vec::new();
        (&mut rest).take(START_BYTES).read_to_end(&mut start).with_context(|| format!("{path:?}: {DAMAGED}"))?;
        let (head, _) = UTF_8.decode_with_bom_removal(&start);
        if scan::recognizes(head.as_bytes()) {
            // A scan is parsed as a stream of bytes, so its byte-order mark is skipped instead of decoded.
            let mark_bytes = Encoding::for_bom(&start).map_or(0, |(_, bytes)| bytes);
            let text = &mut BufReader::new(Read::chain(&start[mark_bytes..], rest));
            Some(scan::read(path, text, &mut each_text)?)
        } else {
            let text = &mut BufReader::new(Read::chain(start.as_slice(), rest));
            for_each_line(path, text, &mut |number, line| each_text(number, item_text(line)?))?;
            None
        }
    };
    if let Some(expected) = &file.expected {
        let count = expected.item_count;
        let checksum = &expected.md5_checksum;
        let md5 = BASE64_STANDARD.encode(source.md5.finalize());
        ensure!(items == count, "{path:?} has {items} items, but the manifest says {count}; download it again");
        ensure!(
            md5 == *checksum,
            "{path:?} has the MD5 {md5:?}, but the manifest says {checksum:?}; download it again"
        );
    }
    Ok(has_end)
}

pub fn decompressed<'a>(path: &Path, source: &'a mut dyn Read) -> Result<Box<dyn BufRead + 'a>> {
    let mut source = BufReader::new(source);
    // A browser may decompress a download and keep its name.
    let is_gzip = source.fill_buf().with_context(|| format!("cannot read {path:?}"))?.starts_with(GZIP_SIGNATURE);
    Ok(if is_gzip { Box::new(BufReader::new(MultiGzDecoder::new(source))) } else { Box::new(source) })
}

/// Passes each line that is not blank to `each`, with its number. An error names the file and the line.
pub fn for_each_line(path: &Path, text: &mut dyn BufRead, each: &mut dyn FnMut(u64, &str) -> Result<()>) -> Result<()> {
    let mut buffer = Vec::new();
    for number in 1.. {
        let Some(line) = next_line(text, &mut buffer).with_context(|| place(path, number))? else { break };
        let line = line.trim_ascii_end();
        if !line.is_empty() {
            each(number, line).with_context(|| place(path, number))?;
        }
    }
    Ok(())
}

pub fn place(path: &Path, line: u64) -> String {
    format!("{path:?}, line {line}")
}

fn next_line<'a>(text: &mut dyn BufRead, buffer: &'a mut Vec<u8>) -> Result<Option<Cow<'a, str>>> {
    buffer.clear();
    let read = text.take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', buffer);
    let bytes = read.context(DAMAGED)?;
    ensure!(bytes <= MAX_LINE_BYTES, "the line is longer than {} MiB; {EXPECTED}", MAX_LINE_BYTES >> 20);
    // Concatenated files have a byte-order mark at the start of a later line too.
    let (line, is_malformed) = UTF_8.decode_with_bom_removal(buffer);
    ensure!(!is_malformed && !line.contains('\0'), "{NOT_TEXT}");
    Ok((bytes > 0).then_some(line))
}

pub fn parse_json<'a, T: Deserialize<'a>>(line: &'a str) -> Result<T> {
    ensure!(!line.starts_with("$ion"), "this is Amazon Ion; export the table as DYNAMODB_JSON");
    serde_json::from_str(line).map_err(|error| {
        let why = error.to_string().replace(" at line 1 ", " at ");
        input(format!("invalid JSON: {why}; each line must be one whole object, as `jq -c` prints it"))
    })
}

fn item_text(line: &str) -> Result<&str> {
    // The AWS CLI's other formats start like this.
    let is_plain = line.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '-');
    ensure!(!is_plain || line.bytes().any(|byte| byte < b'\t'), "{EXPECTED}, or a scan with `--output json`");
    let object = parse_json::<&RawValue>(line)?.get();
    let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(object) else { return Err(input(EXPECTED)) };
    ensure!(!fields.contains_key("Keys"), "this is an incremental export; only a full export can be imported");
    Ok(fields.get("Item").copied().filter(|_| fields.len() == 1).ok_or_else(|| input(EXPECTED))?.get())
}

fn parse_item(text: &str) -> Result<Item> {
    item_from_text(text).map_err(|error| {
        let is_untyped = matches!(error, Error::Serialization(_));
        let advice = if is_untyped { r#"; values must be DynamoDB JSON, such as {"S":"a"}"# } else { "" };
        input(format!("{:.300}{advice}", escape_controls(&error.to_string(), &[])))
    })
}

/// Computes the MD5 of what is read, and reports it as progress.
struct Checksummed<'a> {
    source: File,
    md5: Md5,
    monitor: &'a dyn Monitor,
}

impl Read for Checksummed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.source.read(buffer)?;
        self.md5.update(&buffer[..bytes]);
        self.monitor.advance(bytes as u64);
        Ok(bytes)
    }
}
