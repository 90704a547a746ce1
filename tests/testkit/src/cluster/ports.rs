use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// These ports are below Linux's ephemeral range, so an outgoing connection cannot take a node's port while the node
/// restarts.
const RANGE: std::ops::Range<u16> = 12_000..32_000;

/// A port could not be reserved.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    /// All ports are in use.
    #[error("no free port between {} and {}", RANGE.start, RANGE.end)]
    None,
    /// The lock cannot be created.
    #[error("cannot lock a port")]
    Lock(#[from] std::io::Error),
}

/// A loopback TCP port, reserved across all test processes until this value is dropped.
#[derive(Debug)]
pub struct Port {
    number: u16,
    /// An abstract socket. Unlike a lock file, it has no owner who could keep the machine's other users out.
    _lock: UnixDatagram,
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
        for number in candidates {
            let lock = match UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("drover-port-{number}"))?)
            {
                Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
                bound => bound?,
            };
            if TcpListener::bind((Ipv4Addr::LOCALHOST, number)).is_ok() {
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
        std::assert_matches!(Port::first_free(numbers.into_iter()), Err(PortError::None));
        let listener = TcpListener::bind(ports[0].address()).unwrap();
        let taken = ports[0].number();
        drop(ports);
        // A port with a listener must be skipped even though its lock is free.
        assert!((0..200).all(|_| Port::take().unwrap().number() != taken));
        drop(listener);
    }
}
