//! Derives the budgets that no source sets from a node's memory and cores (`docs/internals/design/0040-memory.md`).

use std::fmt;
use std::str::FromStr;

use bytesize::{ByteSize, GIB, MIB};

use super::read::Reader;
use super::remembered::Remembered;
use super::table;
use super::value::{Kind, SettingValue};
use crate::Config;

/// The memory that the default budgets need. They grow with the rest.
const BASE_BYTES: u64 = 2 * GIB;
const MIN_BYTES: u64 = 256 * MIB;

/// The value of `node.memory`: a size, or a percentage of what the process may use.
#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Memory {
    Bytes(u64),
    Percent(u8),
}

impl FromStr for Memory {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text.strip_suffix('%').map(str::parse::<u8>), text.parse::<ByteSize>()) {
            (Some(Ok(percent @ 1..=100)), _) => Ok(Self::Percent(percent)),
            (None, Ok(ByteSize(bytes))) if bytes >= MIN_BYTES => Ok(Self::Bytes(bytes)),
            _ => Err(format!("{text:?} is neither a size of at least 256MiB, as in \"16GiB\", nor 1% to 100%")),
        }
    }
}

impl TryFrom<String> for Memory {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Memory> for String {
    fn from(memory: Memory) -> String {
        format!("{memory:?}")
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{bytes}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl SettingValue for Memory {
    const KIND: Kind = Kind::Size;

    fn from_text(text: &str) -> Result<Self, String> {
        text.parse()
    }
}

/// What a process may use. The default is a machine of which nothing is known.
#[derive(Debug, Clone, Copy, Default)]
pub struct Machine {
    pub cores: u64,
    /// The installed memory, or the lowest limit of the enclosing cgroups.
    pub memory_bytes: Option<u64>,
    /// Whether the process's own cgroup limits its memory. Those above it may be shared with other programs.
    pub is_container: bool,
}

impl Machine {
    /// The bytes for each of `nodes` that share `memory`, which defaults to the container's limit.
    pub fn share(&self, memory: Option<Memory>, nodes: u64) -> Option<u64> {
        let bytes = match memory {
            Some(Memory::Bytes(bytes)) => bytes.min(self.memory_bytes.unwrap_or(bytes)),
            Some(Memory::Percent(percent)) => self.memory_bytes?.saturating_mul(percent.into()) / 100,
            None => self.memory_bytes.filter(|_| self.is_container)?,
        };
        Some((bytes / nodes).max(MIN_BYTES))
    }
}

/// The settings that a source has set. Configurations are compared by their values alone.
#[derive(Debug, Clone, Eq)]
pub(super) struct Explicit(Vec<&'static str>, Remembered);

impl PartialEq for Explicit {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Explicit {
    pub fn of(reader: &Reader<'_>) -> Self {
        let paths = table::all().map(|setting| setting.path).filter(|path| reader.is_given(path));
        Self(paths.collect(), reader.remembered().clone())
    }

    /// Whether the number or size has its default, because neither a source nor an embedding program has set it.
    fn is_unset(&self, path: &'static str, value: u64) -> bool {
        !self.0.contains(&path) && default_of(path) == Some(value)
    }

    /// Replaces an unset value with a function of its default.
    fn derive(&self, path: &'static str, value: &mut u64, of_default: impl FnOnce(u64) -> u64) {
        if self.is_unset(path, *value) {
            *value = of_default(*value);
        }
    }
}

/// The default of a number or size.
fn default_of(path: &'static str) -> Option<u64> {
    Some(table::find(path)?.default?.parse::<ByteSize>().ok()?.0)
}

impl Config {
    /// The given settings that a later start may repeat.
    pub fn remembered(&self) -> &Remembered {
        &self.explicit.1
    }

    /// Whether a source has the setting, even with its default value.
    pub fn is_given(&self, path: &'static str) -> bool {
        self.explicit.0.contains(&path)
    }

    /// Whether a source or an embedding program has set `storage.flush_interval_ms`.
    pub fn has_flush_interval(&self) -> bool {
        const PATH: &str = "storage.flush_interval_ms";
        let default = table::find(PATH).and_then(|setting| SettingValue::from_text(setting.default?).ok());
        self.explicit.0.contains(&PATH) || default != Some(self.storage.flush_interval)
    }

    /// Whether a repair may exceed `raft.snapshot_bytes_per_second`. A rate that the operator has set is a hard limit.
    pub fn adapts_snapshot_rate(&self) -> bool {
        self.explicit.is_unset("raft.snapshot_bytes_per_second", self.raft.snapshot_bytes_per_second.0)
    }

    /// Whether a limit of the Raft log is below its default. The log then does not grow for a replica that is behind.
    pub fn has_short_log(&self) -> bool {
        let limits = [
            ("raft.log_retention_entries", self.raft.log_retention_entries),
            ("raft.log_retention_bytes", self.raft.log_retention_bytes.0),
            ("storage.raftlog_max_bytes", self.storage.raftlog_max_bytes.0),
        ];
        limits.into_iter().any(|(path, value)| Some(value) < default_of(path))
    }

    /// The memory that the Raft log's index may take while the log grows for replicas that are behind.
    pub fn log_index_bytes(&self, machine: &Machine) -> u64 {
        let memory = machine.share(self.node.memory, 1).unwrap_or(BASE_BYTES);
        memory.min(BASE_BYTES) / 8 + memory.saturating_sub(BASE_BYTES) / 32
    }

    /// Sizes the unset budgets for `machine`. The constraints between settings hold afterwards.
    pub fn fit(&mut self, machine: &Machine) {
        let Self { explicit, node, storage, limits, watch, disk, .. } = self;
        let threads = &mut storage.background_threads;
        explicit.derive("storage.background_threads", threads, |default| (machine.cores / 4).clamp(default, 32));
        let Some(memory) = machine.share(node.memory, 1) else { return };
        let extra = memory.saturating_sub(BASE_BYTES);

        let cache = &mut storage.block_cache_bytes.0;
        let buffers = &mut storage.write_buffer_bytes.0;
        let least =
            if explicit.is_unset("storage.write_buffer_bytes", *buffers) { 0 } else { (*buffers).saturating_mul(2) };
        explicit.derive("storage.block_cache_bytes", cache, |default| (default.min(memory / 8) + extra / 4).max(least));
        // On a full disk, the buffers are flushed into its reserve.
        let most = disk.reserve_bytes.0 / 4;
        explicit.derive("storage.write_buffer_bytes", buffers, |default| default.max(most).min(*cache / 2));

        // These never shrink, because a node would then refuse requests that the limits allow.
        for (path, value, divisor, most) in [
            ("limits.inflight_bytes", &mut limits.inflight_bytes.0, 16, 4 * GIB),
            ("watch.buffer_bytes", &mut watch.buffer_bytes.0, 64, 2 * GIB),
            ("watch.index_bytes", &mut watch.index_bytes.0, 64, 2 * GIB),
        ] {
            explicit.derive(path, value, |default| (default + extra / divisor).min(most));
        }
    }
}
