//! Bugs that a test can inject into a running process.
//!
//! Some guards protect against actions that no correct caller takes, so only a faulty caller can exercise them. An
//! injected bug makes a caller faulty for as long as the test requires. With the guard enabled, the cluster must stay
//! correct. With the guard disabled, the test must detect the damage.

use std::fmt;

/// Prefix of a [`CRASH_FILE`](super::CRASH_FILE) line that enables a bug while the line is present.
pub const INJECT: &str = "inject ";

/// The message written to standard error, followed by the bug's name, each time an injected bug triggers.
pub const BUG_MESSAGE: &str = "fault injection: triggered bug ";

named! {
    /// A bug that a test can inject.
    InjectedBug {
        /// A coordinator omits the route map version from a write.
        NoVersion: "no-version";
        /// A coordinator reports the locks of a transaction's earlier attempt as resolved before it resolves any.
        EarlierAttempt: "earlier-attempt";
        /// A node drops the last route from a route map that it receives.
        MapCut: "map-cut";
        /// A node drops the last route from a delta that splits a route.
        ChangeCut: "change-cut";
        /// A leader grants its group the ranges listed in the catalog, as if the group were new.
        GrantAgain: "grant-again";
        /// A replica requests a log purge up to its applied index without flushing.
        PurgeUnflushed: "purge-unflushed";
        /// The migrator copies into a shard that the target is already serving.
        ShardInUse: "shard-in-use";
        /// The migrator activates a range on the target while it is still being copied.
        ActivateEarly: "activate-early";
        /// The migrator releases a range that the source is still serving.
        ReleaseEarly: "release-early";
        /// The migrator fails the job using a stale epoch.
        OldEpoch: "old-epoch";
        /// The migrator closes the import again, with a different checksum, just before cutover.
        LateChunk: "late-chunk";
    }
}

impl fmt::Display for InjectedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Whether a test has enabled this bug. Always false in release builds.
#[inline]
#[cfg_attr(
    not(all(feature = "fault-injection", debug_assertions)),
    expect(unused_variables, reason = "nothing can be armed")
)]
pub fn is_injected(bug: InjectedBug) -> bool {
    #[cfg(all(feature = "fault-injection", debug_assertions))]
    if super::armed::is_injected(bug) {
        super::report(BUG_MESSAGE, bug);
        return true;
    }
    false
}
