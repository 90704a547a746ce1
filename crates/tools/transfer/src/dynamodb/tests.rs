//! The checks that precede the first write.

use std::fs;
use std::io::Write;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::write::GzEncoder;
use md5::{Digest, Md5};
use serde_json::json;

use super::import::{Counts, check};
use super::schema::Schema;
use super::{export, reader};
use crate::monitor::Silent;

const ITEM: &str = "{\"Item\":{\"id\":{\"S\":\"a\"}}}\n";

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn scan(items: usize, token: Option<&str>) -> String {
    format!("{:#}", json!({"Count": items, "Items": vec![json!({"id": {"S": "a"}}); items], "NextToken": token}))
}

fn count(path: &Path) -> Result<u64, String> {
    let id = json!([{"AttributeName": "id", "AttributeType": "S"}]);
    let types = json!([id[0], {"AttributeName": "rank", "AttributeType": "N"}]);
    let schema = Schema::new(&json!({"KeySchema": id, "AttributeDefinitions": types}), &json!({})).unwrap();
    let counts = export::find(&[path.to_owned()]).and_then(|files| check(&files, &schema, &Silent));
    counts.map(|counts| counts.items).map_err(|error| format!("{:#}", anyhow::Error::from(error)))
}

fn count_file(contents: &[u8]) -> Result<u64, String> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.json"), contents).unwrap();
    count(dir.path())
}

#[test]
fn compression_and_line_endings_do_not_change_the_items() {
    let windows = format!("\u{feff}{0}\r\n\r\n{0}", ITEM.trim());
    for contents in [ITEM.repeat(2).into(), gzip(ITEM).repeat(2), gzip(&windows), windows.into()] {
        assert_eq!(count_file(&contents), Ok(2));
    }
    assert_eq!([count_file(b""), count_file(&gzip(""))], [Ok(0), Ok(0)]);
}

#[test]
fn joined_files_may_each_have_a_byte_order_mark() {
    assert_eq!(count_file(format!("\u{feff}{ITEM}").repeat(2).as_bytes()), Ok(2));
}

#[test]
fn a_file_in_utf16_is_refused_with_its_cause() {
    for text in [ITEM.to_owned(), scan(1, None), "[]".to_owned()] {
        let bytes: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let error = count_file(&bytes).unwrap_err();
        assert!(error.contains("line 1: this is neither UTF-8 nor gzip"), "{error}");
    }
}

#[test]
fn a_bad_line_is_named_with_its_cause() {
    let cases = [
        (r#"{"Item":{"id""#, "at column 13"),
        (r#"{"id":"a"}"#, "expected one item per line"),
        (r#"{"Item":{"other":{"S":"a"}}}"#, "lacks the key attribute \"id\""),
        (r#"{"Item":{"id":{"N":"1"}}}"#, "has the type N"),
        (r#"{"Item":{"id":{"S":""}}}"#, "is empty"),
        (r#"{"Item":{"id":{"S":"a"},"rank":{"S":"1"}}}"#, "create the global index after"),
        (r#"{"Item":{"id":"a"}}"#, "must be DynamoDB JSON"),
        (r#"{"Keys":{},"NewImage":{}}"#, "incremental"),
        (r#"{"Items":[]}"#, "expected one item per line"),
        ("None\t2\t2", "--output json"),
        ("$ion_1_0 {Item:{}}", "Amazon Ion"),
        ("{\0}\0", "UTF-8"),
        (&ITEM.replace('a', &"a".repeat(500_000)), "size"),
        (&"[".repeat(100_000), "EOF while parsing"),
        (&" ".repeat(reader::MAX_LINE_BYTES + 1), "longer than 15 MiB"),
    ];
    for (line, cause) in cases {
        let error = count_file(format!("{ITEM}\n{line}").as_bytes()).unwrap_err();
        assert!(error.contains("a.json\", line 3: ") && error.contains(cause), "{error}");
    }
}

#[test]
fn a_line_with_one_wrong_byte_is_one_item_or_a_printable_error() {
    let item = r#"{"id":{"S":"\u001b"},"rank":{"N":"-1e2"},"m":{"M":{"\u001b":{"L":[{"BS":["YQ=="]}]}}}}"#;
    assert_survives_a_wrong_byte(format!(r#"{{"Item":{item}}}"#).as_bytes());
    assert_survives_a_wrong_byte(format!(r#"{{"Items":[{item}],"Count":1}}"#).as_bytes());
}

fn assert_survives_a_wrong_byte(line: &[u8]) {
    assert_eq!(count_file(line), Ok(1));
    for (at, byte) in (0..line.len()).flat_map(|at| b"\0\x1b\xff\"\\[}9".map(|byte| (at, byte))) {
        let mut line = line.to_vec();
        line[at] = byte;
        match count_file(&line) {
            Ok(items) => assert_eq!(items, 1),
            Err(error) => assert!(error.contains("line 1: ") && !error.contains(char::is_control), "{error:?}"),
        }
    }
}

#[test]
fn every_truncation_of_a_compressed_file_or_a_scan_is_refused() {
    for whole in [gzip(&ITEM.repeat(3)), gzip(&scan(200, None)), scan(2, None).into()] {
        for length in 1..whole.len() {
            assert!(count_file(&whole[..length]).is_err(), "{length}");
        }
    }
}

#[test]
fn an_export_must_match_its_manifests() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("data")).unwrap();
    assert!(count(dir.path()).unwrap_err().contains("has no manifest-summary.json"));
    let [summary_path, files_path, data_path] =
        ["manifest-summary.json", "manifest-files.json", "data/a.json.gz"].map(|name| dir.path().join(name));
    let summary = r#"{"itemCount":1,"outputFormat":"DYNAMODB_JSON","exportType":"FULL_EXPORT"}"#;
    let md5 = BASE64_STANDARD.encode(Md5::digest(gzip(ITEM)));
    let files = json!({"itemCount": 1, "md5Checksum": md5, "dataFileS3Key": "x/data/a.json.gz"}).to_string();
    let cases = [
        (&data_path, gzip(&ITEM.replace('a', "b")), "has the MD5"),
        (&data_path, Vec::new(), "has 0 items, but the manifest says 1"),
        (&files_path, Vec::new(), "lists 0 items"),
        (&files_path, files.replace("a.json", "../b.json").into(), "data/b.json.gz\" is missing"),
        (&summary_path, summary.replace("DYNAMODB_JSON", "ION").into(), "the format is \"ION\""),
        (&summary_path, summary.replace("FULL", "INCREMENTAL").into(), "only a full export"),
    ];
    for (path, damaged, cause) in cases {
        fs::write(&summary_path, summary).unwrap();
        fs::write(&files_path, &files).unwrap();
        fs::write(&data_path, gzip(ITEM)).unwrap();
        assert_eq!([count(dir.path()), count(&summary_path)], [Ok(1), Ok(1)]);
        fs::write(path, damaged).unwrap();
        let error = count(dir.path()).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn only_ttls_and_earlier_items_explain_another_count() {
    let agrees = |stored, was_empty| Counts { items: 5, expiring: 1 }.compare(stored, was_empty).agrees();
    assert_eq!([3, 4, 5, 6].map(|stored| agrees(stored, true)), [false, true, true, false]);
    assert_eq!([3, 6].map(|stored| agrees(stored, false)), [false, true]);
}

#[test]
fn a_scan_is_read_in_any_layout_if_it_has_its_last_page() {
    let whole = scan(2, None);
    let first = scan(1, Some("next"));
    let compact: serde_json::Value = whole.parse().unwrap();
    let windows = format!("\u{feff}{}\r\n", whole.replace('\n', "\r\n"));
    for text in [compact.to_string(), compact["Items"].to_string(), windows, format!("{first}\n{}", scan(1, None))] {
        assert_eq!([count_file(text.as_bytes()), count_file(&gzip(&text))], [Ok(2), Ok(2)], "{text}");
    }
    for (text, cause) in [
        (first.clone(), "last page is missing"),
        (whole.replace("id", "other"), "line 4: the item lacks"),
        (whole.replace("Items", "Other"), "missing field `Items`"),
        (format!("{whole}\nAn error occurred"), "line 17: this is not the JSON of a scan"),
        (format!("[\"{}", "a".repeat(reader::MAX_LINE_BYTES + 1)), "longer than 15 MiB"),
    ] {
        let error = count_file(text.as_bytes()).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("9.json"), first).unwrap();
    fs::write(dir.path().join("10.json"), whole).unwrap();
    assert_eq!(count(dir.path()), Ok(3));
}
