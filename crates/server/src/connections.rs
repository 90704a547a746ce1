//! Divides the process's file descriptors among the ports.

use drover_config::Config;
use rustix::process::{Resource, getrlimit};

/// How many connections a node accepts. Together they take at most half of its file descriptors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Clients on the gRPC port.
    pub clients: usize,
    /// Further connections on the gRPC port: peers, and those without a request yet.
    pub reserved: usize,
    /// Connections on the admin port.
    pub admin: usize,
}

impl ConnectionLimits {
    /// The limits that follow from this process's open file limit.
    pub fn of_process() -> Self {
        let files = getrlimit(Resource::Nofile).current;
        Self::of(files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX))
    }

    /// The limits of each port for clients. The gRPC port and the optional ones get equal shares.
    pub fn per_port(config: &Config) -> Self {
        let Self { clients, reserved, admin } = Self::of_process();
        let ports = 1 + config.ports().count();
        let allowed = usize::try_from(config.server.max_connections).unwrap_or(usize::MAX);
        Self { clients: allowed.min(clients / ports), reserved: reserved.div_ceil(ports), admin }
    }

    fn of(open_files: usize) -> Self {
        let reserved = (open_files / 8).clamp(1, 1024);
        let admin = (open_files / 16).clamp(1, 256);
        Self { clients: (open_files / 2).saturating_sub(reserved + admin), reserved, admin }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_half_of_the_descriptors() {
        assert_eq!(ConnectionLimits::of(256), ConnectionLimits { clients: 80, reserved: 32, admin: 16 });
        for files in [64, 1024, 1 << 20, usize::MAX] {
            let ConnectionLimits { clients, reserved, admin } = ConnectionLimits::of(files);
            assert_eq!(clients + reserved + admin, files / 2);
        }
    }
}
