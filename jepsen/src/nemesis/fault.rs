//! The faults and their names.

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

use crate::named::named;
use crate::workload::Kind;

named! {
    /// A fault that a nemesis injects. Those that use crash points need a debug build with the feature
    /// `drover-guards/fault-injection`.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Fault {
        /// Sends SIGKILL, then restarts the node.
        Kill: "kill";
        /// Sends SIGSTOP, then SIGCONT.
        Pause: "pause";
        /// Pauses nodes together with all their clocks, as a hypervisor does.
        PauseClocks: "pause-clocks";
        /// Any of the partitions below.
        Partition: "partition";
        /// Isolates one node.
        PartitionOne: "partition-one";
        /// Splits the nodes into two halves.
        PartitionHalves: "partition-halves";
        /// Lets each node reach a different majority.
        PartitionRing: "partition-ring";
        /// Splits the nodes into two halves joined by one node.
        PartitionBridge: "partition-bridge";
        /// Drops either the inbound or the outbound traffic of one node.
        PartitionOneway: "partition-oneway";
        /// Isolates a group's leader.
        PartitionLeader: "partition-leader";
        /// Cuts the link between the source and target leaders of a move.
        PartitionMigration: "partition-migration";
        /// Cuts the link between two leaders. All other nodes reach both, so neither is replaced.
        PartitionLink: "partition-link";
        /// Cuts a node off from the default group's replicas.
        PartitionDefault: "partition-default";
        /// Drops packets.
        Loss: "loss";
        /// Resets connections.
        Reset: "reset";
        /// Delays and reorders packets.
        Delay: "delay";
        /// Adds a constant delay to a leader's traffic in both directions.
        Lag: "lag";
        /// Transfers leadership.
        Leader: "leader";
        /// Runs the cluster with TLS, and rotates the CA and all certificates.
        Certificates: "certificates";
        /// Moves a range.
        Move: "move";
        /// Abandons a move and starts it again.
        Abandon: "abandon";
        /// Pauses and resumes a move.
        JobPause: "job-pause";
        /// Withholds route updates from a node while ranges move. Uses crash points.
        StaleRoutes: "stale-routes";
        /// Splits a route at a hot key.
        Split: "split";
        /// Merges two adjacent routes.
        Merge: "merge";
        /// Adopts the workloads' prefix into a keyspace, which half of the clients use. Uses crash points.
        Adopt: "adopt";
        /// Offsets, strobes or speeds up wall clocks.
        Clock: "clock";
        /// Adds and removes replicas.
        Membership: "membership";
        /// Makes the planner repair, rebalance, split and merge continually.
        Planner: "planner";
        /// Keeps a node down until the log is purged and it needs a snapshot.
        Snapshot: "snapshot";
        /// Crashes a node at a transaction step. Uses crash points.
        CrashTxn: "crash-txn";
        /// Crashes a node at a move step. Uses crash points.
        CrashMove: "crash-move";
        /// Stalls requests between two steps. Uses crash points.
        LateRequest: "late-request";
        /// Stalls transactions and their lock heartbeats. Uses crash points.
        LateTxn: "late-txn";
        /// Stalls a move's driver until another takes over. Uses crash points.
        LateMove: "late-move";
        /// Runs scripted scenarios that have one correct result. Uses crash points.
        Probe: "probe";
        /// Cuts power to nodes and their disks, which loses unsynced data.
        Power: "power";
        /// Fills a disk.
        DiskFull: "disk-full";
        /// Delays writes, syncs or all file I/O.
        SlowDisk: "slow-disk";
        /// Fails a preallocation, or a write halfway. After a failed write, the node or replica must stop.
        WriteError: "write-error";
        /// Fails a sync, then cuts power after the node stops, which loses unsynced data.
        SyncError: "sync-error";
        /// Fails a read. The request fails, or the node or replica stops.
        ReadError: "read-error";
        /// Drifts monotonic clocks within the bound that leases tolerate.
        LeaseClock: "lease-clock";
        /// Drifts and advances monotonic clocks beyond that bound, where no guarantee applies.
        LeaseClockBeyond: "lease-clock-beyond";
        /// Wipes a node's disk and replaces the node.
        Replace: "replace";
        /// Corrupts or truncates a stopped node's file, and replaces the node after it detects that.
        Damage: "damage";
        /// Flips bits, truncates and deletes files, and restores old images. The cluster must heal by itself.
        BadDisk: "bad-disk";
        /// Gives all links, or the leader's, a round trip of 200 ms. Checks liveness.
        SlowLinks: "slow-links";
        /// Cuts some of the leader's links, and leaves a connected majority. Checks liveness.
        PartialPartition: "partial-partition";
        /// Hangs the leader's syncs. Checks liveness.
        StalledDisk: "stalled-disk";
    }
}

impl Fault {
    /// Parses `none` or comma-separated names. A repeated name runs that fault concurrently with itself.
    ///
    /// # Errors
    /// If a name is unknown.
    pub fn parse_all(text: &str) -> Result<Vec<Fault>> {
        let mut faults = Vec::new();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty() && *name != "none") {
            match Fault::by_name(name) {
                Some(fault) => faults.push(fault),
                None => {
                    let known: Vec<&str> = Fault::ALL.iter().map(|fault| fault.name()).collect();
                    bail!("unknown nemesis {name}; valid names: none, {}", known.join(", "))
                }
            }
        }
        Ok(faults)
    }

    /// Parses the faults for these workloads. The `stale` workload only sees old routes under `stale-routes`, so this
    /// adds that fault if `text` is absent or includes moves.
    ///
    /// # Errors
    /// If a name is unknown.
    pub fn parse_for_workloads(workloads: &[String], text: Option<&str>) -> Result<Vec<Fault>> {
        let mut faults = Fault::parse_all(text.unwrap_or_default())?;
        let is_stale = workloads.iter().any(|name| name == Kind::Stale.name());
        if is_stale && text.is_none() {
            faults.push(Fault::StaleRoutes);
        }
        Ok(if is_stale { Fault::with_stale_routes(faults) } else { faults })
    }

    /// Adds `stale-routes` if the faults include moves.
    pub fn with_stale_routes(mut faults: Vec<Fault>) -> Vec<Fault> {
        if faults.contains(&Fault::Move) && !faults.contains(&Fault::StaleRoutes) {
            faults.push(Fault::StaleRoutes);
        }
        faults
    }

    /// Whether Drover's guarantees hold under this fault.
    pub fn is_covered(self) -> bool {
        self != Fault::LeaseClockBeyond
    }

    /// Whether a majority must serve during the fault. It runs alone, because other faults could break that majority.
    pub fn checks_liveness(self) -> bool {
        matches!(self, Fault::SlowLinks | Fault::PartialPartition | Fault::StalledDisk)
    }

    /// Whether the fault honours `--target`.
    pub fn takes_targets(self) -> bool {
        use Fault::*;
        let of_disks = matches!(self, DiskFull | SlowDisk | WriteError | SyncError | ReadError | Replace | Damage);
        let of_networks = matches!(self, PartitionOne | PartitionOneway | Loss | Reset | Delay);
        of_disks
            || of_networks
            || matches!(self, Kill | Pause | PauseClocks | Power | Snapshot | Clock | LeaseClock | LeaseClockBeyond)
    }

    /// Whether the fault needs per-node disk images.
    pub fn needs_disks(self) -> bool {
        matches!(self, Fault::Power | Fault::DiskFull | Fault::SyncError)
    }

    /// Whether the fault needs the preload library.
    pub fn needs_preload(self) -> bool {
        matches!(
            self,
            Fault::SlowDisk
                | Fault::StalledDisk
                | Fault::WriteError
                | Fault::SyncError
                | Fault::ReadError
                | Fault::PauseClocks
                | Fault::Clock
                | Fault::LeaseClock
                | Fault::LeaseClockBeyond
        )
    }

    /// Whether the fault stalls the cluster only briefly.
    pub fn is_brief(self) -> bool {
        matches!(self, Fault::LateRequest | Fault::LateTxn | Fault::LateMove | Fault::Probe)
    }

    /// Whether the fault crashes nodes at armed points.
    pub fn crashes_at_points(self) -> bool {
        matches!(self, Fault::CrashTxn | Fault::CrashMove)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_names_parse_and_unknown_ones_are_rejected() {
        assert_eq!(Fault::parse_all("none").unwrap(), []);
        assert_eq!(Fault::parse_all("kill, move,kill").unwrap(), [Fault::Kill, Fault::Move, Fault::Kill]);
        assert!(Fault::parse_all("kil").unwrap_err().to_string().contains("partition-ring"));
        for fault in Fault::ALL {
            assert_eq!(serde_json::to_value(fault).unwrap(), fault.name());
        }
    }

    #[test]
    fn the_stale_workload_adds_stale_routes() {
        use Fault::{Kill, Move, StaleRoutes};
        let table: [(&str, Option<&str>, &[Fault]); 7] = [
            ("stale", None, &[StaleRoutes]),
            ("stale", Some("kill,move"), &[Kill, Move, StaleRoutes]),
            ("stale", Some("stale-routes,move"), &[StaleRoutes, Move]),
            ("stale", Some("kill"), &[Kill]),
            ("stale", Some("none"), &[]),
            ("set", None, &[]),
            ("set", Some("move"), &[Move]),
        ];
        for (workload, text, expect) in table {
            let faults = Fault::parse_for_workloads(&["append".to_owned(), workload.to_owned()], text).unwrap();
            assert_eq!(faults, expect, "{workload} {text:?}");
        }
    }
}
