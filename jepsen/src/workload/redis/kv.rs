//! The register, list and bank workloads as Redis commands: a compare-and-set uses `WATCH`, a transaction `MULTI`, and
//! a transfer a script.

use async_trait::async_trait;
use bytes::Bytes;
use drover_checkers::register::{self, Action, Expect, Seen};
use drover_client::Error;
use drover_resp::Reply;
use drover_workloads::{OnConflict, Snapshot, Step, Transfer, WorkloadClient};
use tokio::time::{Duration, Instant, sleep};

use super::connection::{number, numbers, string, strings, unexpected};
use super::{RedisClient, element};
use crate::cluster::READY_TIMEOUT;

/// The target is not declared, so only validation protects it.
const TRANSFER: &str = "
    if tonumber(redis.call('GET', KEYS[1])) < tonumber(ARGV[2]) then return 0 end
    redis.call('DECRBY', KEYS[1], ARGV[2])
    redis.call('INCRBY', ARGV[1], ARGV[2])
    return 1";
const READ_PREFIX: &str = "
    local rows = {}
    for _, key in ipairs(redis.call('KEYS', ARGV[1] .. '*')) do
        table.insert(rows, key)
        table.insert(rows, redis.call('GET', key))
    end
    return rows";

#[async_trait]
impl WorkloadClient for RedisClient {
    async fn register(&self, key: String, action: Action) -> Result<register::Reply, Error> {
        let mut node = self.connect().await?;
        let seen = |value: Option<u64>| value.map(|_| Seen { value, commit_ts: None });
        match action {
            Action::Read => return Ok(register::Reply::Read(seen(number(&node.read(&["GET", &key]).await?)?))),
            Action::Write { value } => drop(node.call(&write(&key, Some(value))).await?),
            Action::Delete => drop(node.call(&write(&key, None)).await?),
            Action::Cas { expect, update } => {
                node.read(&["WATCH", &key]).await?;
                let found = number(&node.read(&["GET", &key]).await?)?;
                let holds = match expect {
                    Expect::Absent => found.is_none(),
                    Expect::Present => found.is_some(),
                    Expect::Value(value) => found == Some(value),
                    Expect::Version(_) => unreachable!("this client returns no versions"),
                };
                if !holds {
                    return Ok(register::Reply::CompareFailed(seen(found)));
                }
                node.transaction(vec![write(&key, update)]).await?;
            }
        }
        Ok(register::Reply::Written { commit_ts: None })
    }

    async fn transact(&self, steps: &mut [(String, Step)]) -> Result<Option<u64>, Error> {
        let commands = steps.iter().map(command).collect();
        let replies = self.connect().await?.transaction(commands).await?;
        for ((_, step), reply) in steps.iter_mut().zip(&replies) {
            match step {
                Step::Read(value) => *value = number(reply)?,
                Step::ReadList(list) => *list = numbers(reply)?,
                Step::Write(_) | Step::Append(_) => {}
            }
        }
        Ok(None)
    }

    async fn open_accounts(&self, keys: &[String], balance: i64) -> Result<(), Error> {
        // An attempt that commits late must not undo transfers.
        let mut command = words(&["MSETNX"]);
        let deadline = Instant::now() + READY_TIMEOUT;
        command.extend(keys.iter().flat_map(|key| [key.clone(), balance.to_string()]));
        loop {
            match self.connect().await?.call(&command).await {
                Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(100)).await,
                result => return result.map(drop),
            }
        }
    }

    /// The node itself runs a script again after a conflict.
    async fn transfer(&self, from: &str, to: &str, amount: u64, _: OnConflict) -> Result<Transfer, Error> {
        match self.connect().await?.call(&["EVAL", TRANSFER, "1", from, to, &amount.to_string()]).await? {
            Reply::Integer(0) => Ok(Transfer::InsufficientFunds),
            Reply::Integer(1) => Ok(Transfer::Committed(None)),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn read_keys(&self, keys: Vec<Bytes>) -> Result<Snapshot, Error> {
        let reply = self.connect().await?.read(&[&["MGET".into()], &keys[..]].concat()).await?;
        let Reply::Array(values) = &reply else { return Err(unexpected(&reply)) };
        let mut rows = Vec::new();
        for (key, value) in keys.into_iter().zip(values) {
            rows.extend(string(value)?.map(|value| (key, value)));
        }
        Ok(Snapshot { read_ts: None, rows })
    }

    async fn read_prefix(&self, prefix: Bytes, reverse: bool) -> Result<Snapshot, Error> {
        let reply = self.connect().await?.read(&["EVAL_RO".into(), READ_PREFIX.into(), "0".into(), prefix]).await?;
        let mut rows: Vec<_> =
            strings(&reply)?.as_chunks::<2>().0.iter().map(|row| (row[0].clone(), row[1].clone())).collect();
        rows.sort_by(|one, other| if reverse { other.cmp(one) } else { one.cmp(other) });
        Ok(Snapshot { read_ts: None, rows })
    }
}

fn command((key, step): &(String, Step)) -> Vec<String> {
    match step {
        Step::Read(_) => words(&["GET", key]),
        Step::Write(value) => write(key, Some(*value)),
        Step::ReadList(_) => words(&["LRANGE", key, "0", "-1"]),
        Step::Append(number) => words(&["RPUSH", key, &element(*number)]),
    }
}

fn write(key: &str, value: Option<u64>) -> Vec<String> {
    value.map_or(words(&["DEL", key]), |value| words(&["SET", key, &value.to_string()]))
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
