//! Reads a data file one item at a time, and compares it with its manifest.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use drover_aws::dynamotypes::{Error, Item, item_from_text};
use drover_types::escape_controls;
use flate2::bufread::MultiGzDecoder;
use indicatif::ProgressBar;
use md5::{Digest, Md5};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::export::DataFile;
use super::scan;

pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The JSON of an item can be many times its 400 KB. This much still fits a request.
pub const MAX_LINE_BYTES: usize = 15 << 20;
pub const DAMAGED: &str = "the file is damaged or incomplete";
/// This much of a file shows its format.
const START_BYTES: u64 = 4096;
const GZIP_SIGNATURE: &[u8] = b"\x1f\x8b";
const EXPECTED: &str = r#"expected one item per line, such as {"Item":{"id":{"S":"a"}}}"#;

/// Passes each item to `each`, with its line number and its text. Advances `bar` by the size of the file.
///
/// For a scan, returns whether the file has its last page.
pub fn read(
    file: &DataFile,
    bar: &ProgressBar,
    each: &mut dyn FnMut(u64, Item, &str) -> Result<()>,
) -> Result<Option<bool>> {
    let path = &file.path;
    let mut items = 0;
    let opened = File::open(path).with_context(|| format!("cannot open {path:?}"))?;
    let mut source = Checksummed { source: bar.wrap_read(opened), md5: Md5::new() };
    let mut each_text = |number: u64, text: &str| {
        items += 1;
        each(number, parse_item(text)?, text)
    };
    let has_end = {
        let mut rest = decompressed(path, &mut source)?;
        let mut start = Vec::new();
        (&mut rest).take(START_BYTES).read_to_end(&mut start).with_context(|| format!("{path:?}: {DAMAGED}"))?;
        let start = start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&start);
        let text = &mut BufReader::new(Read::chain(start, rest));
        if scan::recognizes(start) {
            Some(scan::read(path, text, &mut each_text)?)
        } else {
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
pub fn for_each_line(
    path: &Path,
    text: &mut dyn BufRead,
    each: &mut dyn FnMut(u64, &[u8]) -> Result<()>,
) -> Result<()> {
    let mut buffer = Vec::new();
    for number in 1.. {
        match next_line(text, &mut buffer).with_context(|| place(path, number))? {
            None => break,
            Some([]) => {}
            Some(line) => each(number, line).with_context(|| place(path, number))?,
        }
    }
    Ok(())
}

pub fn place(path: &Path, line: u64) -> String {
    format!("{path:?}, line {line}")
}

fn next_line<'a>(text: &mut dyn BufRead, buffer: &'a mut Vec<u8>) -> Result<Option<&'a [u8]>> {
    buffer.clear();
    let read = text.take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', buffer);
    let bytes = read.context(DAMAGED)?;
    ensure!(bytes <= MAX_LINE_BYTES, "the line is longer than {} MiB; {EXPECTED}", MAX_LINE_BYTES >> 20);
    Ok((bytes > 0).then(|| buffer.strip_prefix(BYTE_ORDER_MARK).unwrap_or(buffer).trim_ascii_end()))
}

pub fn parse_json<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T> {
    ensure!(!line.starts_with(b"$ion"), "this is Amazon Ion; export the table as DYNAMODB_JSON");
    let text = str::from_utf8(line).ok().filter(|text| !text.contains('\0'));
    serde_json::from_str(text.context("this is neither UTF-8 nor gzip; convert or unpack the file")?).map_err(|error| {
        let why = error.to_string().replace(" at line 1 ", " at ");
        anyhow!("invalid JSON: {why}; each line must be one whole object, as `jq -c` prints it")
    })
}

fn item_text(line: &[u8]) -> Result<&str> {
    // The AWS CLI's other formats start like this.
    let is_plain = line.first().is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
    ensure!(!is_plain || line.iter().any(|byte| *byte < b'\t'), "{EXPECTED}, or a scan with `--output json`");
    let object = parse_json::<&RawValue>(line)?.get();
    let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(object) else { bail!(EXPECTED) };
    ensure!(!fields.contains_key("Keys"), "this is an incremental export; only a full export can be imported");
    Ok(fields.get("Item").copied().filter(|_| fields.len() == 1).context(EXPECTED)?.get())
}

fn parse_item(text: &str) -> Result<Item> {
    item_from_text(text).map_err(|error| {
        let is_untyped = matches!(error, Error::Serialization(_));
        let advice = if is_untyped { r#"; values must be DynamoDB JSON, such as {"S":"a"}"# } else { "" };
        anyhow!("{:.300}{advice}", escape_controls(&error.to_string(), &[]))
    })
}

struct Checksummed<R> {
    source: R,
    md5: Md5,
}

impl<R: Read> Read for Checksummed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.source.read(buffer).inspect(|bytes| self.md5.update(&buffer[..*bytes]))
    }
}
