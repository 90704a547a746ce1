//! The connections of a workload client, and the mapping between the history's keys and those that it sends.

use bytes::Bytes;
use drover_client::{Client, Error, Interval};
use drover_workloads::{WorkloadClient, unexpected_value};

use super::{AwsClient, EtcdClient, Gateways, RedisClient, S3Client};

/// The connections of one workload client.
#[derive(Debug, Clone)]
pub struct Clients {
    /// The default client.
    pub own: Client,
    /// One pinned client per node.
    pub gateways: Gateways,
    /// Pinned clients without automatic idempotency keys or retries.
    pub plain: Gateways,
    /// The client of the etcd port, if the workloads use that.
    pub etcd: Option<EtcdClient>,
    /// The client of the Redis port, if the workloads use that.
    pub redis: Option<RedisClient>,
    /// The client of the AWS port, if the workloads use that.
    pub aws: Option<AwsClient>,
    /// The client of the S3 port, if the workloads use that.
    pub s3: Option<S3Client>,
    /// A deterministic counter that selects the next gateway.
    pub turn: u64,
    /// Precedes every key in requests. The history omits it, so that both sides of an adoption name a key alike.
    pub prefix: &'static str,
}

impl Clients {
    /// Returns the same connections in a keyspace, where keys need no prefix.
    ///
    /// # Errors
    /// If a node cannot resolve the name.
    pub async fn in_keyspace(&self, name: &str) -> Result<Clients, Error> {
        let mut clients = Clients { prefix: "", ..self.clone() };
        for client in clients.gateways.iter_mut().chain(&mut clients.plain).chain([&mut clients.own]) {
            *client = client.keyspace(name).await?;
        }
        Ok(clients)
    }

    /// Returns the connection that runs the register, transaction and bank workloads.
    pub(super) fn protocol(&self) -> &dyn WorkloadClient {
        match (&self.etcd, &self.redis) {
            (Some(etcd), _) => etcd,
            (None, Some(redis)) => redis,
            (None, None) => &self.own,
        }
    }

    pub(super) fn redis(&self) -> &RedisClient {
        self.redis.as_ref().expect("`Test::kinds` requires the Redis port")
    }

    pub(super) fn aws(&self) -> &AwsClient {
        self.aws.as_ref().expect("`Test::kinds` requires the AWS port")
    }

    pub(super) fn s3(&self) -> &S3Client {
        self.s3.as_ref().expect("`Test::kinds` requires the S3 port")
    }

    /// Whether the connections use a keyspace other than `default`.
    pub fn is_in_keyspace(&self) -> bool {
        self.own.keyspace_id() != 0
    }

    /// Returns the key to send for a key of the history.
    pub(crate) fn key(&self, name: &str) -> Bytes {
        format!("{}{name}", self.prefix).into()
    }

    /// Returns the history's key for a returned key.
    pub(crate) fn name(&self, key: &[u8]) -> Result<String, Error> {
        let name = key.strip_prefix(self.prefix.as_bytes()).ok_or_else(|| unexpected_value(key))?;
        Ok(String::from_utf8_lossy(name).into_owned())
    }

    /// Returns the interval of all keys whose names start with `start`.
    pub(crate) fn below(&self, start: &str) -> Interval {
        Interval::prefix(self.key(start))
    }

    /// Scans the keys whose names start with `start`.
    pub(super) async fn rows(&self, start: &str) -> Result<Vec<(String, Bytes)>, Error> {
        self.named(self.own.snapshot(None).scan(self.below(start), false, 0).await?)
    }

    /// Names the rows of a scan. Checks for duplicate or unordered keys here, because callers that collect the rows
    /// would hide them.
    pub(super) fn named(&self, rows: Vec<(Bytes, Bytes)>) -> Result<Vec<(String, Bytes)>, Error> {
        in_order(rows)?.into_iter().map(|(key, value)| Ok((self.name(&key)?, value))).collect()
    }
}

fn in_order(rows: Vec<(Bytes, Bytes)>) -> Result<Vec<(Bytes, Bytes)>, Error> {
    let wrong = rows.windows(2).find(|pair| pair[0].0 >= pair[1].0).map(|pair| unexpected_value(&pair[1].0));
    wrong.map_or(Ok(rows), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_or_unordered_scan_keys_are_errors() {
        for (keys, is_right) in
            [(vec!["a", "b"], true), (vec!["a", "a"], false), (vec!["b", "a"], false), (vec![], true)]
        {
            let rows = keys.iter().map(|key| (Bytes::from(*key), Bytes::new())).collect();
            assert_eq!(in_order(rows).is_ok(), is_right, "{keys:?}");
        }
    }
}
