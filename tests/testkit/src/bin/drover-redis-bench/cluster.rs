//! A Redis Cluster as a [`Store`].

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use drover_bench::Store;
use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::cluster_routing::Slot;
use redis::io::tcp::TcpSettings;
use redis::{RedisError, RedisResult};

/// A cluster connection, shared by its clones.
#[derive(Clone)]
pub struct RedisCluster(ClusterConnection);

impl RedisCluster {
    /// Connects through one server. A refused request is retried every millisecond until `deadline`: the library's
    /// default backoff of over a second would count against Redis as a pause.
    pub async fn connect(address: &str, deadline: Duration) -> RedisResult<Self> {
        let client = ClusterClient::builder([format!("redis://{address}")])
            .tcp_settings(TcpSettings::default().set_nodelay(true))
            .retries(u32::MAX)
            .retry_wait_formula(1, 1)
            .min_retry_wait(1)
            .max_retry_wait(2)
            .response_timeout(deadline)
            .overall_response_timeout(Some(deadline))
            .build()?;
        Ok(Self(client.get_async_connection().await?))
    }
}

impl Store for RedisCluster {
    type Error = RedisError;

    async fn put(&self, rows: Vec<(Bytes, Bytes)>) -> RedisResult<()> {
        let mut command = redis::cmd(if rows.len() == 1 { "SET" } else { "MSET" });
        for (key, value) in &rows {
            command.arg(&key[..]).arg(&value[..]);
        }
        command.exec_async(&mut self.0.clone()).await
    }

    async fn get(&self, keys: Vec<Bytes>) -> RedisResult<Vec<Option<Bytes>>> {
        let mut connection = self.0.clone();
        let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
        let values: Vec<Option<Vec<u8>>> = match keys[..] {
            [key] => vec![redis::cmd("GET").arg(key).query_async(&mut connection).await?],
            _ => redis::cmd("MGET").arg(keys).query_async(&mut connection).await?,
        };
        Ok(values.into_iter().map(|value| value.map(Bytes::from)).collect())
    }
}

/// Returns a hash tag for each of the first `count` slots. A key that contains `{tag}` belongs to the tag's slot.
pub fn hash_tags(count: u16) -> Vec<String> {
    let mut missing: HashMap<Slot, usize> = (0..count).filter_map(Slot::new).zip(0..).collect();
    let mut tags = vec![String::new(); missing.len()];
    let candidates = (0u32..).map(|n| format!("{n:x}"));
    let found = candidates.filter_map(|tag| Some((missing.remove(&Slot::for_key(&tag))?, tag)));
    for (index, tag) in found.take(tags.len()) {
        tags[index] = tag;
    }
    tags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_a_tag() {
        let slots = hash_tags(300).into_iter().map(|tag| Slot::for_key(format!("a{{{tag}}}b")));
        assert!(slots.eq((0..300).filter_map(Slot::new)));
    }
}
