//! Writes histories in Jepsen's format, one EDN map per line.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result};
use drover_checkers::history::{Event, Process};
use serde_json::Value;

/// Writes a history.
///
/// # Errors
/// If the file cannot be written.
pub fn save(path: &Path, events: &[Event]) -> Result<()> {
    let file = std::fs::File::create(path).with_context(|| path.display().to_string())?;
    let mut file = std::io::BufWriter::new(file);
    for event in events {
        writeln!(file, "{}", line(event))?;
    }
    Ok(file.flush()?)
}

/// Formats an event as an EDN map.
pub fn line(event: &Event) -> String {
    let mut out = String::new();
    let Event { index, time, kind, f, value, .. } = event;
    let process = match event.process {
        Process::Client(number) => number.to_string(),
        Process::Nemesis(_) => ":nemesis".to_owned(),
    };
    let _ = write!(out, "{{:index {index}, :time {time}, :type :{}, :process {process}, ", kind.as_str());
    out.push_str(":f ");
    name(&mut out, f);
    out.push_str(", :value ");
    match f.as_str() {
        "txn" => transaction(&mut out, value),
        _ => term(&mut out, value),
    }
    if let Some(workload) = &event.workload {
        out.push_str(", :workload ");
        name(&mut out, workload);
    }
    if let Some(node) = event.node {
        let _ = write!(out, ", :node \"n{node}\"");
    }
    if let Some(ts) = event.ts {
        let _ = write!(out, ", :ts {ts}");
    }
    if let Some(error) = &event.error {
        out.push_str(", :error ");
        text(&mut out, error);
    }
    out.push('}');
    out
}

/// Writes a transaction. Each micro-operation starts with a keyword.
fn transaction(out: &mut String, value: &Value) {
    let Some(operations) = value.as_array() else { return term(out, value) };
    out.push('[');
    for (n, operation) in operations.iter().enumerate() {
        out.push_str(if n == 0 { "[" } else { " [" });
        for (place, part) in operation.as_array().into_iter().flatten().enumerate() {
            match part.as_str() {
                Some(operation) if place == 0 => name(out, operation),
                _ => {
                    out.push(' ');
                    term(out, part);
                }
            }
        }
        out.push(']');
    }
    out.push(']');
}

fn term(out: &mut String, value: &Value) {
    match value {
        Value::Null => out.push_str("nil"),
        Value::Bool(yes) => drop(write!(out, "{yes}")),
        Value::Number(number) => drop(write!(out, "{number}")),
        Value::String(string) => text(out, string),
        Value::Array(items) => {
            out.push('[');
            for (n, item) in items.iter().enumerate() {
                if n > 0 {
                    out.push(' ');
                }
                term(out, item);
            }
            out.push(']');
        }
        Value::Object(fields) => {
            out.push('{');
            for (n, (key, field)) in fields.iter().enumerate() {
                out.push_str(if n == 0 { "" } else { ", " });
                match key.parse::<u64>() {
                    // With leading zeros, the key could collide with another number.
                    Ok(number) if number.to_string() == *key => out.push_str(key),
                    _ => name(out, key),
                }
                out.push(' ');
                term(out, field);
            }
            out.push('}');
        }
    }
}

fn text(out: &mut String, string: &str) {
    out.push('"');
    for c in string.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ => out.push(c),
        }
    }
    out.push('"');
}

/// Writes a name as a keyword if possible, else as a string. Clojure rejects a whole file for one invalid keyword.
fn name(out: &mut String, name: &str) {
    if is_keyword(name) {
        out.push(':');
        out.push_str(name);
    } else {
        text(out, name);
    }
}

/// Whether every EDN reader accepts `name` as a keyword. Slashes are only sometimes valid, so store keys stay strings.
fn is_keyword(name: &str) -> bool {
    let is_sign = |c: char| c.is_ascii_alphanumeric() || "-_.+*!?".contains(c);
    name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(is_sign)
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder, Type};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use serde_json::{Map, json};

    use super::*;

    #[test]
    fn events_are_written_as_jepsen_writes_them() {
        let recorder = Recorder::new();
        let who = ClientInfo { process: 3, workload: "append", node: Some(2), in_keyspace: false };
        recorder.invoke(&who, "txn", json!([["r", "x", null], ["append", "y", 4]]));
        recorder.nemesis("start-kill", json!({"nodes": [1, 2], "why": "a \"leader\""}));
        let lost =
            Completion { kind: Type::Info, value: json!([["r", "x", null]]), ts: None, error: Some("late\n".into()) };
        recorder.end(&who, "txn", lost);
        let mut history = recorder.history();
        history.iter_mut().for_each(|event| event.time = 5);
        let lines: Vec<String> = history.iter().map(line).collect();
        let expect = [
            r#"{:index 0, :time 5, :type :invoke, :process 3, :f :txn, :value [[:r "x" nil] [:append "y" 4]], :workload :append, :node "n2"}"#,
            r#"{:index 1, :time 5, :type :info, :process :nemesis, :f :start-kill, :value {:nodes [1 2], :why "a \"leader\""}}"#,
            r#"{:index 2, :time 5, :type :info, :process 3, :f :txn, :value [[:r "x" nil]], :workload :append, :node "n2", :error "late\n"}"#,
        ];
        assert_eq!(lines, expect);
    }

    #[test]
    fn invalid_keywords_are_written_as_strings() {
        let table = [
            ("read_ts", ":read_ts"),
            ("long-fork", ":long-fork"),
            ("7", "7"),
            ("007", r#""007""#),
            ("c/mono/000000", r#""c/mono/000000""#),
            ("set/b", r#""set/b""#),
            ("7.sst", r#""7.sst""#),
            ("a b", r#""a b""#),
            ("", r#""""#),
        ];
        for (key, expect) in table {
            let mut out = String::new();
            term(&mut out, &json!({ key: 1 }));
            assert_eq!(out, format!("{{{expect} 1}}"));
        }
    }

    /// The keywords of a line, without their colons.
    fn keywords(line: &str) -> Vec<String> {
        let mut outside = String::new();
        let mut signs = line.chars();
        let mut is_text = false;
        while let Some(c) = signs.next() {
            match c {
                '"' => is_text = !is_text,
                '\\' if is_text => drop(signs.next()),
                _ if is_text => {}
                _ => outside.push(c),
            }
        }
        let words = outside.split(|c: char| c.is_whitespace() || "{}[],".contains(c));
        words.filter_map(|word| word.strip_prefix(':')).map(str::to_owned).collect()
    }

    /// Whether Clojure accepts a keyword: one name, or two joined by a slash, neither starting with a digit.
    fn is_read(keyword: &str) -> bool {
        let names: Vec<&str> = keyword.split('/').collect();
        let begins_well = |name: &&str| name.starts_with(|c: char| !c.is_ascii_digit());
        names.len() <= 2 && names.iter().all(begins_well) && !keyword.contains([':', ';', '\\', '@', '^', '`', '~'])
    }

    #[test]
    fn arbitrary_names_produce_valid_edn() {
        const SIGNS: [char; 20] =
            ['a', 'n', 'Z', '0', '7', '/', '-', '.', '_', ':', ';', '"', '\\', ' ', '\n', 'é', '{', ']', '#', '@'];
        let mut rng = StdRng::seed_from_u64(1);
        let mut draw = || -> String {
            let length = rng.random_range(0..5);
            (0..length).map(|_| SIGNS[rng.random_range(0..SIGNS.len())]).collect()
        };
        let recorder = Recorder::new();
        for _ in 0..2_000 {
            let fields: Map<String, Value> = (0..3).map(|_| (draw(), json!(draw()))).collect();
            recorder.nemesis(&draw(), fields.into());
            recorder.nemesis("txn", json!([[draw(), draw(), null]]));
        }
        let lines: Vec<String> = recorder.history().iter().map(line).collect();
        let found: Vec<String> = lines.iter().flat_map(|line| keywords(line)).collect();
        let wrong: Vec<&String> = found.iter().filter(|keyword| !is_read(keyword)).collect();
        assert!(wrong.is_empty() && found.len() > lines.len() * 8, "{wrong:?}");
        adya::History::from_edn(&lines.join("\n")).unwrap();
    }

    #[test]
    fn adya_reads_the_edn_output() {
        let recorder = Recorder::new();
        let who = ClientInfo { process: 0, workload: "append", node: None, in_keyspace: false };
        for n in 1..=2u64 {
            recorder.invoke(&who, "txn", json!([["append", "x", n], ["r", "x", null]]));
            recorder.nemesis("start-kill", json!(null));
            let seen: Vec<u64> = (1..=n).collect();
            recorder.end(&who, "txn", Completion::ok(json!([["append", "x", n], ["r", "x", seen]])));
        }
        let text: String = recorder.history().iter().map(|event| line(event) + "\n").collect();
        let history = adya::History::from_edn(&text).unwrap();
        let report = adya::check(&history, adya::Workload::ListAppend, &adya::Opts::default());
        assert_eq!(report.valid, adya::Valid::True);
    }
}
