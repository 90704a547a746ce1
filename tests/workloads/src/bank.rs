//! Transfers between bank accounts, whose total must stay constant.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use drover_checkers::bank::check_snapshot;
use drover_types::{Error, Reason};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{OnConflict, Snapshot, WorkloadClient, number};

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
    fn account(&self, n: usize) -> String {
        let letter = char::from(b'a' + u8::try_from(n * 26 / self.accounts).expect("less than 26"));
        format!("{letter}{KEY_INFIX}{n}")
    }

    /// Writes the initial balances in one transaction.
    ///
    /// # Errors
    /// If the transaction fails.
    pub async fn fill(&self, client: &dyn WorkloadClient) -> Result<(), Error> {
        let keys: Vec<String> = (0..self.accounts).map(|n| self.account(n)).collect();
        client.open_accounts(&keys, self.initial_balance).await
    }

    /// Checks the balances twice: with a multi-get, and with a full scan.
    ///
    /// # Errors
    /// If a read fails.
    ///
    /// # Panics
    /// If the balances are impossible.
    pub async fn audit(&self, client: &dyn WorkloadClient) -> Result<(), Error> {
        self.audit_in_order(client, false).await
    }

    async fn audit_in_order(&self, client: &dyn WorkloadClient, reverse: bool) -> Result<(), Error> {
        let keys = (0..self.accounts).map(|n| self.account(n).into()).collect();
        self.check("multi-get", client.read_keys(keys).await?);
        self.check("scan", client.read_prefix(Bytes::new(), reverse).await?);
        Ok(())
    }

    fn check(&self, read: &str, Snapshot { read_ts, mut rows }: Snapshot) {
        rows.retain(|(key, _)| key.get(1..).is_some_and(|rest| rest.starts_with(KEY_INFIX.as_bytes())));
        let balances: Vec<i64> = rows.iter().map(|(_, value)| number(value).cast_signed()).collect();
        let total = self.initial_balance * self.accounts as i64;
        assert_eq!(check_snapshot(&balances, self.accounts, total), Ok(()), "{read} at {read_ts:?}");
    }

    /// Runs transfers on each of `writers` and checks the total on each of `readers`, until `stop` is cancelled.
    ///
    /// # Panics
    /// If a reader sees the wrong total.
    pub async fn run<C: WorkloadClient>(
        self,
        writers: Vec<C>,
        readers: Vec<C>,
        report: &Arc<BankReport>,
        stop: &CancellationToken,
    ) {
        let mut tasks = JoinSet::new();
        let step = writers.len();
        for (task, client) in writers.into_iter().enumerate() {
            let report = Arc::clone(report);
            let stop = stop.clone();
            tasks.spawn(async move {
                for n in (task..).step_by(step).take_while(|_| !stop.is_cancelled()) {
                    let [from, to] = [7, 5].map(|stride| self.account(n * stride % self.accounts));
                    match client.transfer(&from, &to, 1 + n as u64 % 5, OnConflict::Retry).await {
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
            let report = Arc::clone(report);
            let stop = stop.clone();
            tasks.spawn(async move {
                for reverse in [false, true].into_iter().cycle().take_while(|_| !stop.is_cancelled()) {
                    // Failed reads prove nothing, so ignore them.
                    if self.audit_in_order(&client, reverse).await.is_ok() {
                        report.audits.fetch_add(1, Ordering::SeqCst);
                    }
                }
            });
        }
        super::join(tasks).await;
    }
}
