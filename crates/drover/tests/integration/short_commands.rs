//! `put`, `get`, `del` and `scan`, and the commands that need no cluster.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;

use crate::command_line::{code, drover, err, out, run, run_with_input};
use crate::memory::Memory;

fn ok(server: SocketAddr, line: &str) -> String {
    let result = run(server, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(code(&result), 0, "{line}: {}", err(&result));
    out(&result).to_owned()
}

#[test]
fn arguments_are_literal_except_in_kv() {
    let server = Memory::start();
    let json = r#"{"a":"1\n\"2\"\\"}"#;
    for put in ["put", "kv put --raw"] {
        ok(server, &format!(r"{put} C:\new {json}"));
        assert_eq!([ok(server, r"get C:\new"), ok(server, r"kv get C:\\new")], [json; 2]);
        assert_eq!(ok(server, r"get C:\ --prefix --print-value-only"), format!("{json}\n"));
        ok(server, r"del C:\new");
        assert_eq!(code(&run(server, &["get", r"C:\new"])), 1);
    }
    ok(server, r"kv put k 1\n");
    assert_eq!(ok(server, "get k"), "1\n");
    assert_eq!(code(&run_with_input(server, &["put", "k"], b"\xff\n")), 0);
    assert_eq!(code(&run_with_input(server, &["put", "k"], b"")), 2);
    assert_eq!(ok(server, "get --hex 6b"), "ff0a\n");
    assert_eq!(code(&drover(server, &["put"]).arg(OsStr::from_bytes(b"\xff")).arg("-5").output().unwrap()), 0);
    assert_eq!(ok(server, r"kv get \xff"), "-5");
}

#[test]
fn ranges_are_selected_as_in_etcdctl() {
    let server = Memory::start();
    for key in ["a", "b1", "b2", "c"] {
        ok(server, &format!("put {key} v"));
    }
    for line in ["get b --prefix", "get --prefix b", "get b c", "scan b c", "scan --prefix b", "scan b --prefix"] {
        assert_eq!(ok(server, line), "b1\tv\nb2\tv\n", "{line}");
    }
    // Two spaces make an empty argument.
    for line in [
        "del  --prefix",
        "del  --from-key",
        "del c a",
        "del a c --prefix",
        "put  v",
        "get a --keys-only",
        "scan --prefix",
        "--hex kv put 61 62 --raw",
    ] {
        assert_eq!(code(&run(server, &line.split(' ').collect::<Vec<_>>())), 2, "{line}");
    }
    assert_eq!(ok(server, "get  --prefix --count-only"), "4\n");
    ok(server, "del b --prefix");
    assert_eq!(ok(server, "get a --from-key --keys-only"), "a\nc\n");
    ok(server, "del a c");
    assert_eq!(ok(server, "scan"), "c\tv\n");
}

#[test]
fn the_shell_runs_other_commands_and_applies_flags_to_one_line() {
    let script = "kv put a 1\nget 61 --hex\nget a\ndel a --prefix --json\ncount\nnode list\nput a 2\n";
    let result = run_with_input(Memory::start(), &["shell"], script.as_bytes());
    assert_eq!(
        out(&result).lines().skip(1).collect::<Vec<_>>(),
        ["31", "1", r#"{"batches":1,"deleted":1,"restore_at":"0.65535"}"#, "0"]
    );
    assert_eq!(code(&result), 4, "this server has no nodes to list: {}", err(&result));
}

#[test]
fn scripts_keep_json_exactly_and_warn_if_it_is_invalid() {
    let server = Memory::start();
    let json = r#"{"a": "it's \"\u00e9\"\n"}"#;
    let script = format!("\u{feff}PUT k {json}\r\nBEGIN\r\nput k other\r\nrollback\r\n");
    let put = run_with_input(server, &["shell"], script.as_bytes());
    assert_eq!((code(&put), err(&put), &*ok(server, "get k")), (0, "", json));
    let expected = run_with_input(server, &["txn", "run"], format!("\u{feff}EXPECT k {json}\r\n").as_bytes());
    assert_eq!((code(&expected), err(&expected)), (0, ""));
    for command in [&["shell"][..], &["txn", "run"]] {
        assert!(err(&run_with_input(server, command, b"get {'a':1}")).contains("not valid JSON"));
    }
}

#[test]
fn a_dry_run_deletes_nothing() {
    let server = Memory::start();
    ok(server, "put a 1");
    ok(server, "put ab 2");
    for (line, keys) in [("del a", 1), ("kv delete b", 0), ("del a z", 2), ("kv delete-range --all", 2)] {
        let line = format!("{line} --dry-run");
        let text = ok(server, &line);
        assert!(text.starts_with(&format!("{keys} keys would be deleted")), "{line}: {text}");
        assert_eq!(out(&run_with_input(server, &["shell"], line.as_bytes())), text);
    }
    assert_eq!(ok(server, "kv count"), "2\n");
}

#[test]
fn a_range_delete_that_stops_says_how_to_restore_its_earlier_batches() {
    let server = Memory::start_losing("more");
    (1..=6).for_each(|key| drop(ok(server, &format!("put k{key} v"))));
    let stopped = run(server, &["del", "a", "z", "--timeout", "5s"]);
    let text = err(&stopped);
    assert!(code(&stopped) == 3 && text.contains("5 keys were deleted") && text.contains("--to 5.65535"), "{text}");
}

#[test]
fn habits_from_other_tools_get_advice() {
    let server = Memory::start();
    for (line, advice) in [
        ("set a b", "use 'put'"),
        ("--timeout 1s kv set a b", "use 'put'"),
        ("GET a", "use 'get'"),
        ("rm a b", "use 'del'; with two keys"),
        ("user add ada", "use 'create'"),
        ("count", "use 'kv count'"),
        ("role create app --read orders/*", "the prefix 'orders/'"),
        ("role grant app --write *", "the prefix ''"),
        ("scan --prefix orders/*", "the prefix 'orders/'"),
        ("get orders/*", "--prefix"),
        ("del orders/*", "--prefix"),
    ] {
        let result = run(server, &line.split(' ').collect::<Vec<_>>());
        assert!(err(&result).contains(advice), "{line}: {}", err(&result));
    }
    assert_eq!(err(&run(server, &["kv", "scan", "--prefix", r"orders/\x2a"])), "");
}

#[test]
fn the_program_describes_itself() {
    let server = Memory::start();
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(ok(server, "version"), ok(server, "--version"));
    for shell in ["bash", "zsh", "fish"] {
        assert!(ok(server, &format!("completion {shell}")).contains("transfer-leader"), "{shell}");
    }
    assert_eq!(code(&run(server, &["completion", "cmd"])), 2);
    let pages = dir.path().join("man1");
    assert_eq!(code(&run(server, &["man", pages.to_str().unwrap()])), 0);
    assert!(std::fs::read_to_string(pages.join("drover-kv-delete.1")).unwrap().contains("drover kv delete greeting"));
    assert!(pages.join("drover.1").exists() && !pages.join("drover-man.1").exists());
    assert_eq!(code(&run(server, &["man", "/dev/null/man1"])), 5);
}

#[test]
fn watch_lock_and_elect_refuse_bad_arguments() {
    let server = Memory::start();
    let table = [
        ("watch ", "the key is empty"),
        ("watch k --after 9.0 --until 8.0", "--until is before --after"),
        ("kv watch", "required"),
        ("kv watch k --prefix p", "cannot be used with"),
        ("lock  -- true", "the key is empty"),
        ("lock l true", "-- <COMMAND>"),
        ("lock l --ttl 15", "unit"),
        ("lock l --ttl 999ms", "between 1s and 1d"),
        ("lock l --wait 5", "unit"),
        ("elect e -- true", "VALUE"),
        ("elect e v --observe", "cannot be used with"),
    ];
    for (line, why) in table {
        let refused = run(server, &line.split(' ').collect::<Vec<_>>());
        assert!(code(&refused) == 2 && err(&refused).contains(why), "{line}: {}", err(&refused));
    }
}
