//! Probes with forged or duplicated requests.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use drover_client::{Interval, Timestamp, TxnId, WriteKind, WriteOptions};
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::proto::v1::txn_client::TxnClient;
use drover_wire::proto::v1::{self, ScanRequest, TxnCommitRequest};
use drover_wire::{encode_key_range, encode_txn_id};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{PREFIXES, ProbeResult, REQUEST_TIMEOUT, required};
use crate::nemesis::Nemesis;

/// The position of the snapshot in a scan token, after a version and a hash.
const SNAPSHOT: std::ops::Range<usize> = 9..17;
/// Ten seconds as a timestamp difference, used to forge a future snapshot.
const AHEAD: u64 = 10_000 << 16;
/// The number of transactions to send twice.
const TWICE: usize = 20;
/// Time for a new leader's immediate sweep of expired records.
const SWEPT: Duration = Duration::from_millis(500);

/// Rewrites a scan token to use a future snapshot.
fn ahead(token: &[u8]) -> Result<Bytes> {
    let (body, _) = token.split_last_chunk::<4>().context("the token is too short")?;
    let mut forged = body.to_vec();
    let snapshot = forged.get_mut(SNAPSHOT).context("the token is too short")?;
    let read_ts = u64::from_be_bytes(snapshot.try_into()?) + AHEAD;
    snapshot.copy_from_slice(&read_ts.to_be_bytes());
    let checksum = crc_fast::crc32_iscsi(&forged);
    forged.extend_from_slice(&checksum.to_be_bytes());
    Ok(forged.into())
}

/// Builds a commit request that puts these keys.
pub(super) fn puts(id: TxnId, attempt: u32, start_ts: Timestamp, keys: &[Bytes]) -> TxnCommitRequest {
    let put = |key: &Bytes| v1::Mutation {
        key: key.clone(),
        update: Some(v1::mutation::Update::Put(v1::PutUpdate { value: "1".into(), ttl_ms: 0 })),
    };
    TxnCommitRequest {
        txn_id: encode_txn_id(id),
        attempt,
        start_ts: start_ts.raw(),
        mutations: keys.iter().map(put).collect(),
        timeout_ms: u32::try_from(REQUEST_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
        ..TxnCommitRequest::default()
    }
}

impl Nemesis {
    pub(super) fn url(&self, node: u64) -> String {
        format!("http://{}", self.cluster.endpoint(node))
    }

    pub(super) async fn cursor(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        for key in [&fixture.stays, &fixture.moves] {
            required(self.client.put(key.clone(), "1").await)?;
        }
        let (node, _) = self.two_nodes(rng)?;
        let mut kv = KvClient::connect(self.url(node)).await?;
        let both = Interval::new(fixture.stays, drover_client::End::Key(format!("{}~", fixture.moves).into()))?;
        let request = ScanRequest { range: Some(encode_key_range(&both)), limit_rows: 1, ..ScanRequest::default() };
        let cursor = kv.scan(request.clone()).await?.into_inner().cursor;
        let forged = ScanRequest { cursor: ahead(&cursor)?, ..request.clone() };
        let taken = kv.scan(forged).await.is_ok();
        // The unmodified token must work.
        kv.scan(ScanRequest { cursor, ..request }).await?;
        Ok(taken.then(|| "a scan resumed at a future snapshot".to_owned()))
    }

    pub(super) async fn late_commit(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let key = fixture.stays;
        let now = self.now().await?;
        let txn = self.client.begin_at(now);
        txn.put(key.clone(), "1");
        required(txn.clone().commit().await)?;
        required(self.client.put(key.clone(), "2").await)?;
        // Wait for the record to expire, given a short `txn.max_age_ms`.
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        self.change_leader(fixture.source, &[]).await?;
        tokio::time::sleep(SWEPT).await;
        let again = txn.commit().await;
        let holds = required(self.client.get(key.clone()).await)?.map(|version| version.value);
        Ok((holds.as_deref() != Some(b"2")).then(|| format!("{key} holds {holds:?} after a late commit: {again:?}")))
    }

    pub(super) async fn late_put(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let key = fixture.stays;
        let options = WriteOptions { idempotency: Some(self.client.new_idempotency()), ..WriteOptions::default() };
        let put = WriteKind::Put { key: key.clone().into(), value: "1".into(), ttl_ms: None };
        required(self.client.write(put.clone(), options.clone()).await)?;
        required(self.client.put(key.clone(), "2").await)?;
        self.change_leader(fixture.source, &[]).await?;
        tokio::time::sleep(SWEPT).await;
        let again = self.client.write(put, options).await;
        let holds = required(self.client.get(key.clone()).await)?.map(|version| version.value);
        Ok((holds.as_deref() != Some(b"2")).then(|| format!("{key} holds {holds:?} after a late put: {again:?}")))
    }

    pub(super) async fn two_attempts(&self, rng: &mut StdRng) -> ProbeResult {
        let (one, other) = self.two_nodes(rng)?;
        let mut one = TxnClient::connect(self.url(one)).await?;
        let mut other = TxnClient::connect(self.url(other)).await?;
        for _ in 0..TWICE {
            let name: u32 = rng.random();
            let [from, _, to] = PREFIXES;
            let keys = [from, to].map(|prefix| Bytes::from(format!("{prefix}{name:08x}")));
            let now = self.now().await?;
            let id = TxnId((u128::from(name) << 64 | u128::from(now.raw())).to_be_bytes());
            let request = |attempt| puts(id, attempt, now, &keys);
            let later = Duration::from_millis(rng.random_range(0..6));
            let second = async {
                tokio::time::sleep(later).await;
                other.commit(request(2)).await
            };
            let (first, second) = tokio::join!(one.commit(request(1)), second);
            let there = required(self.client.batch_get(keys.to_vec(), None).await)?;
            let there: Vec<bool> = there.versions.iter().map(Option::is_some).collect();
            match there[..] {
                [from, to] if from != to => {
                    return Ok(Some(format!("a transaction was partly applied: {there:?}; {first:?}, {second:?}")));
                }
                [false, false] if first.is_ok() || second.is_ok() => {
                    return Ok(Some(format!("a committed transaction was lost: {first:?}, {second:?}")));
                }
                [_, _] => {}
                _ => bail!("expected results for two keys"),
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forged_token_differs_only_in_its_snapshot() {
        let mut token = vec![1];
        token.extend_from_slice(&[7; 8]);
        token.extend_from_slice(&(5u64 << 16).to_be_bytes());
        token.extend_from_slice(b"next");
        let checksum = crc_fast::crc32_iscsi(&token);
        token.extend_from_slice(&checksum.to_be_bytes());
        let forged = ahead(&token).unwrap();
        let (body, checksum) = forged.split_last_chunk::<4>().unwrap();
        assert_eq!(u32::from_be_bytes(*checksum), crc_fast::crc32_iscsi(body));
        assert_eq!(body[SNAPSHOT], (10_005u64 << 16).to_be_bytes());
        assert_eq!((&body[..9], &body[17..]), (&token[..9], &b"next"[..]));
        assert!(ahead(b"short").is_err());
    }
}
