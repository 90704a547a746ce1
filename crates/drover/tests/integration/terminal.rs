//! A terminal shows text as text and control characters as escapes, while a pipe gets the bytes.

use drover_testkit::terminal::Terminal;
use drover_types::{escape, is_control};
use serde_json::Value;

use crate::command_line::{code, drover, out, run};
use crate::memory::Memory;

const TEXT: &str = "é\x1b[2J\r\x7f\u{9b}\u{202e}世";
const SHOWN: &str = r"é\x1b[2J\x0d\x7f\xc2\x9b\xe2\x80\xae世";

#[test]
fn control_characters_reach_a_pipe_but_never_a_terminal() {
    let server = Memory::start();
    let screen = |args: &[&str]| {
        let mut command = drover(server, args);
        command.env("DROVER_ACTOR", TEXT);
        let (_, text) = Terminal::start(command).unwrap().end().unwrap();
        assert!(!text.replace(['\n', '\t'], "").contains(is_control), "{args:?}: {text:?}");
        text
    };
    assert!(screen(&["get", TEXT]).starts_with(SHOWN));
    assert_eq!(code(&run(server, &["put", TEXT, TEXT])), 0);
    let lines: &[&[&str]] = &[
        &["get", TEXT],
        &["scan"],
        &["dump"],
        &["dump", "--format", "csv"],
        &["kv", "cas", TEXT, "v", "--expect-absent"],
        &["put", "k", "--file", TEXT],
        &["put", "k", "v", TEXT],
        &["get", "k", "--at", TEXT],
        &[TEXT],
    ];
    for args in lines {
        let text = screen(args);
        assert!(text.contains(SHOWN), "{args:?}: {text:?}");
    }
    assert!(screen(&["--help"]).contains("DROVER_ACTOR"));
    assert_eq!(serde_json::from_str::<Value>(&screen(&["scan", "--json"])).unwrap()["value"], TEXT);

    assert_eq!(out(&run(server, &["get", TEXT])), TEXT);
    assert_eq!(out(&run(server, &["scan"])), format!("{0}\t{0}\n", escape(TEXT.as_bytes())));
    assert!(out(&run(server, &["dump", "--format", "csv"])).contains(TEXT));
    assert!(out(&run(server, &["scan", "--json"])).contains("\u{9b}\u{202e}"));
}
