//! The README's Rust example.

use drover_client::{Client, Error, Interval, Reason};

/// Runs the example, after checking that the README shows the same lines.
pub async fn run(endpoint: &str) {
    let between = |text: &'static str, from, to| text.split_once(from).unwrap().1.split_once(to).unwrap().0;
    let shown = between(include_str!("../../../../../README.md"), "```rust\n", "```");
    let source = between(include_str!("readme.rs"), "Error> {\n", "    Ok(())");
    assert_eq!(shown, source.replace("    ", "").replace("endpoint", "\"127.0.0.1:7400\""));
    // On a slow machine, a renewal of the lock may conflict with the transaction.
    while let Err(error) = example(endpoint).await {
        assert_eq!(error.reason, Reason::TxnConflict, "{error}");
    }
}

async fn example(endpoint: &str) -> Result<(), Error> {
    let client = Client::connect([endpoint]).await?;
    let mut watch = client.watch(Interval::prefix("config/")).await?;
    let lock = client.lock("locks/config").await?;
    let txn = client.begin();
    lock.check(&txn).await?; // commit only while the lock is held
    txn.put("config/host", "db1");
    txn.put("config/port", "5432");
    txn.commit().await?;
    lock.release().await?;
    assert_eq!(watch.next().await?.events.len(), 2); // a transaction arrives whole
    Ok(())
}
