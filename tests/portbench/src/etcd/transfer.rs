//! Transfers between accounts, as optimistic transactions: read two balances, then write both if neither has changed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use drover_etcdtypes::pb::compare::{CompareTarget, TargetUnion};
use drover_etcdtypes::pb::response_op::Response;
use drover_etcdtypes::{Client, pb};
use serde_json::Value;

use crate::{Load, key, list, report};

const DIRECTORY: &str = "accounts";
const OPENING_BALANCE: i64 = 1_000;
const MAX_AMOUNT: i64 = 10;

pub async fn measure(load: &Arc<Load>) -> Result<Value> {
    ensure!(load.options.keys >= 2, "a transfer needs two accounts; raise --keys");
    load.each_client(open_accounts).await?;
    let began = Instant::now();
    let latencies = load.each_client(|load, client| run(load, client, began)).await?;
    let elapsed = began.elapsed();
    let accounts = load.node(0).call(list(DIRECTORY)).await?.kvs;
    let total = accounts.iter().map(balance).sum::<Result<i64>>()?;
    let expected = OPENING_BALANCE * accounts.len() as i64;
    ensure!(total == expected, "the accounts total {total}, expected {expected}");
    report(latencies.concat(), elapsed)
}

async fn open_accounts(load: Arc<Load>, client: u64) -> Result<()> {
    for number in load.share(client, load.options.keys) {
        load.node(client).call(put_balance(number, OPENING_BALANCE)).await?;
    }
    Ok(())
}

/// Returns the latency of each transfer, including its retries.
async fn run(load: Arc<Load>, client: u64, began: Instant) -> Result<Vec<Duration>> {
    let accounts = load.options.keys;
    let mut latencies = Vec::new();
    while latencies.is_empty() || began.elapsed() < load.duration {
        let from = rand::random_range(0..accounts);
        let to = (from + rand::random_range(1..accounts)) % accounts;
        let amount = rand::random_range(1..=MAX_AMOUNT);
        let sent = Instant::now();
        transfer(load.node(client), [(from, -amount), (to, amount)]).await?;
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}

/// Adds an amount to each of two accounts. A failed compare returns the new balances, so a retry takes one request.
async fn transfer(node: &Client, changes: [(u64, i64); 2]) -> Result<()> {
    let read = |(number, _)| pb::RangeRequest { key: key(DIRECTORY, number), ..Default::default() }.into();
    let reads: Vec<pb::RequestOp> = changes.map(read).into();
    let mut response = node.call(pb::TxnRequest { success: reads.clone(), ..Default::default() }).await?;
    loop {
        let mut request = pb::TxnRequest { failure: reads.clone(), ..Default::default() };
        for ((number, amount), result) in changes.into_iter().zip(response.responses) {
            let Some(Response::ResponseRange(mut found)) = result.response else { bail!("a read has no result") };
            let account = found.kvs.pop().context("an account is missing")?;
            request.success.push(put_balance(number, balance(&account)? + amount).into());
            let target = CompareTarget::Mod.into();
            let target_union = Some(TargetUnion::ModRevision(account.mod_revision));
            request.compare.push(pb::Compare { key: account.key, target, target_union, ..Default::default() });
        }
        response = node.call(request).await?;
        if response.succeeded {
            return Ok(());
        }
    }
}

fn put_balance(number: u64, balance: i64) -> pb::PutRequest {
    pb::PutRequest { key: key(DIRECTORY, number), value: balance.to_be_bytes().to_vec().into(), ..Default::default() }
}

fn balance(account: &pb::KeyValue) -> Result<i64> {
    Ok(i64::from_be_bytes(account.value[..].try_into().context("an account has no balance")?))
}
