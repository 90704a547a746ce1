//! The register, list and bank workloads as etcd requests. A write that depends on a read compares its revision.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use drover_checkers::register::{Action, Expect, Reply, Seen};
use drover_client::{Error, Reason};
use drover_etcdtypes::pb;
use drover_etcdtypes::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use drover_etcdtypes::pb::range_request::SortOrder;
use drover_etcdtypes::pb::response_op::Response;
use drover_workloads::{OnConflict, Snapshot, Step, Transfer, WorkloadClient, parse_list, parse_number};
use tokio::time::Instant;

use super::{EtcdClient, TIMEOUT, classify, get, list, put};

#[async_trait]
impl WorkloadClient for EtcdClient {
    async fn register(&self, key: String, action: Action) -> Result<Reply, Error> {
        let delete = pb::DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
        let (header, wrote) = match action {
            Action::Read => {
                let found = self.call(get(key)).await.map_err(Error::for_read)?;
                return self.seen(found.kvs.first()).map(Reply::Read);
            }
            Action::Write { value } => (self.call(put(&key, value)).await?.header, true),
            Action::Delete => self.call(delete).await.map(|response| (response.header, response.deleted > 0))?,
            Action::Cas { expect, update } => {
                let success = vec![update.map_or(delete.into(), |value| put(&key, value).into())];
                let compare = vec![self.compare(&key, expect)];
                let failure = vec![get(&key).into()];
                let response = self.call(pb::TxnRequest { compare, success, failure }).await?;
                if !response.succeeded {
                    return self.seen(found(&response).next().flatten()).map(Reply::CompareFailed);
                }
                (response.header, update.is_some() || expect != Expect::Absent)
            }
        };
        // Deleting an absent key commits nothing.
        Ok(Reply::Written { commit_ts: wrote.then(|| self.at(header)) })
    }

    async fn transact(&self, steps: &mut [(String, Step)]) -> Result<Option<u64>, Error> {
        let mut txn = pb::TxnRequest::default();
        let mut lists = BTreeMap::new();
        for (key, step) in &*steps {
            if matches!(step, Step::Append(_)) && !lists.contains_key(key) {
                let list = self.read_for(&mut txn, key).await?;
                lists.insert(key.clone(), String::from_utf8_lossy(&list).into_owned());
            }
        }
        // A Txn may put a key only once, so a read between two writes gets its value here. The node answers all others.
        let mut unsent = BTreeMap::new();
        let mut local_reads = Vec::new();
        for (index, (key, step)) in steps.iter().enumerate() {
            let value = match step {
                Step::Write(value) => value.to_string(),
                Step::Append(element) => format!("{}{element},", unsent.get(key).unwrap_or(&lists[key])),
                Step::Read(_) | Step::ReadList(_) => {
                    local_reads.push(unsent.get(key).cloned().map(Bytes::from));
                    txn.success.push(get(key).into());
                    continue;
                }
            };
            if steps[index + 1..].iter().any(|(later, step)| later == key && is_write(step)) {
                unsent.insert(key.clone(), value);
            } else {
                unsent.remove(key);
                txn.success.push(put(key, value).into());
            }
        }
        let response = self.commit(txn).await?;
        let mut returned = found(&response);
        for ((_, step), local) in steps.iter_mut().filter(|(_, step)| !is_write(step)).zip(local_reads) {
            let value = local.or(returned.next().flatten().map(|kv| kv.value.clone()));
            *step = match step {
                Step::ReadList(_) => Step::ReadList(parse_list(&value.unwrap_or_default())?),
                _ => Step::Read(value.as_deref().map(parse_number).transpose()?),
            };
        }
        Ok(Some(self.at(response.header)))
    }

    async fn open_accounts(&self, keys: &[String], balance: i64) -> Result<(), Error> {
        let success = keys.iter().map(|key| put(key, balance).into()).collect();
        let patient = self.next_node().clone().with_metadata("grpc-timeout", "60S".parse().expect("it is ASCII"));
        patient
            .call(pb::TxnRequest { success, ..Default::default() })
            .await
            .map(drop)
            .map_err(|status| classify(&status))
    }

    async fn transfer(&self, from: &str, to: &str, amount: u64, on_conflict: OnConflict) -> Result<Transfer, Error> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let mut txn = pb::TxnRequest::default();
            let source = parse_number(&self.read_for(&mut txn, from).await?)?;
            let target = parse_number(&self.read_for(&mut txn, to).await?)?;
            let Some(remaining) = source.checked_sub(amount) else { return Ok(Transfer::InsufficientFunds) };
            if from == to {
                return Ok(Transfer::Committed(None));
            }
            txn.success = vec![put(from, remaining).into(), put(to, target + amount).into()];
            let retries = on_conflict == OnConflict::Retry && Instant::now() < deadline;
            match self.commit(txn).await {
                Err(error) if retries && error.reason == Reason::TxnConflict => {}
                result => return Ok(Transfer::Committed(Some(self.at(result?.header)))),
            }
        }
    }

    async fn read_keys(&self, keys: Vec<Bytes>) -> Result<Snapshot, Error> {
        let success = keys.iter().map(|key| get(key).into()).collect();
        let response = self.call(pb::TxnRequest { success, ..Default::default() }).await.map_err(Error::for_read)?;
        let rows = found(&response).flatten().map(|kv| (kv.key.clone(), kv.value.clone())).collect();
        Ok(Snapshot { read_ts: Some(self.at(response.header)), rows })
    }

    async fn read_prefix(&self, prefix: Bytes, reverse: bool) -> Result<Snapshot, Error> {
        let sort_order = if reverse { SortOrder::Descend } else { SortOrder::None }.into();
        let response = self.call(pb::RangeRequest { sort_order, ..list(&prefix) }).await.map_err(Error::for_read)?;
        let rows = response.kvs.into_iter().map(|kv| (kv.key, kv.value)).collect();
        Ok(Snapshot { read_ts: Some(self.at(response.header)), rows })
    }
}

impl EtcdClient {
    /// Reads a key, and makes `txn` depend on its revision. An absent key has an empty value.
    async fn read_for(&self, txn: &mut pb::TxnRequest, key: &str) -> Result<Bytes, Error> {
        let found = self.call(get(key)).await.map_err(Error::for_read)?.kvs.pop();
        let expect = found.as_ref().map_or(Expect::Absent, |kv| Expect::Version(self.timestamp(kv.mod_revision)));
        txn.compare.push(self.compare(key, expect));
        Ok(found.unwrap_or_default().value)
    }

    /// A failed compare is definite, so the checkers notice a node that runs a committed Txn again.
    async fn commit(&self, txn: pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        let response = self.call(txn).await?;
        if response.succeeded { Ok(response) } else { Err(Error::definite(Reason::TxnConflict, "a compare failed")) }
    }

    fn compare(&self, key: &str, expect: Expect) -> pb::Compare {
        use CompareResult::{Equal, Greater};
        let (target, result, operand) = match expect {
            Expect::Absent => (CompareTarget::Create, Equal, TargetUnion::CreateRevision(0)),
            Expect::Present => (CompareTarget::Version, Greater, TargetUnion::Version(0)),
            Expect::Value(value) => (CompareTarget::Value, Equal, TargetUnion::Value(value.to_string().into())),
            Expect::Version(ts) => (CompareTarget::Mod, Equal, TargetUnion::ModRevision(self.revision(ts))),
        };
        let key = key.to_owned().into();
        let range_end = Bytes::new();
        pb::Compare { result: result.into(), target: target.into(), key, range_end, target_union: Some(operand) }
    }

    fn seen(&self, kv: Option<&pb::KeyValue>) -> Result<Option<Seen>, Error> {
        let Some(kv) = kv else { return Ok(None) };
        Ok(Some(Seen { value: Some(parse_number(&kv.value)?), commit_ts: Some(self.timestamp(kv.mod_revision)) }))
    }
}

fn is_write(step: &Step) -> bool {
    matches!(step, Step::Write(_) | Step::Append(_))
}

/// What each Range of a Txn found.
fn found(response: &pb::TxnResponse) -> impl Iterator<Item = Option<&pb::KeyValue>> {
    response.responses.iter().filter_map(|operation| match &operation.response {
        Some(Response::ResponseRange(range)) => Some(range.kvs.first()),
        _ => None,
    })
}
