//! Golden bytes for every message that clients and nodes of different versions exchange.
//!
//! `golden.txt` has one `Message/variant: bytes` line per case. Never change a line. Remove one only when no supported
//! version sends that message.

use std::collections::BTreeMap;

use crate::cases::{Case, all};

/// The names and bytes in `golden.txt`, in file order.
fn golden() -> Vec<(String, Vec<u8>)> {
    let lines = include_str!("golden.txt").lines();
    lines
        .map(|line| {
            let (name, digits) = line.split_once(": ").unwrap_or((line.trim_end_matches(':'), ""));
            let pairs = digits.as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).unwrap());
            (name.to_owned(), pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect())
        })
        .collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn every_message_encodes_to_its_golden_bytes() {
    let golden: BTreeMap<String, Vec<u8>> = golden().into_iter().collect();
    let mut wrong = String::new();
    for Case { name, bytes, .. } in all() {
        if golden.get(name) != Some(&bytes) {
            wrong += &format!("{name}: {}\n", hex(&bytes));
        }
    }
    assert!(wrong.is_empty(), "these encodings differ from golden.txt:\n{wrong}");
}

#[test]
fn golden_bytes_decode_to_the_expected_messages() {
    let cases: BTreeMap<&str, Case> = all().into_iter().map(|case| (case.name, case)).collect();
    for (name, bytes) in golden() {
        let case = cases.get(name.as_str()).unwrap_or_else(|| panic!("{name} is in golden.txt and has no case"));
        (case.read)(&bytes);
    }
}

#[test]
fn golden_bytes_cover_every_field_and_enum_value() {
    let mut seen = crate::coverage::Seen::default();
    for (name, bytes) in golden() {
        seen.walk(name.split('/').next().unwrap(), &bytes);
    }
    let missing = seen.missing();
    assert!(missing.is_empty(), "no golden case covers {missing:#?}");
}
