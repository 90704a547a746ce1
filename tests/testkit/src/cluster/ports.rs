use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};

/// These ports are below Linux's ephemeral range, so an outgoing connection cannot take a node's port while the node
/// restarts.
const RANGE: std::ops::Range<u16> = 12_000..32_000;

/// A port could not be reserved.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    /// All ports are in use.
    #[error("no free port between {} and {}", RANGE.start, RANGE.end)]
    None,
    /// The lock directory is unusable.
    #[error("locking ports in {directory}: {source}")]
    Lock {
        /// The lock directory.
        directory: String,
        /// The cause.
        source: std::io::Error,
    },
}

/// A loopback TCP port, reserved across all test processes until this value is dropped.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _lock: File,
}

impl Port {
    /// Reserves a free port.
    ///
    /// # Errors
    /// If no port is free.
    pub fn take() -> Result<Self, PortError> {
        // Tests start at different ports, so that they rarely contend.
        let first = rand::random_range(RANGE);
        Self::first_free((first..RANGE.end).chain(RANGE.start..first))
    }

    /// Reserves a free port and the next one: the lowest from `first` upwards, or random ones.
    pub(super) fn take_pair(first: Option<u16>) -> Result<(Self, Self), PortError> {
        let preferred = first.map_or_else(|| rand::random_range(RANGE)..RANGE.end, |first| first..u16::MAX);
        let mut candidates = preferred.chain(RANGE);
        loop {
            let port = Self::first_free(&mut candidates)?;
            match Self::first_free(std::iter::once(port.number + 1)) {
                Err(PortError::None) => {}
                next => return Ok((port, next?)),
            }
        }
    }

    /// Reserves `count` consecutive free ports.
    ///
    /// # Errors
    /// If there is no such run of ports.
    pub fn take_consecutive(count: u16) -> Result<Vec<Self>, PortError> {
        for first in RANGE.start..RANGE.end - count {
            match (first..first + count).map(|number| Self::first_free(std::iter::once(number))).collect() {
                Err(PortError::None) => {}
                taken => return taken,
            }
        }
        Err(PortError::None)
    }

    pub(super) fn first_free(candidates: impl Iterator<Item = u16>) -> Result<Self, PortError> {
        let directory = std::env::temp_dir().join("drover-test-ports");
        let failed = |source| PortError::Lock { directory: directory.display().to_string(), source };
        std::fs::create_dir_all(&directory).map_err(failed)?;
        for number in candidates {
            let lock = File::create(directory.join(number.to_string())).map_err(failed)?;
            if lock.try_lock().is_ok() && TcpListener::bind((Ipv4Addr::LOCALHOST, number)).is_ok() {
                return Ok(Self { number, _lock: lock });
            }
        }
        Err(PortError::None)
    }

    /// The port number.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// `127.0.0.1:port`.
    pub fn address(&self) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_are_distinct_and_free() {
        let ports: Vec<Port> = (0..50).map(|_| Port::take().unwrap()).collect();
        let numbers: std::collections::HashSet<u16> = ports.iter().map(Port::number).collect();
        assert_eq!(numbers.len(), ports.len());
        let listener = TcpListener::bind(ports[0].address()).unwrap();
        let taken = ports[0].number();
        drop(ports);
        // A port with a listener must be skipped even though its lock is free.
        assert!((0..200).all(|_| Port::take().unwrap().number() != taken));
        drop(listener);
    }
}
