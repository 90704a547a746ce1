//! Tests of the journal through its public API.

#![allow(clippy::unwrap_used)]

mod background;
mod conformance;
mod directory;
#[allow(dead_code, reason = "the test calls `run` instead of `main`")]
#[path = "../../examples/jobs.rs"]
mod jobs;
mod refusals;
mod site;
mod stores;

#[tokio::test]
async fn the_example_prints_what_the_manual_shows_and_adds_up() {
    let dir = tempfile::tempdir().unwrap();
    let run = async || {
        let mut out = Vec::new();
        jobs::run(&dir.path().join("new/state"), &mut out).await.unwrap();
        String::from_utf8(out).unwrap()
    };
    let first = run().await;
    assert!(include_str!("../../../../docs/using/journal.md").contains(&format!("-- state\n{first}```")), "{first}");
    assert!(run().await.contains("4 jobs finished"));
}
