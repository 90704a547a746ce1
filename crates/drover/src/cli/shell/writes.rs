//! Write commands: sent immediately, or buffered in the open transaction.

use bytes::Bytes;
use clap::Parser;
use drover_client::{Expectation, Update, WriteKind, WriteOptions};
use serde_json::json;

use super::session::Session;
use super::transaction::{OpenTransaction, count};
use crate::cli::{Exit, Output, Settle, kv};

impl Session {
    /// Puts or deletes.
    pub(super) async fn update(&mut self, key: Bytes, update: Update, output: &mut Output) -> anyhow::Result<Exit> {
        self.known.key(&key);
        let Some(open) = &self.open else {
            let kind = match update {
                Update::Put { value, ttl_ms } => WriteKind::Put { key, value, ttl_ms },
                Update::Delete => WriteKind::Delete { key },
            };
            return self.write(kind, output).await;
        };
        open.txn.write(key, update);
        self.buffered(output)
    }

    /// Buffers an increment or a range delete, which the command line runs outside a transaction. Returns `None` for
    /// any other command.
    pub(super) async fn buffer_external(
        &mut self,
        words: &[String],
        output: &mut Output,
    ) -> anyhow::Result<Option<Exit>> {
        #[derive(Parser)]
        struct Kv {
            #[command(subcommand)]
            command: kv::Command,
        }
        let Some(open) = self.open.as_ref().filter(|open| !open.read_only && words[0] == "kv") else { return Ok(None) };
        let notation = self.global.notation();
        match Kv::try_parse_from(words).map(|kv| kv.command) {
            Ok(kv::Command::Increment { key, args }) => match args.ttl {
                None => open.txn.increment(notation.parse_key(&key)?, args.by)?,
                Some(ttl) => open.txn.increment_ttl(notation.parse_key(&key)?, args.by, ttl)?,
            },
            Ok(kv::Command::DeleteRange(args)) if !args.dry_run => {
                self.interrupts.read(open.txn.delete_range(args.interval(notation)?)).await?;
            }
            _ => return Ok(None),
        }
        self.buffered(output).map(Some)
    }

    fn buffered(&self, output: &mut Output) -> anyhow::Result<Exit> {
        let writes = self.open.as_ref().map_or(0, OpenTransaction::writes);
        let text = format!("buffered until commit, {} so far", count(writes, "write", "writes"));
        self.global.print(output, &text, json!({ "kept": true, "writes": writes }))?;
        Ok(Exit::Done)
    }

    /// Writes if the current value is as expected.
    pub(super) async fn cas(
        &mut self,
        key: Bytes,
        expect: Expectation,
        update: Update,
        output: &mut Output,
    ) -> anyhow::Result<Exit> {
        self.known.key(&key);
        let Some(open) = &self.open else {
            return self.write(WriteKind::CompareAndSet { key, expect, update }, output).await;
        };
        let compared = async {
            if open.txn.update_if(key.clone(), expect, update).await? {
                return Ok(None);
            }
            open.txn.get(key.clone()).await.map(Some)
        };
        let Some(current) = self.interrupts.read(compared).await? else { return self.buffered(output) };
        let text = match &current {
            Some(value) => format!("not as expected: the value is {}", self.global.notation().format(value)),
            None => "not as expected: the key has no value".to_owned(),
        };
        let row = current.map(|value| self.global.notation().entry_json(&key, Some(&value)));
        self.print_negative(output, &text, json!({ "succeeded": false, "current": row }))?;
        Ok(Exit::No)
    }

    /// Sends one write with a fresh idempotency key, so that an unknown outcome can be settled.
    async fn write(&mut self, kind: WriteKind, output: &mut Output) -> anyhow::Result<Exit> {
        let key = kind.record_key().clone();
        let idempotency = self.client.new_idempotency();
        let options = WriteOptions { idempotency: Some(idempotency.clone()), ..WriteOptions::default() };
        let written = self.interrupts.write(self.client.write(kind, options)).await;
        let response = written.map_err(|error| Settle::Write { key: key.clone(), idempotency }.add_to(error))?;
        output.flush()?;
        kv::print_written(&self.global, output, &key, response)
    }
}
