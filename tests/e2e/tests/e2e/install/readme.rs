//! Runs the README's first session, and compares the output that it shows.

use super::sandbox::{Sandbox, wait_output};
use super::{in_checkout, read, run};

const HOME: &str = "/home/user";

/// Each command without its comment, and the words of its output.
fn steps(readme: &str) -> Vec<(&str, Vec<&str>)> {
    let section = readme.split("\n## ").find(|section| section.starts_with("A first session")).unwrap();
    let blocks = section.split("```").filter_map(|block| block.strip_prefix("console"));
    let steps = blocks.flat_map(|block| block.split("\n$ ").skip(1)).map(|step| {
        let (line, shown) = step.split_once('\n').unwrap_or((step, ""));
        (line.split(" # ").next().unwrap().trim(), shown.split_whitespace().collect())
    });
    steps.collect()
}

fn is_timestamp(word: &str) -> bool {
    word.split_once('.').is_some_and(|(ms, count)| ms.len() == 13 && format!("{ms}{count}").parse::<u128>().is_ok())
}

/// Whether `out` is what the README shows, if it shows anything.
fn matches(shown: &[&str], out: &str) -> bool {
    let mask = |word| if is_timestamp(word) { "" } else { word };
    shown.is_empty() || shown.iter().copied().map(mask).eq(out.split_whitespace().map(mask))
}

/// Runs the session as an ordinary user, with the `drover` that is on the sandbox's PATH.
pub async fn run_first_session(sandbox: &Sandbox) {
    sandbox.add_tools(&["cat", "sleep"]);
    let mut host = sandbox.host("laptop", 1000, Some(HOME));
    let readme = read(in_checkout("README.md"));
    let mut timestamps: Vec<(&str, String)> = Vec::new();
    // The package takes the place of the build.
    for (line, shown) in steps(&readme).into_iter().filter(|(line, _)| !line.contains("scripts/build")) {
        let line = timestamps.iter().fold(line.to_owned(), |line, (shown, real)| line.replace(shown, real));
        if line.starts_with("drover server") {
            host.start(&["bash", "-ec", &format!("cd {HOME}; exec {}", line.trim_end_matches('&'))]);
            let listen = line.split(' ').skip_while(|word| *word != "--listen").nth(1);
            host.wait_ready(listen.map_or(7400, |address| address.split_once(':').unwrap().1.parse().unwrap())).await;
            continue;
        }
        if let Some((name, value)) = line.strip_prefix("export ").and_then(|rest| rest.split_once('=')) {
            host.env.push((name.to_owned(), value.to_owned()));
            continue;
        }
        let mut command = host.command(&["bash", "-ec", &format!("cd {HOME}; {line}")]);
        // These two depend on how far the new nodes have copied the data.
        if line.starts_with("drover status") || line.starts_with("drover health") {
            wait_output(command, |out| matches(&shown, out)).await;
            continue;
        }
        let out = run(&mut command);
        assert!(matches(&shown, &out), "`{line}` printed {out:?} instead of {shown:?}");
        // A node serves while it drains, and the next commands must work without it.
        if line.starts_with("kill ") {
            host.wait_first_exit();
        }
        let words = shown.into_iter().zip(out.split_whitespace().map(str::to_owned));
        timestamps.extend(words.filter(|(shown, _)| is_timestamp(shown)));
    }
    assert!(!timestamps.is_empty(), "the session wrote nothing");
    host.stop();
}
