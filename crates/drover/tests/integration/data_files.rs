//! `load` and `dump` on files as people save them.

use std::process::Command;

use crate::memory::Memory;

/// Runs a shell line in which `drover` talks to `endpoint`. Returns the exit code, the output and the errors.
fn sh(endpoint: impl ToString, line: &str) -> (i32, String, String) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", &format!("drover() {{ \"$0\" \"$@\"; }}; {line}"), env!("CARGO_BIN_EXE_drover")]);
    let ended = command.current_dir(&dir).env("DROVER_ENDPOINTS", endpoint.to_string()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (ended.status.code().unwrap(), text(ended.stdout), text(ended.stderr))
}

#[test]
fn a_dry_run_needs_no_cluster_and_escapes_the_rows() {
    let (code, out, err) = sh("nonsense", r"printf 'a;\033\nbad\n' >A.CSV; drover load A.CSV --dry-run");
    assert_eq!((code, &*out), (5, "line 1: a\t\\x1b\n1 of 2 rows would be written, 1 malformed\n"), "{err}");
}

#[test]
fn a_refused_file_writes_nothing_and_a_refused_pipe_reports_its_rows() {
    let server = Memory::start();
    for (load, report, count) in [
        ("drover load a.csv", "nothing was written", "0\n"),
        ("drover load - --format csv <a.csv", "nothing was written", "0\n"),
        ("cat a.csv | drover load - --format csv", "2 rows were written", "2\n"),
    ] {
        let (code, _, err) = sh(server, &format!(r#"printf 'a,1\nb,2\nc,"3\nd,4\n' >a.csv; {load}"#));
        assert!(code == 5 && err.contains(report) && err.contains("line 3: a quote"), "{err}");
        assert_eq!(sh(server, "drover kv count").1, count);
    }
    let (code, out, _) = sh(server, r"printf 'a,0\nb,0\na,1\nc,3\n' | drover load - --format csv --verify");
    assert_eq!((code, &*out), (1, "3 keys compared: 1 missing, 1 different; 0 malformed lines\n"));
}

#[test]
fn a_lost_write_is_reported_as_unknown_and_later_rows_are_not_sent() {
    let server = Memory::start_losing("lost");
    let (code, _, err) =
        sh(server, r"printf 'a,1\nlost,2\nc,3\n' | drover load - --format csv --parallel 1 --timeout 5s");
    assert!(code == 3 && err.contains("complete before line 2; 1 more rows may have been written"), "{err}");
    assert_eq!(sh(server, "drover kv count").1, "1\n");
}

#[test]
fn a_csv_dump_refuses_formulas_unless_they_are_guarded_or_kept_raw() {
    let server = Memory::start();
    assert_eq!(sh(server, r"printf 'a,=1+1\nb,-5\n' | drover load - --format csv").0, 0);
    let (code, out, err) = sh(server, "drover dump -o a.csv; code=$?; ls; exit $code");
    assert_eq!((code, &*out), (5, ""), "{err}");
    assert!(["the key a has", "--spreadsheet", "--raw"].iter().all(|part| err.contains(part)), "{err}");
    assert_eq!(sh(server, "drover dump --format csv --raw").1, "\"a\",\"=1+1\"\n\"b\",\"-5\"\n");
    assert_eq!(sh(server, "drover dump --format csv --prefix b").1, "\"b\",\"-5\"\n");
    assert_eq!(sh(server, "drover dump").1, "a\t\\x3d1+1\nb\t-5\n");
    let (_, out, err) = sh(server, "drover dump --spreadsheet");
    assert!(out == "\"a\",\"'=1+1\"\n\"b\",\"-5\"\n" && !err.contains("formula"), "{out}{err}");
    assert_eq!(sh(server, "drover dump --spreadsheet | drover load - --spreadsheet --verify").0, 0);
    assert!(sh(server, "drover dump --spreadsheet | drover load - --format csv --dry-run").1.contains("a\t'=1+1"));
    assert_eq!(sh(server, "drover dump --spreadsheet --format jsonl").0, 2);
    assert_eq!(sh(server, "drover dump --raw --format tsv").0, 2);
}

#[test]
fn the_flags_that_a_refusal_names_load_the_file() {
    for (name, text, flag, rows) in [
        ("a.csv", r"apple,19,90\n", "--value-column 2", "apple\t19\n"),
        ("a.tsv", r"# Stock\n#sku\tcount\na\t1\n", "--comments", "a\t1\n"),
        ("a.tsv", r"# a\t1\n", "--no-comments", "# a\t1\n"),
        ("a.jsonl", r#"{"key":"a","value":1,"ttl":60}"#, "--drop-expiry", "a\t1\n"),
    ] {
        let server = Memory::start();
        let load = format!("printf '{text}' >{name}; drover load {name}");
        let (code, _, err) = sh(server, &load);
        assert!(code == 5 && err.contains("nothing was written") && err.contains(flag), "{err}");
        assert_eq!(sh(server, &format!("{load} {flag} >&2 && drover scan")).1, rows);
    }
}

#[test]
fn repeated_keys_are_reported_in_every_format() {
    for (format, text) in [
        ("csv", r"a,1\nb,2\na,3"),
        ("tsv", r"a\t1\nb\t2\na\t3"),
        ("json", r#"{"a":1,\n"b":2,\n"a":3}"#),
        ("jsonl", r#"{"key":"a","value":1}\n{"key":"b","value":2}\n{"key_hex":"61","value":3}"#),
    ] {
        let server = Memory::start();
        let (code, _, err) = sh(server, &format!("printf '{text}' | drover load - --format {format}"));
        assert!(code == 0 && err.contains("line 3: the key a is repeated; 1 key(s)"), "{err}");
        assert_eq!(sh(server, "drover scan").1, "a\t3\nb\t2\n");
    }
}

#[test]
fn a_large_unsorted_file_has_the_results_and_messages_of_a_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("rows.csv");
    let file = path.display();
    let row = |row: usize| format!("k{},{}\n", row * 37 % 140, format!("{row:04}").repeat(16_000));
    let text = (0..150).map(row).collect::<String>() + "bad\nk0,drover-lock/1 x\n";
    let server = Memory::start();

    std::fs::write(&path, format!("{text}open,\"\n")).unwrap();
    let (code, _, err) = sh(server, &format!("drover load {file}"));
    assert!(code == 5 && err.starts_with("error: nothing was written: line 153: a quote"), "{err}");
    assert_eq!(sh(server, "drover kv count").1, "0\n");

    std::fs::write(&path, text).unwrap();
    let sorted = sh(server, &format!("drover load {file}"));
    let summary = "150 of 152 rows written, 1 malformed, 1 skipped (lock)";
    assert_eq!(sorted.1, format!("{summary}; used transactions\n"), "{}", sorted.2);
    let piped = sh(Memory::start(), &format!("cat {file} | drover load - --format csv"));
    assert_eq!(piped, (sorted.0, format!("{summary}\n"), sorted.2));
    let verified = sh(server, &format!("drover load {file} --verify"));
    assert_eq!(verified.1, "140 keys compared: 0 missing, 0 different; 1 malformed lines\n");
}

#[test]
#[ignore = "deep tier"]
fn a_file_that_exceeds_the_memory_loads_with_and_without_a_temporary_directory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("rows.tsv");
    let file = path.display();
    let row = |row: usize| format!("k{row:02}\t{}\n", format!("{row:04}").repeat(250_000));
    std::fs::write(&path, (0..72).rev().map(row).collect::<String>()).unwrap();
    for (directory, warns) in [(".", false), ("missing", true)] {
        let server = Memory::start();
        let (code, out, err) = sh(server, &format!("export TMPDIR={directory}; drover load {file} && ls -A"));
        let method = if warns { "" } else { "; used transactions" };
        assert_eq!((code, out), (0, format!("72 of 72 rows written, 0 malformed{method}\n")), "{err}");
        assert_eq!(err.contains("cannot sort the file in \"missing\""), warns, "{err}");
        assert_eq!(err.is_empty(), !warns, "{err}");
        assert_eq!(sh(server, &format!("drover load {file} --verify")).0, 0);
    }
}
