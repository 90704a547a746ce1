use bytes::Bytes;
use drover_client::Client;

/// A key-value store under test. Clones share connections.
pub trait Store: Clone + Send + Sync + 'static {
    /// Writes the rows atomically and waits for the acknowledgement. A single row uses a plain put.
    fn put(&self, rows: Vec<(Bytes, Bytes)>) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Reads the latest values from one snapshot and returns them in the order of `keys`.
    fn get(&self, keys: Vec<Bytes>) -> impl Future<Output = anyhow::Result<Vec<Option<Bytes>>>> + Send;
}

impl Store for Client {
    async fn put(&self, rows: Vec<(Bytes, Bytes)>) -> anyhow::Result<()> {
        if let [(key, value)] = &rows[..] {
            return Ok(Client::put(self, key.clone(), value.clone()).await.map(drop)?);
        }
        let txn = self.begin();
        rows.into_iter().for_each(|(key, value)| txn.put(key, value));
        Ok(txn.commit().await.map(drop)?)
    }

    async fn get(&self, keys: Vec<Bytes>) -> anyhow::Result<Vec<Option<Bytes>>> {
        if let [key] = &keys[..] {
            return Ok(vec![Client::get(self, key.clone()).await?.map(|version| version.value)]);
        }
        let got = self.batch_get(keys, None).await?;
        Ok(got.versions.into_iter().map(|version| version.map(|version| version.value)).collect())
    }
}
