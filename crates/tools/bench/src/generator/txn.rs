//! Transaction workloads: read-modify-write of one key or two keys (in one group or across two), and bank transfers.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use drover_client::{Client, Error, GroupId, Transaction};
use rand::RngExt;
use rand::rngs::StdRng;

use super::Plan;
use super::keys::{Keys, key};
use super::report::Kind;

/// Initial balance of each account.
const OPENING_BALANCE: u64 = 1_000;
/// Maximum amount of one transfer.
const MAX_TRANSFER: u64 = 10;
/// Accounts opened or read per batch.
const ACCOUNTS_PER_BATCH: u64 = 100;

/// The ranges of key numbers that each group owns.
#[derive(Debug, Clone)]
pub struct Placement(Vec<(GroupId, Vec<Range<u64>>)>);

impl Placement {
    /// Fetches the routes and partitions `0..keys` by group.
    pub async fn of(client: &Client, keys: u64) -> anyhow::Result<Placement> {
        let routes = client.routes().await?;
        let spans = routes.routes.iter().map(|route| {
            let first = numbers_below(keys, &route.start);
            let end = route.end.as_ref().map_or(keys, |end| numbers_below(keys, end));
            (GroupId(route.group_id), first..end)
        });
        Ok(Placement::from_spans(spans))
    }

    fn from_spans(spans: impl IntoIterator<Item = (GroupId, Range<u64>)>) -> Placement {
        let mut groups: Vec<(GroupId, Vec<Range<u64>>)> = Vec::new();
        for (group, span) in spans.into_iter().filter(|(_, span)| !span.is_empty()) {
            match groups.iter_mut().find(|(known, _)| *known == group) {
                Some((_, spans)) => spans.push(span),
                None => groups.push((group, vec![span])),
            }
        }
        Placement(groups)
    }

    /// Draws two distinct key numbers from one group.
    fn within_a_group(&self, random: &mut StdRng) -> anyhow::Result<[u64; 2]> {
        let eligible: Vec<&Vec<Range<u64>>> = self.0.iter().map(|(_, spans)| spans).filter(|s| count(s) > 1).collect();
        ensure!(!eligible.is_empty(), "no group owns at least two of the keys; increase --keys");
        let spans = eligible[random.random_range(0..eligible.len())];
        let first = random.random_range(0..count(spans));
        let second = (first + random.random_range(1..count(spans))) % count(spans);
        Ok([nth(spans, first), nth(spans, second)])
    }

    /// Draws two key numbers from different groups.
    fn across_groups(&self, random: &mut StdRng) -> anyhow::Result<[u64; 2]> {
        ensure!(self.0.len() > 1, "all keys lie in one group; move some of them to a second group first");
        let first = random.random_range(0..self.0.len());
        let second = (first + random.random_range(1..self.0.len())) % self.0.len();
        Ok([first, second].map(|group| {
            let spans = &self.0[group].1;
            nth(spans, random.random_range(0..count(spans)))
        }))
    }
}

/// Counts the keys numbered `0..keys` that sort below `bound`.
fn numbers_below(keys: u64, bound: &[u8]) -> u64 {
    let mut low = 0;
    let mut high = keys;
    while low < high {
        let middle = low + (high - low) / 2;
        if key(middle)[..] < *bound { low = middle + 1 } else { high = middle }
    }
    low
}

fn count(spans: &[Range<u64>]) -> u64 {
    spans.iter().map(|span| span.end - span.start).sum()
}

/// Returns the number at `index` in the concatenated spans. `index` must be less than their [`count`].
fn nth(spans: &[Range<u64>], index: u64) -> u64 {
    spans.iter().cloned().flatten().nth(index as usize).expect("the index is within the spans")
}

/// A transaction's result and the number of attempts it took.
#[derive(Debug)]
pub struct Execution {
    /// False for a negative result, such as a failed comparison or an absent key.
    pub hit: bool,
    pub runs: u64,
}

/// Runs transactions on Drover.
#[derive(Clone)]
pub struct Transactions {
    client: Client,
    placement: Arc<Placement>,
    keys: u64,
    accounts: u64,
    tenants: u64,
}

impl Transactions {
    pub async fn on(client: Client, plan: &Plan) -> anyhow::Result<Transactions> {
        let Plan { keys, accounts, tenants, .. } = *plan;
        let placement = Arc::new(Placement::of(&client, keys).await?);
        Ok(Transactions { client, placement, keys, accounts, tenants })
    }

    /// Draws a transaction's key numbers, or its account numbers for the bank workload.
    pub fn draw(&self, kind: Kind, keys: &Keys, random: &mut StdRng) -> anyhow::Result<Vec<u64>> {
        match kind {
            Kind::TxnOne => Ok(self.placement.within_a_group(random)?.to_vec()),
            Kind::TxnTwo => Ok(self.placement.across_groups(random)?.to_vec()),
            Kind::Bank => {
                let tenant = random.random_range(0..self.tenants);
                let [first, end] = [tenant, tenant + 1].map(|tenant| tenant * self.accounts / self.tenants);
                let from = random.random_range(0..end - first);
                let count = end - first;
                Ok(vec![first + from, first + (from + random.random_range(1..count)) % count])
            }
            _ => Ok(vec![keys.draw(random)]),
        }
    }

    /// Atomically reads and overwrites the keys.
    pub async fn read_modify_write(&self, numbers: &[u64], value: &Bytes) -> anyhow::Result<Execution> {
        let keys: Vec<Bytes> = numbers.iter().copied().map(key).collect();
        let runs = AtomicU64::new(0);
        let work = async |txn: Transaction| {
            runs.fetch_add(1, Ordering::Relaxed);
            let found = txn.batch_get(keys.iter().cloned()).await?;
            for key in &keys {
                txn.put(key.clone(), value.clone());
            }
            Ok::<_, Error>(found.iter().all(Option::is_some))
        };
        let all_found = self.client.transaction(work).await?;
        Ok(Execution { hit: all_found, runs: runs.into_inner() })
    }

    /// Transfers a random amount between two accounts. Reports a miss if the funds are insufficient.
    pub async fn transfer(&self, from: u64, to: u64, random: &mut StdRng) -> anyhow::Result<Execution> {
        let accounts = [self.account(from), self.account(to)];
        let amount = random.random_range(1..=MAX_TRANSFER);
        let runs = AtomicU64::new(0);
        let work = async |txn: Transaction| {
            runs.fetch_add(1, Ordering::Relaxed);
            let found = txn.batch_get(accounts.iter().cloned()).await?;
            let [Some(from_balance), Some(to_balance)] = [balance(&found[0]), balance(&found[1])] else {
                bail!("an account has no balance");
            };
            if from_balance < amount {
                return Ok(false);
            }
            txn.put(accounts[0].clone(), (from_balance - amount).to_be_bytes().to_vec());
            txn.put(accounts[1].clone(), (to_balance + amount).to_be_bytes().to_vec());
            Ok(true)
        };
        let hit = self.client.transaction(work).await?;
        Ok(Execution { hit, runs: runs.into_inner() })
    }

    /// Returns an account's key. Accounts are spread evenly over the benchmark keys, and thus over the groups.
    fn account(&self, number: u64) -> Bytes {
        let prefix =
            key(u64::try_from(u128::from(number) * u128::from(self.keys) / u128::from(self.accounts)).unwrap_or(0));
        [&prefix[..], b"/account/", number.to_string().as_bytes()].concat().into()
    }

    /// Gives every account its opening balance.
    pub async fn open_accounts(&self) -> anyhow::Result<()> {
        for first in (0..self.accounts).step_by(ACCOUNTS_PER_BATCH as usize) {
            let open = async |txn: Transaction| {
                for number in first..(first + ACCOUNTS_PER_BATCH).min(self.accounts) {
                    txn.put(self.account(number), OPENING_BALANCE.to_be_bytes().to_vec());
                }
                Ok::<_, Error>(())
            };
            self.client.transaction(open).await?;
        }
        Ok(())
    }

    /// Checks the total of all accounts at one snapshot.
    ///
    /// # Errors
    /// If a read fails, a balance is missing, or the total has changed.
    pub async fn audit(&self) -> anyhow::Result<()> {
        let snapshot = self.client.snapshot(None);
        let mut total = 0;
        for first in (0..self.accounts).step_by(ACCOUNTS_PER_BATCH as usize) {
            let numbers = first..(first + ACCOUNTS_PER_BATCH).min(self.accounts);
            let accounts: Vec<Bytes> = numbers.map(|number| self.account(number)).collect();
            for (account, value) in accounts.iter().zip(snapshot.batch_get(accounts.clone()).await?) {
                total += balance(&value).with_context(|| format!("{account:?} has no balance"))?;
            }
        }
        let expected = self.accounts * OPENING_BALANCE;
        ensure!(total == expected, "the accounts total {total}, expected {expected}: money was created or lost");
        Ok(())
    }
}

fn balance(value: &Option<Bytes>) -> Option<u64> {
    value.as_deref()?.try_into().ok().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn placement() -> Placement {
        let spans = [(2, 0..10), (3, 10..10), (4, 10..30), (2, 30..40)];
        Placement::from_spans(spans.map(|(group, span)| (GroupId(group), span)))
    }

    fn group_of(number: u64) -> u64 {
        if (10..30).contains(&number) { 4 } else { 2 }
    }

    #[test]
    fn route_bounds_map_to_key_numbers() {
        let cases: [(&[u8], u64); 6] = [
            (b"", 0),
            (b"bench/000000000000", 0),
            (b"bench/000000000033", 33),
            (b"bench/000000000033/account", 34),
            (b"bench/000000000100", 100),
            (b"c", 100),
        ];
        for (bound, below) in cases {
            assert_eq!(numbers_below(100, bound), below, "{bound:?}");
        }
    }

    #[test]
    fn key_pairs_have_the_requested_placement() {
        let placement = placement();
        let mut random = StdRng::seed_from_u64(7);
        let mut seen = [false; 40];
        for _ in 0..1_000 {
            let [a, b] = placement.within_a_group(&mut random).unwrap();
            assert!(a != b && group_of(a) == group_of(b), "{a} {b}");
            seen[a as usize] = true;
            let [a, b] = placement.across_groups(&mut random).unwrap();
            assert_ne!(group_of(a), group_of(b), "{a} {b}");
            seen[b as usize] = true;
        }
        assert!(seen.iter().all(|seen| *seen), "every key is drawn");
    }

    #[test]
    fn an_impossible_placement_is_an_error() {
        let mut random = StdRng::seed_from_u64(7);
        let alone = Placement::from_spans([(GroupId(2), 0..1)]);
        assert!(alone.within_a_group(&mut random).unwrap_err().to_string().contains("--keys"));
        assert!(alone.across_groups(&mut random).unwrap_err().to_string().contains("one group"));
    }
}
