//! Transfers between bank accounts, whose total must stay constant.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use drover_client::{Client, Transaction};
use drover_keys::Interval;
use drover_kv::{Error, Reason};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::parse_number;

/// Distinguishes account keys from other keys.
const KEY_INFIX: &str = "/bank/";

/// Accounts spread evenly over keys that begin with the letters `a` to `z`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bank {
    /// Number of accounts.
    pub accounts: usize,
    /// The initial balance of each account.
    pub initial_balance: i64,
}

/// Progress counters of the workload.
#[derive(Debug, Default)]
pub struct BankReport {
    transfers: AtomicUsize,
    audits: AtomicUsize,
    errors: Mutex<Vec<Error>>,
}

impl BankReport {
    /// The errors of transfers since the last call.
    pub fn take_errors(&self) -> Vec<Error> {
        std::mem::take(&mut self.errors.lock().expect("no holder panics"))
    }

    /// Number of acknowledged transfers.
    pub fn transfers(&self) -> usize {
        self.transfers.load(Ordering::SeqCst)
    }

    /// Number of successful checks of the total.
    pub fn audits(&self) -> usize {
        self.audits.load(Ordering::SeqCst)
    }
}

impl Bank {
    /// The expected sum of all balances.
    pub fn total(&self) -> i64 {
        self.initial_balance * i64::try_from(self.accounts).expect("few accounts")
    }

    fn account(&self, n: usize) -> String {
        let letter = char::from(b'a' + u8::try_from(n * 26 / self.accounts).expect("less than 26"));
        format!("{letter}{KEY_INFIX}{n}")
    }

    /// Writes the initial balances in one transaction.
    ///
    /// # Errors
    /// If the transaction fails.
    pub async fn fill(&self, client: &Client) -> Result<(), Error> {
        let fill = |txn: Transaction| async move {
            (0..self.accounts).for_each(|n| txn.put(self.account(n), self.initial_balance.to_string()));
            Ok(())
        };
        client.transaction(fill).await
    }

    /// Computes the total twice: with a batch get, and with a full scan.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn totals(&self, client: &Client) -> Result<[i64; 2], Error> {
        self.read_totals(client, false).await
    }

    async fn read_totals(&self, client: &Client, reverse: bool) -> Result<[i64; 2], Error> {
        let accounts = (0..self.accounts).map(|n| self.account(n).into()).collect();
        let got = client.batch_get(accounts, None).await?;
        let read = got.versions.iter().flatten().map(|version| number(&version.value)).sum();
        let rows = client.snapshot(None).scan(Interval::all(), reverse, 0).await?;
        let accounts =
            rows.iter().filter(|(key, _)| key.get(1..).is_some_and(|rest| rest.starts_with(KEY_INFIX.as_bytes())));
        Ok([read, accounts.map(|(_, value)| number(value)).sum()])
    }

    /// Runs transfers on each of `writers` and checks the total on each of `readers`, until `stop` is cancelled.
    ///
    /// # Panics
    /// If a reader sees the wrong total.
    pub async fn run(
        self,
        writers: Vec<Client>,
        readers: Vec<Client>,
        report: &Arc<BankReport>,
        stop: &CancellationToken,
    ) {
        let mut tasks = JoinSet::new();
        let step = writers.len();
        for (task, client) in writers.into_iter().enumerate() {
            let (report, stop) = (Arc::clone(report), stop.clone());
            tasks.spawn(async move {
                for n in (task..).step_by(step).take_while(|_| !stop.is_cancelled()) {
                    match self.transfer(&client, n).await {
                        Ok(_) => drop(report.transfers.fetch_add(1, Ordering::SeqCst)),
                        Err(error) => {
                            assert!(error.is_unknown() || error.reason != Reason::Internal, "{error}");
                            report.errors.lock().expect("no holder panics").push(error);
                        }
                    }
                }
            });
        }
        for client in readers {
            let (report, stop) = (Arc::clone(report), stop.clone());
            tasks.spawn(async move {
                for reverse in [false, true].into_iter().cycle().take_while(|_| !stop.is_cancelled()) {
                    // Failed reads prove nothing, so ignore them.
                    if let Ok(totals) = self.read_totals(&client, reverse).await {
                        assert_eq!(totals, [self.total(); 2], "the total changed");
                        report.audits.fetch_add(1, Ordering::SeqCst);
                    }
                }
            });
        }
        super::join(tasks).await;
    }

    /// Runs transfer number `n`.
    async fn transfer(&self, client: &Client, n: usize) -> Result<bool, Error> {
        let (from, to) = (n * 7 % self.accounts, n * 5 % self.accounts);
        let amount = 1 + n as u64 % 5;
        client
            .transaction(|txn| async move { transfer(&txn, self.account(from), self.account(to), amount).await })
            .await
    }
}

/// Moves `amount` between two accounts within `txn`. Returns `false`, and writes nothing, if the funds are
/// insufficient.
///
/// # Errors
/// If a read fails, or as for [`parse_number`].
pub async fn transfer(
    txn: &Transaction,
    from: impl Into<Bytes>,
    to: impl Into<Bytes>,
    amount: u64,
) -> Result<bool, Error> {
    let (from, to) = (from.into(), to.into());
    let balance = |value: Option<Bytes>| value.map_or(Ok(0), |value| parse_number(&value));
    let (source, target) = (balance(txn.get(from.clone()).await?)?, balance(txn.get(to.clone()).await?)?);
    let Some(remaining) = source.checked_sub(amount) else { return Ok(false) };
    if from != to {
        txn.put(from, remaining.to_string());
        txn.put(to, (target + amount).to_string());
    }
    Ok(true)
}

fn number(value: &[u8]) -> i64 {
    parse_number(value).expect("accounts hold numbers").cast_signed()
}
