//! The flags that limit a move.

use std::time::Duration;

use bytesize::ByteSize;

use super::notation::parse_duration;

#[derive(Debug, Clone, Copy, Default, PartialEq, clap::Args)]
pub struct Pace {
    /// Maximum write pause of a move [default: 100ms]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub max_pause: Option<Duration>,
    /// Maximum bytes copied per second; 0 for no limit [default: the node's setting, normally 50MiB]
    #[arg(long, value_name = "BYTES", value_parser = crate::cli::notation::parse_rate)]
    max_rate: Option<ByteSize>,
}

impl Pace {
    pub fn max_bytes_per_second(self) -> Option<u64> {
        self.max_rate.map(|rate| rate.as_u64())
    }
}
