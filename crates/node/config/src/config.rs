//! Loads a [`Config`], and derives values from its settings.

use std::path::Path;

use bytesize::ByteSize;
use drover_catalog::job::MigratorOptions;

use crate::file::read_file;
use crate::read::Reader;
use crate::{Address, Config, ConfigError, Sources, rules};

/// Maximum ratio of message size to payload size. Even a one-byte key needs a tag and a length.
const MESSAGE_TO_PAYLOAD: usize = 4;
/// Encoding overhead per key of a transaction: tags, lengths, an expectation and a TTL.
const KEY_OVERHEAD_BYTES: usize = 64;
/// Allowance for the other request fields, and for small requests that a client batches into the same message.
const REQUEST_OVERHEAD_BYTES: usize = 1 << 20;

impl Config {
    /// Loads the configuration from the file, variables and flags. It must set the ids; see [`Startup`].
    ///
    /// # Errors
    /// If the file cannot be read or any setting is invalid.
    pub fn load(sources: &Sources) -> Result<Self, ConfigError> {
        let text = read_file(sources)?;
        Self::from_text(sources.file.as_deref().zip(text.as_deref()), sources)
    }

    pub(crate) fn from_text(file: Option<(&Path, &str)>, sources: &Sources) -> Result<Self, ConfigError> {
        let mut reader = Reader::open(file, sources);
        reader.close();
        let config = Self::read(&mut reader);
        if reader.is_parsed() {
            config.bootstrap.check(config.node.id, !config.cluster.join.0.is_empty(), &mut reader);
            rules::check(&config, &mut reader);
        }
        let problems = reader.into_problems();
        if problems.is_empty() { Ok(config) } else { Err(ConfigError::Wrong(problems)) }
    }

    /// The gRPC address at which clients and peers reach this node.
    pub fn advertised_grpc(&self) -> Address {
        let listed = self.bootstrap.node(self.node.id).map(|node| node.grpc.clone());
        self.node.grpc_advertise.clone().or(listed).unwrap_or_else(|| self.node.grpc_listen.into())
    }

    /// The HTTP address of this node's health and metrics endpoints.
    pub fn advertised_admin(&self) -> Address {
        let listed = self.bootstrap.node(self.node.id).map(|node| node.admin.clone());
        self.node.admin_advertise.clone().or(listed).unwrap_or_else(|| self.node.admin_listen.into())
    }

    /// Where a browser finds this node's console.
    pub fn console_url(&self) -> String {
        let listen = self.node.admin_listen;
        match self.enforces_authentication() {
            true => format!("https://{}/", self.advertised_admin()),
            false if listen.ip().is_unspecified() && !self.admin.allow_remote => {
                format!("http://localhost:{}/", listen.port())
            }
            false => format!("http://{}/", self.advertised_admin()),
        }
    }

    /// The request limits as a [`drover_types::Limits`].
    pub fn request_limits(&self) -> drover_types::Limits {
        let bytes = |size: ByteSize| usize::try_from(size.0).unwrap_or(usize::MAX);
        let number = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        drover_types::Limits {
            key_bytes: bytes(self.limits.key_bytes),
            value_bytes: bytes(self.limits.value_bytes),
            batch_bytes: bytes(self.limits.batch_bytes),
            idempotency_key_bytes: bytes(self.limits.idempotency_key_bytes),
            txn_mutations: number(self.txn.max_mutations),
            txn_reads: number(self.txn.max_reads),
        }
    }

    /// The largest client message that the node decodes, in bytes. It fits any request of up to twice the limits, so
    /// the error for such a request can name the limit and the excess.
    pub fn message_bytes(&self) -> usize {
        let limits = self.request_limits();
        let payload = limits.batch_bytes.saturating_mul(MESSAGE_TO_PAYLOAD);
        let overhead = limits.txn_mutations.saturating_add(limits.txn_reads).saturating_mul(KEY_OVERHEAD_BYTES);
        payload.saturating_add(overhead).saturating_add(REQUEST_OVERHEAD_BYTES).min(drover_wire::MAX_MESSAGE_BYTES)
    }

    /// The default options of a move.
    pub fn job_options(&self) -> drover_catalog::job::JobOptions {
        let max_bytes_per_second = self.migration.bytes_per_second.0;
        drover_catalog::job::JobOptions { max_bytes_per_second, ..Default::default() }
    }

    /// The options of the migrator, which drives moves.
    pub fn migrator_options(&self) -> MigratorOptions {
        let migration = &self.migration;
        MigratorOptions {
            chunk_bytes: usize::try_from(migration.chunk_bytes.0).unwrap_or(usize::MAX),
            min_link_bytes: migration.min_link_bytes.0,
            share_percent: u32::try_from(migration.share_percent).unwrap_or(u32::MAX),
            streams: usize::try_from(migration.streams).unwrap_or(usize::MAX),
            jobs_at_once: usize::try_from(migration.jobs_at_once).unwrap_or(usize::MAX),
            slowest_writers: migration.slowest_writers_bytes_per_second.0,
            failed_copy_kept: migration.failed_copy_kept,
            catch_up: migration.catch_up,
            ..MigratorOptions::default()
        }
    }
}
