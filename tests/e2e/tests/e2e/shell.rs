//! `drover shell`, on a terminal and over a pipe.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use drover_client::{Client, Timestamp};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary};
use drover_testkit::terminal::{CTRL_C, CTRL_D, ENTER, TAB, Terminal};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};

const PROMPT: &str = "drover> ";

fn command(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(drover_binary().unwrap());
    command.arg("shell").args(arguments).env("DROVER_ENDPOINTS", cluster.endpoints().join(","));
    command
}

/// An interactive shell on a terminal.
struct Shell {
    terminal: Terminal,
    prompt: String,
}

impl Shell {
    fn start(cluster: &Cluster, arguments: &[&str]) -> Self {
        Self::of(command(cluster, arguments))
    }

    fn of(command: Command) -> Self {
        let mut shell = Self { terminal: Terminal::start(command).unwrap(), prompt: PROMPT.to_owned() };
        let greeting = shell.wait_for(PROMPT);
        assert!(greeting.contains("Type help"), "{greeting}");
        shell
    }

    fn press(&mut self, keys: &str) {
        self.terminal.press(keys).unwrap();
    }

    fn wait_for(&mut self, wanted: &str) -> String {
        self.terminal.wait_for(wanted, TIMEOUT).unwrap()
    }

    /// Enters a line and waits for its echo, after which line editing has ended.
    fn enter(&mut self, line: &str) {
        self.press(line);
        self.press(ENTER);
        self.wait_for(&format!("{line}\n"));
    }

    /// Runs a command and returns its output.
    fn run(&mut self, line: &str) -> String {
        self.enter(line);
        self.next()
    }

    /// Returns the output up to the next prompt.
    fn next(&mut self) -> String {
        let prompt = self.prompt.clone();
        let text = self.wait_for(&prompt);
        text.strip_suffix(&prompt).unwrap().to_owned()
    }

    /// Begins a transaction and returns its id, which the prompt then shows.
    fn begin(&mut self, line: &str) -> String {
        self.enter(line);
        let text = self.wait_for("\n");
        let id = text.trim_end().strip_prefix("transaction ").unwrap().split(',').next().unwrap().to_owned();
        assert_eq!(id.len(), 32, "{text}");
        self.prompt = format!("drover txn {}…> ", &id[..4]);
        assert_eq!(self.next(), "");
        id
    }

    /// Ends the transaction and returns the output.
    fn finish(&mut self, line: &str) -> String {
        self.prompt = PROMPT.to_owned();
        self.run(line)
    }

    /// Presses Ctrl-D, asserts a successful exit, and returns the remaining output.
    fn leave(mut self) -> String {
        self.press(CTRL_D);
        let (status, text) = self.terminal.end().unwrap();
        assert!(status.success(), "{status}: {text}");
        text
    }
}

fn timestamp(text: &str, before: &str) -> Timestamp {
    let shown = text.trim_end().strip_prefix(before).unwrap_or_else(|| panic!("{text}"));
    shown.parse().unwrap()
}

async fn value(client: &Client, key: &str) -> Option<String> {
    let found = client.get(key.to_owned()).await.unwrap();
    found.map(|version| String::from_utf8(version.value.to_vec()).unwrap())
}

async fn assert_value(client: &Client, key: &str, expect: &str) {
    assert_eq!(value(client, key).await.as_deref(), Some(expect), "{key}");
}

/// Asserts that the reported transaction status matches the data. A pending commit may still apply.
async fn assert_status_matches_data(client: &Client, key: &str, written: &str, query: impl AsyncFnOnce() -> String) {
    let before = value(client, key).await;
    let output = query().await;
    let committed = output.starts_with("committed at ");
    assert!(committed || before.as_deref() != Some(written), "{output}");
    let known = ["nothing is known", "prepared", "rolled back"].iter().any(|state| output.starts_with(state));
    assert!(committed || known, "{output}");
    if committed {
        assert_value(client, key, written).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interactive_shell_reads_and_writes_in_and_out_of_transactions() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let mut shell = Shell::start(&cluster, &["--no-history"]);
    timestamp(&shell.run("put a 1"), "done at ");
    assert_eq!(shell.run("get a"), "1\n");
    assert_eq!(shell.run("get nothing"), "nothing has no value\n");
    timestamp(&shell.run(r#"put "m n" '\x00\'\xff'"#), "done at ");
    assert_eq!(client.get("m n").await.unwrap().unwrap().value, &b"\0'\xff"[..]);
    assert_eq!(shell.run("scan"), "a\t1\nm n\t\\x00'\\xff\n");
    assert!(shell.run("cas a 2 3").starts_with("not as expected: the value is 1, committed at "));
    assert!(shell.run("frobnicate").starts_with("error: unrecognized subcommand 'frobnicate'\n"));
    assert_eq!(shell.run("commit"), "error: no transaction is open: begin one\n");
    assert!(shell.run("help put").contains("Usage: put [OPTIONS] <KEY> <VALUE>"));
    // Pasted commands run in order.
    shell.press("\x1b[200~put p 1\nput p 2\x1b[201~");
    shell.press(ENTER);
    shell.wait_for("put p 2\n");
    assert_eq!(shell.next().matches("done at ").count(), 2);
    timestamp(&shell.run("delete p"), "done at ");

    // A transaction over two groups sees its own writes, and other clients do not.
    let id = shell.begin("begin");
    assert_eq!(shell.run("get a"), "1\n");
    assert_eq!(shell.run("put a 2"), "buffered until commit, 1 write so far\n");
    assert_eq!(shell.run("put z 26"), "buffered until commit, 2 writes so far\n");
    assert_eq!(shell.run("get a"), "2\n");
    assert_eq!(shell.run("cas a 2 3"), "buffered until commit, 2 writes so far\n");
    assert_eq!(shell.run("cas a 2 4"), "not as expected: the value is 3\n");
    assert_eq!(shell.run("delete 'm n'"), "buffered until commit, 3 writes so far\n");
    assert_eq!(shell.run("scan - -"), "a\t3\nz\t26\n");
    assert_eq!(shell.run("scan --reverse --limit 1 --keys-only"), "z\n");
    assert_eq!(shell.run("count"), "2\n");
    assert!(shell.run("begin").starts_with("error: a transaction is open"));
    assert!(shell.run("get a --at 1.0").starts_with("error: a transaction reads at its own snapshot"));
    let shown = shell.run("show");
    let lines: Vec<&str> = shown.lines().collect();
    assert!(lines[0].starts_with(&format!("transaction {id}, open for ")), "{shown}");
    assert_eq!(lines[1], "3 writes, invisible to other clients until commit");
    assert_eq!(lines[2..5], ["  put a 3", "  put z 26", "  delete \"m n\""]);
    assert_eq!(lines[5..7], ["1 key and 3 ranges read", "  get a"]);
    assert_value(&client, "a", "1").await;
    let commit_ts = timestamp(&shell.finish("commit"), "committed at ");
    let [a, z] = ["a", "z"].map(|key| client.get(key));
    assert_eq!((a.await.unwrap().unwrap().commit_ts, z.await.unwrap().unwrap().commit_ts), (commit_ts, commit_ts));
    assert_eq!(value(&client, "m n").await, None);
    assert_eq!(shell.run(&format!("txn status {id}")), format!("committed at {commit_ts}\n"));
    assert_eq!(shell.run("txn list"), "no transaction holds a lock\n");
    assert!(shell.run(&format!("txn resolve {id}")).starts_with("error: FAILED_PRECONDITION: "));

    // A concurrent write causes a conflict, and nothing is written.
    shell.begin("begin");
    assert_eq!(shell.run("get a"), "3\n");
    client.put("a", "4").await.unwrap();
    shell.run("put a 5");
    let refused = shell.finish("commit");
    assert!(refused.starts_with("error: TXN_CONFLICT: "), "{refused}");
    assert!(refused.contains("\nthe transaction is closed and wrote nothing; begin a new one\n"), "{refused}");
    assert_value(&client, "a", "4").await;

    // Read at a past timestamp.
    shell.begin(&format!("begin --read-only --at {commit_ts}"));
    assert_eq!(shell.run("get a"), "3\n");
    assert!(shell.run("put a 6").starts_with("error: the open transaction is read-only"));
    assert_eq!(shell.finish("commit"), format!("committed at {commit_ts}\n"));
    shell.begin(&format!("begin --at {commit_ts}"));
    assert_eq!(shell.run("get a"), "3\n");
    shell.run("put a 6");
    assert!(shell.finish("commit").starts_with("error: TXN_CONFLICT: "), "it was changed since that snapshot");
    shell.begin("begin");
    shell.run("put a 7");
    assert!(shell.finish("abort").ends_with(" was aborted; 1 write discarded\n"));

    // Exiting aborts the open transaction.
    let id = shell.begin("begin");
    shell.run("put a 8");
    let farewell = shell.leave();
    assert!(farewell.contains(&format!("transaction {id} was aborted; 1 write discarded")), "{farewell}");
    assert_value(&client, "a", "4").await;
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn completion_history_and_watch_work_on_a_terminal() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let history = dir.path().join("history");
    let mut shell = Shell::start(&cluster, &["--history", history.to_str().unwrap()]);
    timestamp(&shell.run("put alpha 1"), "done at ");
    timestamp(&shell.run(" put hidden 1"), "done at ");
    // Complete a command, then a previously used key.
    shell.press(&format!("cou{TAB}{ENTER}"));
    shell.wait_for("count \n");
    assert_eq!(shell.next(), "2\n");
    shell.press(&format!("get al{TAB}{ENTER}"));
    shell.wait_for("get alpha \n");
    assert_eq!(shell.next(), "1\n");
    // Ctrl-C discards only the current line.
    shell.press("put alpha 2");
    shell.wait_for("put alpha 2");
    shell.press(CTRL_C);
    shell.next();
    assert_value(&client, "alpha", "1").await;

    assert!(shell.run("status").contains("leader"));
    shell.enter("watch status --every 100ms");
    shell.wait_for("poll 3, every 100ms; press Enter or Ctrl-C to stop\n");
    assert!(shell.wait_for("leader").contains("cluster "));
    shell.press(ENTER);
    shell.next();
    shell.enter("watch status --every 1h");
    shell.wait_for("poll 1, every 1h; ");
    shell.press(CTRL_C);
    shell.next();
    // Ctrl-C ends a command of the command line, but not the shell.
    shell.enter("drover route watch --json");
    shell.wait_for("}\n");
    shell.press(CTRL_C);
    assert!(shell.next().contains("interrupted"));
    let watched = shell.run("watch status --every 1ms --times 3");
    assert!(watched.contains("poll 3 of 3, every 1ms") && !watched.contains("poll 4"), "{watched}");
    assert_eq!(shell.run("get alpha"), "1\n");
    shell.leave();

    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&history), 0o600);
    let kept = std::fs::read_to_string(&history).unwrap();
    assert!(kept.contains("put alpha 1\n") && !kept.contains("hidden") && !kept.contains("put alpha 2"), "{kept}");
    // The next shell loads the history and restores owner-only permissions.
    std::fs::set_permissions(&history, std::fs::Permissions::from_mode(0o644)).unwrap();
    let mut shell = Shell::start(&cluster, &["--history", history.to_str().unwrap()]);
    shell.press("\x1b[A");
    shell.wait_for("get alpha");
    shell.press(ENTER);
    assert_eq!(shell.next(), "\n1\n");
    shell.enter("quit");
    assert!(shell.terminal.end().unwrap().0.success());
    assert_eq!(mode(&history), 0o600);

    // Check the default history path, then `--no-history`.
    let state = dir.path().join("state");
    let mut at_home = command(&cluster, &[]);
    at_home.env("XDG_STATE_HOME", &state);
    let mut shell = Shell::of(at_home);
    shell.run("count");
    shell.leave();
    assert_eq!((mode(&state.join("drover")), mode(&state.join("drover/history"))), (0o700, 0o600));
    let mut nowhere = command(&cluster, &["--no-history"]);
    nowhere.env("XDG_STATE_HOME", dir.path().join("other"));
    let mut shell = Shell::of(nowhere);
    shell.run("count");
    shell.leave();
    assert!(!dir.path().join("other").exists());
    let device = Terminal::start(command(&cluster, &["--history", "/dev/null"])).unwrap().end().unwrap();
    assert_eq!(device.0.code(), Some(5), "{}", device.1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_command_reports_how_to_find_its_outcome() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let mut shell = Shell::start(&cluster, &["--no-history", "--timeout", "60s"]);
    let id = shell.begin("begin");
    assert_eq!(shell.run("get 'a b'"), "a b has no value\n");
    shell.run("put 'a b' 1");
    cluster.nodes().iter().for_each(|node| node.stop().unwrap());

    shell.enter("commit");
    shell.press(CTRL_C);
    shell.prompt = PROMPT.to_owned();
    let output = shell.next();
    assert!(output.contains("error: TIMEOUT_INDEFINITE: interrupted before the response arrived"), "{output}");
    let query = output.lines().last().unwrap().strip_prefix("to check the outcome: ").unwrap();
    assert_eq!(query, format!("txn status {id} \"a b\""));

    shell.enter("put c 1");
    shell.press(CTRL_C);
    let output = shell.next();
    let settle = output.lines().last().unwrap().strip_prefix("to check the outcome: ").unwrap();
    assert!(settle.starts_with("settle c --idempotency-key "), "{output}");
    shell.enter("get c");
    shell.press(CTRL_C);
    let output = shell.next();
    assert!(output.contains("error: interrupted; the interrupted command changed nothing\n"), "{output}");

    cluster.nodes().iter().for_each(|node| node.resume().unwrap());
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let settled = shell.run(settle);
    match value(&client, "c").await.as_deref() {
        Some("1") => assert!(settled.starts_with("it happened, at "), "{settled}"),
        other => assert_eq!((other, settled.as_str()), (None, "it did not happen and never will\n")),
    }
    assert_status_matches_data(&client, "a b", "1", async || shell.run(query)).await;
    shell.leave();
    cluster.assert_replicas_equal().await.unwrap();
}

/// The exit code and output of a non-interactive shell.
struct ShellResult {
    code: i32,
    out: String,
    err: String,
}

/// A shell that reads a pipe.
struct Piped {
    child: Child,
    input: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

impl Piped {
    fn start(cluster: &Cluster, arguments: &[&str]) -> Self {
        let mut command = tokio::process::Command::from(command(cluster, arguments));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        let input = child.stdin.take().unwrap();
        let responses = child.stdout.take().unwrap();
        Self { child, input, responses: BufReader::new(responses).lines() }
    }

    /// Sends a line and returns its one line of output.
    async fn query(&mut self, line: &str) -> String {
        self.input.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        tokio::time::timeout(TIMEOUT, self.responses.next_line()).await.unwrap().unwrap().unwrap()
    }

    /// Sends `rest`, closes the pipe, and waits for the shell to exit.
    async fn end(mut self, rest: &str) -> ShellResult {
        self.input.write_all(rest.as_bytes()).await.unwrap();
        drop(self.input);
        let mut out = String::new();
        let mut err = String::new();
        while let Some(line) = self.responses.next_line().await.unwrap() {
            out += &(line + "\n");
        }
        self.child.stderr.take().unwrap().read_to_string(&mut err).await.unwrap();
        let code = self.child.wait().await.unwrap().code().unwrap();
        ShellResult { code, out, err }
    }
}

async fn script(cluster: &Cluster, text: &str) -> ShellResult {
    Piped::start(cluster, &[]).end(text).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_runs_without_prompt_and_stops_at_its_first_failure() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let text = "# comment\n\nput a 1\nbegin\nget a\nput a 2\nput z \"2 6\"\ncommit\nscan\ncount --prefix z\n";
    let result = script(&cluster, text).await;
    assert_eq!((result.code, result.err.as_str()), (0, ""), "{}", result.out);
    let lines: Vec<&str> = result.out.lines().collect();
    let [put, begun, got, one, two, committed, rows @ ..] = &lines[..] else { panic!("{}", result.out) };
    assert!(put.starts_with("done at ") && begun.starts_with("transaction ") && committed.starts_with("committed at "));
    assert_eq!(
        [*got, one, two],
        ["1", "buffered until commit, 1 write so far", "buffered until commit, 2 writes so far"]
    );
    assert_eq!(*rows, ["a\t2", "z\t2 6", "1"]);
    // `quit` also ends a script, and later lines are ignored.
    assert_eq!(script(&cluster, "quit\nput a 0\n").await.code, 0);

    let table = [
        ("put b 1\nget nothing\nput b 2\n", 1, "nothing has no value"),
        ("put b 1\ncas b 5 6\nput b 2\n", 1, "not as expected: the value is 1"),
        ("put b 1\nfrobnicate\nput b 2\n", 2, "error: line 2: unrecognized subcommand 'frobnicate'"),
        ("put b 1\ncommit\nput b 2\n", 2, "error: line 2: no transaction is open"),
        ("put b 1\nbegin\nput b 2\n", 2, "error: the script ends within a transaction: transaction "),
        ("put b 1\nbegin\nput b 2\nquit\ncommit\n", 2, "1 write discarded"),
        ("put b 1\nbegin\nput b 2\nget nothing\ncommit\n", 1, " was aborted; 1 write discarded"),
        ("put b 1\nput '' 2\nput b 2\n", 2, "error: line 2: the key is empty"),
        ("put b 1\nget b --at 281474976710655.0\nput b 2\n", 4, "error: line 2: TIMESTAMP_IN_FUTURE: "),
    ];
    for (text, code, part) in table {
        client.put("b", "0").await.unwrap();
        let result = script(&cluster, text).await;
        assert_eq!(result.code, code, "{text}: {}{}", result.out, result.err);
        assert!(result.err.contains(part), "{text}: {}", result.err);
        assert_value(&client, "b", "1").await;
    }
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn json_mode_prints_one_object_per_command_even_on_failure() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let text = "put a 1\nget a\nbegin\nget nothing\n";
    let result = Piped::start(&cluster, &["--json"]).end(text).await;
    assert_eq!(result.code, 1);
    let objects = |text: &str| text.lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<Value>>();
    let shown = objects(&result.out);
    assert_eq!(shown.len(), 4, "{}", result.out);
    assert_eq!((&shown[1]["key"], &shown[1]["value"]), (&"a".into(), &"1".into()));
    assert_eq!(shown[1]["commit_ts"], shown[0]["commit_ts"]);
    assert_eq!((&shown[3]["key"], &shown[3]["value"]), (&"nothing".into(), &Value::Null));
    let text = "put b 2\nscan\nstatus\nbegin\nput a 3\nget a\ncas a 1 2 --ttl 1h\n";
    let result = Piped::start(&cluster, &["--json"]).end(text).await;
    let shown = objects(&result.out);
    assert_eq!((result.code, shown.len()), (1, 7), "{}", result.out);
    assert_eq!(shown[1]["rows"].as_array().unwrap().len(), 2);
    assert_eq!(shown[2]["nodes"].as_array().unwrap().len(), 1);
    assert_eq!((&shown[4]["writes"], &shown[5]["value"]), (&1.into(), &"3".into()));
    assert_eq!((&shown[6]["succeeded"], &shown[6]["current"]["value"]), (&false.into(), &"3".into()));
    let text = "begin\nput a 4\nshow\ncommit\nbegin --read-only\nshow\nabort\ntxn list\nhelp\nwatch status --times 2 --every 1ms\nput a\n";
    let result = Piped::start(&cluster, &["--json"]).end(text).await;
    let shown = objects(&result.out);
    assert_eq!((result.code, shown.len()), (2, 12), "{}", result.out);
    assert_eq!(
        (&shown[2]["transaction"], &shown[3]["transaction"]),
        (&shown[0]["transaction"], &shown[0]["transaction"])
    );
    assert_eq!(shown[2]["writes"][0]["value"], "4");
    assert!(shown[3]["commit_ts"].is_string() && shown[5]["snapshot"].is_null(), "{}", result.out);
    assert_eq!((&shown[6]["writes_dropped"], &shown[7]["transactions"]), (&0.into(), &Value::Array(Vec::new())));
    assert!(shown[8]["help"].as_str().unwrap().contains("begin") && shown[10]["nodes"].is_array());
    assert_eq!(shown[11]["exit_code"], 2);
    assert!(shown[11]["error"]["message"].as_str().unwrap().starts_with("line 11: "), "{}", shown[11]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflicting_or_unknown_commit_sets_the_exit_code_and_prints_advice() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    client.put("a", "1").await.unwrap();
    let mut shell = Piped::start(&cluster, &["--json"]);
    shell.query("begin").await;
    shell.query("get a").await;
    client.put("a", "2").await.unwrap();
    shell.query("put a 3").await;
    let failed: Value = serde_json::from_str(&shell.query("commit").await).unwrap();
    let error = &failed["error"];
    assert_eq!((&error["reason"], &error["certainty"]), (&"TXN_CONFLICT".into(), &"definite".into()));
    let result = shell.end("").await;
    assert_eq!((result.code, &failed["exit_code"]), (4, &4.into()), "{}", result.err);
    assert!(result.err.contains("the transaction is closed and wrote nothing"), "{}", result.err);
    assert_value(&client, "a", "2").await;

    let mut shell = Piped::start(&cluster, &["--timeout", "1s"]);
    let begun = shell.query("begin").await;
    assert_eq!(shell.query("get a").await, "2");
    shell.query("put a 4").await;
    cluster.nodes().iter().for_each(|node| node.stop().unwrap());
    let result = shell.end("commit\nput a 5\n").await;
    assert_eq!(result.code, 3, "{}", result.err);
    let query = result.err.lines().last().unwrap().strip_prefix("to check the outcome: ").unwrap();
    assert_eq!(query, format!("txn status {} a", begun.strip_prefix("transaction ").unwrap()));
    cluster.nodes().iter().for_each(|node| node.resume().unwrap());
    cluster.wait_ready(TIMEOUT).await.unwrap();
    assert_status_matches_data(&client, "a", "4", async || script(&cluster, &format!("{query}\n")).await.out).await;
    // Interrupting a waiting script counts as a local failure.
    let mut shell = Piped::start(&cluster, &[]);
    shell.query("begin").await;
    shell.query("put a 6").await;
    let pid = rustix::process::Pid::from_raw(shell.child.id().unwrap().try_into().unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    let status = tokio::time::timeout(TIMEOUT, shell.child.wait()).await.unwrap().unwrap();
    assert_eq!(status.code(), Some(5));
}
