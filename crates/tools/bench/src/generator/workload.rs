use std::sync::Arc;

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;

use super::Plan;
use super::cas::{self, Versions};
use super::keys::{Keys, key};
use super::mix::Mix;
use super::report::Kind;
use super::target::Target;
use super::txn::{Execution, Transactions};

/// The longest scan of YCSB E.
const MAX_SCAN_ROWS: u64 = 100;

/// The state that all clients share.
#[derive(Clone)]
pub struct Workload {
    target: Target,
    pub(super) plan: Plan,
    keys: Arc<Keys>,
    /// Set if the native client runs transactions.
    transactions: Option<Transactions>,
    /// Set for the `cas` workload.
    versions: Option<Versions>,
}

impl Workload {
    /// Reads or writes what the mix needs beyond the prefilled keys.
    pub async fn prepare(target: Target, plan: &Plan) -> anyhow::Result<Workload> {
        let transactions = match &target {
            Target::Drover(client) if plan.mix.has_transactions() => {
                Some(Transactions::on(client.clone(), plan).await?)
            }
            _ => None,
        };
        if let (Mix::Bank, Some(bank)) = (plan.mix, &transactions) {
            bank.open_accounts().await?;
        }
        let versions = match plan.mix {
            Mix::Cas => Some(Versions::read(&target, plan.keys).await?),
            _ => None,
        };
        let keys = Arc::new(Keys::new(plan.keys, plan.distribution)?);
        Ok(Workload { target, plan: *plan, keys, transactions, versions })
    }

    /// Checks the workload's invariant, if it has one.
    pub async fn audit(&self) -> anyhow::Result<()> {
        match (self.plan.mix, &self.transactions) {
            (Mix::Bank, Some(bank)) => bank.audit().await,
            _ => Ok(()),
        }
    }

    /// Picks keys and sends one request, retrying a transaction until it commits. Returns the start time and the result.
    ///
    /// # Errors
    /// If no suitable keys exist. The inner result reports a failure of the request itself.
    pub(super) async fn run(
        &self,
        client: usize,
        kind: Kind,
        value: Bytes,
        random: &mut StdRng,
    ) -> anyhow::Result<(Instant, anyhow::Result<Execution>)> {
        let Workload { target, keys, .. } = self;
        if let Some(transactions) = self.transactions.as_ref().filter(|_| kind.is_transaction()) {
            let numbers = transactions.draw(kind, keys, random)?;
            let started = Instant::now();
            let result = match (kind, &numbers[..]) {
                (Kind::Bank, [from, to]) => Box::pin(transactions.transfer(*from, *to, random)).await,
                _ => Box::pin(transactions.read_modify_write(&numbers, &value)).await,
            };
            return Ok((started, result));
        }
        let number = if kind == Kind::Insert { keys.begin_insert() } else { keys.draw(random) };
        if let Some(versions) = &self.versions {
            return Ok(versions.compare_and_set(target, client, number, value).await);
        }
        let key = key(number);
        let started = Instant::now();
        let found = |count: u64| count > 0;
        let hit = match kind {
            Kind::Rmw => return Ok((started, cas::read_modify_write(target, client, key, value).await)),
            Kind::Get => target.version(client, key).await.map(found),
            Kind::Scan => target.scan(client, key, random.random_range(1..=MAX_SCAN_ROWS)).await.map(found),
            Kind::Put | Kind::Insert => target.put(client, key, value).await.map(|()| true),
            // The prefilled values are not numbers, so each counter lies beside its key.
            Kind::Increment if let Target::Drover(drover) = target => {
                drover.increment([&key[..], b"/count"].concat(), 1).await.map(|_| true).map_err(Into::into)
            }
            Kind::Increment | Kind::Cas | Kind::TxnOne | Kind::TxnTwo | Kind::Bank => {
                anyhow::bail!("this client cannot run {kind:?}")
            }
        };
        if kind == Kind::Insert {
            keys.end_insert(number);
        }
        Ok((started, hit.map(|hit| Execution { hit, runs: 1 })))
    }
}
