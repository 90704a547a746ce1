//! The bank workload: transfers between accounts spread across the keyspace.

use anyhow::Result;
use drover_client::Error;
use rand::RngExt;

use super::{Worker, outcome};
use crate::history::EventKind;
use crate::machine::now;

/// Transfers do not check for sufficient funds, so this exceeds what a run can withdraw.
pub const INITIAL_BALANCE: i64 = 1_000_000;
/// The keys of the accounts.
pub const ACCOUNTS: [&str; 6] = ["account-a", "bank", "cash", "money", "savings", "vault"];

impl Worker {
    /// Repeatedly transfers money between two random accounts.
    pub(super) async fn transfer(&mut self) -> Result<()> {
        while self.should_continue() {
            self.pause(80).await;
            let from = self.random.random_range(0..ACCOUNTS.len());
            let to = (from + self.random.random_range(1..ACCOUNTS.len())) % ACCOUNTS.len();
            let amount = self.random.random_range(1..30);
            let began = now();
            let txn = self.client.begin();
            let moved: Result<_, Error> = async {
                // The first transfer to commit creates all accounts.
                let mut held = Vec::new();
                for value in txn.batch_get(ACCOUNTS).await? {
                    held.push(value.map(|value| String::from_utf8_lossy(&value).parse::<i64>()));
                }
                for (at, name) in ACCOUNTS.iter().enumerate() {
                    let before = match &held[at] {
                        None => INITIAL_BALANCE,
                        Some(Ok(before)) => *before,
                        Some(Err(error)) => panic!("invalid account balance: {error}"),
                    };
                    let change = if at == from { -amount } else { amount * i64::from(at == to) };
                    if change != 0 || held[at].is_none() {
                        txn.put(*name, (before + change).to_string());
                    }
                }
                txn.commit().await
            }
            .await;
            self.record(began, EventKind::Transferred(outcome(moved, |ts| ts)));
        }
        Ok(())
    }

    /// Repeatedly reads all accounts at one snapshot.
    pub(super) async fn audit(&mut self) -> Result<()> {
        while self.should_continue() {
            self.pause(150).await;
            let began = now();
            if let Ok(balances) = self.balances().await? {
                self.record(began, EventKind::Audited(balances));
            }
        }
        Ok(())
    }

    /// Returns the balances, or the initial ones if the accounts do not exist yet.
    pub(super) async fn balances(&self) -> Result<Result<Vec<i64>, Error>> {
        let found = match self.client.batch_get(ACCOUNTS.map(bytes::Bytes::from).into(), None).await {
            Ok(found) => found,
            Err(error) => return Ok(Err(error)),
        };
        if found.versions.iter().all(Option::is_none) {
            return Ok(Ok(vec![INITIAL_BALANCE; ACCOUNTS.len()]));
        }
        let mut balances = Vec::new();
        for version in found.versions.into_iter().flatten() {
            balances.push(std::str::from_utf8(&version.value)?.parse()?);
        }
        Ok(Ok(balances))
    }
}
