//! Read commands: on the latest data, at a timestamp, or in the open transaction.

use bytes::Bytes;
use drover_client::{Entry, Interval, Timestamp};
use serde_json::{Value, json};

use super::session::Session;
use crate::cli::kv::{self, ScanOptions};
use crate::cli::{Exit, Output};

impl Session {
    /// Prints the value of a key.
    pub(super) async fn get(&mut self, key: Bytes, at: Option<Timestamp>, output: &mut Output) -> anyhow::Result<Exit> {
        self.known.key(&key);
        let notation = self.global.notation();
        let (value, object) = match &self.open {
            Some(open) => {
                let value = self.interrupts.read(open.txn.get(key.clone())).await?;
                let object = notation.entry_json(&key, value.as_ref());
                (value, Value::from(object))
            }
            None => {
                let found = self.interrupts.read(kv::get(&self.client, key.clone(), at)).await?;
                let object = found.as_ref().map(|version| kv::row_json(notation, &key, version, false));
                (found.map(|version| version.value), object.unwrap_or_default())
            }
        };
        let Some(value) = value else {
            let object = kv::no_value_json(notation, &key);
            self.print_negative(output, &format!("{} has no value", notation.format(&key)), object)?;
            return Ok(Exit::No);
        };
        self.global.print(output, &notation.format(&value), object)?;
        Ok(Exit::Done)
    }

    /// Prints the rows of a range, page by page. With `--json`, it collects them for one object.
    pub(super) async fn scan(
        &mut self,
        keys: Interval,
        options: ScanOptions,
        output: &mut Output,
    ) -> anyhow::Result<Exit> {
        let notation = self.global.notation();
        let mut rows = Vec::new();
        let mut print = |key: &Bytes, value: &[u8], object: Value, output: &mut Output| {
            self.known.key(key);
            if self.global.json {
                rows.push(object);
                return Ok(());
            }
            output.line(&options.line(notation, key, value))
        };
        if let Some(open) = &self.open {
            let limit = usize::try_from(options.limit).unwrap_or(usize::MAX);
            for (key, value) in self.interrupts.read(open.txn.scan(keys, options.reverse, limit)).await? {
                print(&key, &value, notation.entry_json(&key, (!options.keys_only).then_some(&value)).into(), output)?;
            }
        } else {
            let mut scan = self.client.scan(options.query(keys));
            while let Some(page) = self.interrupts.read(scan.next_page()).await? {
                for Entry { key, version } in page.entries {
                    print(&key, &version.value, kv::row_json(notation, &key, &version, options.keys_only), output)?;
                }
                output.flush()?;
            }
        }
        if self.global.json {
            output.json(&json!({ "rows": rows }))?;
        }
        Ok(Exit::Done)
    }

    /// Prints how many keys a range has.
    pub(super) async fn count(
        &mut self,
        interval: Interval,
        at: Option<Timestamp>,
        output: &mut Output,
    ) -> anyhow::Result<Exit> {
        let counted = async {
            match &self.open {
                Some(open) => open.txn.scan(interval, false, 0).await.map(|rows| rows.len() as u64),
                None => self.client.count(interval, at).await,
            }
        };
        let rows = self.interrupts.read(counted).await?;
        kv::print_count(&self.global, output, rows)
    }
}
