use std::fmt;

/// Whether a failed operation may have taken effect, or may still do so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certainty {
    /// The operation had no effect and never will.
    Definite,
    /// The operation may have applied, or may still apply. Settle it using its idempotency key.
    Unknown,
}

macro_rules! reasons {
    ($($(#[$doc:meta])* $variant:ident = $text:literal, transient: $transient:literal;)*) => {
        /// The stable name of an error, as it appears in `google.rpc.ErrorInfo.reason` and in
        /// `docs/reference/errors.md`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Reason {
            $($(#[$doc])* $variant,)*
        }

        impl Reason {
            /// Every reason, in the order of the documentation.
            pub const ALL: &[Reason] = &[$(Reason::$variant),*];

            /// The stable name.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Reason::$variant => $text,)*
                }
            }

            /// Whether the condition is temporary, so that an unchanged retry may succeed.
            pub(crate) fn is_transient(self) -> bool {
                match self {
                    $(Reason::$variant => $transient,)*
                }
            }
        }
    };
}

reasons! {
    /// A key is empty.
    KeyEmpty = "KEY_EMPTY", transient: false;
    /// A key is longer than the limit.
    KeyTooLarge = "KEY_TOO_LARGE", transient: false;
    /// A value is longer than the limit.
    ValueTooLarge = "VALUE_TOO_LARGE", transient: false;
    /// A request as a whole is larger than the limit.
    BatchTooLarge = "BATCH_TOO_LARGE", transient: false;
    /// Scan or delete bounds are reversed or empty.
    RangeReversed = "RANGE_REVERSED", transient: false;
    /// A field is missing, malformed or contradicts another.
    InvalidArgument = "INVALID_ARGUMENT", transient: false;
    /// A resume token was not issued by this cluster or does not match the request.
    CursorInvalid = "CURSOR_INVALID", transient: false;
    /// No such group.
    UnknownGroup = "UNKNOWN_GROUP", transient: false;
    /// No such node.
    UnknownNode = "UNKNOWN_NODE", transient: false;
    /// No such route.
    UnknownRoute = "UNKNOWN_ROUTE", transient: false;
    /// No such job.
    UnknownJob = "UNKNOWN_JOB", transient: false;
    /// The catalog version differs from the one the caller expected.
    VersionMismatch = "VERSION_MISMATCH", transient: false;
    /// The peer belongs to another cluster.
    WrongCluster = "WRONG_CLUSTER", transient: false;
    /// The peer is not the expected node, or its data directory was replaced.
    WrongNode = "WRONG_NODE", transient: false;
    /// The node does not lead the group and could not forward the request.
    NotLeader = "NOT_LEADER", transient: true;
    /// There is no leader, no quorum, or no connection to the required node.
    Unavailable = "UNAVAILABLE", transient: true;
    /// The group no longer owns the range.
    RouteMoved = "ROUTE_MOVED", transient: true;
    /// The range is in cutover.
    CutoverPending = "CUTOVER_PENDING", transient: true;
    /// The request was routed with a stale route map, or carries no catalog version.
    StaleRoute = "STALE_ROUTE", transient: true;
    /// A fence temporarily blocks writes to the range.
    RouteFenced = "ROUTE_FENCED", transient: true;
    /// The commit timestamp is too low for the reads already served.
    TimestampTooLow = "TIMESTAMP_TOO_LOW", transient: true;
    /// The read timestamp is below the safe point or the start of retained history.
    SnapshotTooOld = "SNAPSHOT_TOO_OLD", transient: false;
    /// The read timestamp is above every timestamp the oracle has issued.
    TimestampInFuture = "TIMESTAMP_IN_FUTURE", transient: false;
    /// Another transaction holds a lock.
    Locked = "LOCKED", transient: true;
    /// Another transaction changed a key in this transaction's read or write set.
    TxnConflict = "TXN_CONFLICT", transient: false;
    /// The transaction was rolled back, by its client, an operator, or because its locks had expired.
    TxnAborted = "TXN_ABORTED", transient: false;
    /// The transaction is too old to be committed.
    TxnTooOld = "TXN_TOO_OLD", transient: false;
    /// The transaction id was already used with different mutations.
    TxnReused = "TXN_REUSED", transient: false;
    /// The deadline passed and the operation had no effect.
    Timeout = "TIMEOUT", transient: false;
    /// The deadline passed or the response was lost. The operation may have applied.
    TimeoutIndefinite = "TIMEOUT_INDEFINITE", transient: false;
    /// The idempotency key is past its `not_after`.
    IdempotencyExpired = "IDEMPOTENCY_EXPIRED", transient: false;
    /// The idempotency key was settled as "never applied".
    IdempotencySettled = "IDEMPOTENCY_SETTLED", transient: false;
    /// The idempotency key was used for a different operation.
    IdempotencyReused = "IDEMPOTENCY_REUSED", transient: false;
    /// Too many requests are in flight.
    Overloaded = "OVERLOADED", transient: true;
    /// The node's disk is too full to accept writes.
    DiskFull = "DISK_FULL", transient: false;
    /// The node is draining.
    ShuttingDown = "SHUTTING_DOWN", transient: true;
    /// The replica stopped because its storage failed or is corrupt.
    ReplicaStopped = "REPLICA_STOPPED", transient: true;
    /// The request is not allowed in the current state.
    FailedPrecondition = "FAILED_PRECONDITION", transient: false;
    /// A bug in Drover.
    Internal = "INTERNAL", transient: false;
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Reason {
    /// Parses a stable reason name.
    pub fn parse(text: &str) -> Option<Reason> {
        Reason::ALL.iter().copied().find(|reason| reason.as_str() == text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_names_are_unique_and_round_trip() {
        for reason in Reason::ALL {
            assert_eq!(Reason::parse(reason.as_str()), Some(*reason));
        }
        assert_eq!(Reason::parse("NO_SUCH_REASON"), None);
    }
}
