//! Mistakes that a test can have the process make.
//!
//! Some guards stand against what no correct caller does, so nothing shows that they work until a caller is wrong. A bug is such a
//! defect, for as long as a test wants it: with its guard the cluster has to come to no harm, and without the harm has to be found.

use std::fmt;

/// Begins a line of [`CRASH_FILE`](super::CRASH_FILE) that names a mistake to make for as long as the line stands.
pub const INJECT: &str = "inject ";

/// What the process writes to its standard error, followed by the name of the mistake, each time that it makes one.
pub const BUG_MESSAGE: &str = "the process makes a mistake as a test has asked: ";

named! {
    /// A mistake.
    InjectedBug {
        /// A coordinator does not say by which map it has routed a write.
        NoVersion: "no-version";
        /// A coordinator says of an earlier attempt of a transaction that its locks are resolved, before it resolves any.
        EarlierAttempt: "earlier-attempt";
        /// A node loses the last route of a map that it is told.
        MapCut: "map-cut";
        /// The same of a change that divides a route.
        ChangeCut: "change-cut";
        /// A leader grants its group what the catalog names, as if the group were new.
        GrantAgain: "grant-again";
        /// A replica asks for its log to be purged up to what it has applied, and does not flush.
        PurgeUnflushed: "purge-unflushed";
        /// Who drives a move has the copy put into a shard that the target serves from.
        ShardInUse: "shard-in-use";
        /// He has the target serve a range that is still copied.
        ActivateEarly: "activate-early";
        /// He has the source give up a range that it still serves.
        ReleaseEarly: "release-early";
        /// He gives the move up in the name of an older course.
        OldEpoch: "old-epoch";
        /// He closes the import once more, by another sum, when the range is about to change hands.
        LateChunk: "late-chunk";
    }
}

impl fmt::Display for InjectedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Whether a test wants the caller to make this mistake now. Never in a release build.
#[inline]
#[cfg_attr(
    not(all(feature = "fault-injection", debug_assertions)),
    expect(unused_variables, reason = "nothing can be armed")
)]
pub fn is_injected(bug: InjectedBug) -> bool {
    #[cfg(all(feature = "fault-injection", debug_assertions))]
    if super::armed::is_injected(bug) {
        super::say(BUG_MESSAGE, bug);
        return true;
    }
    false
}
