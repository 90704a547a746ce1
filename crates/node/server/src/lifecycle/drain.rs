//! The shutdown state machine, as a pure function.

/// The shutdown phase of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The node is serving.
    Running,
    /// The node refuses new requests and finishes those in flight.
    Draining,
    /// All requests are finished.
    Drained,
    /// The drain timed out, and unfinished requests are aborted.
    TimedOut,
    /// A second stop request arrived, and unfinished requests are aborted.
    Forced,
    /// The node hit a fatal error.
    Failed,
}

/// An input to the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A signal or trigger requested shutdown.
    StopRequested,
    /// The drain is complete.
    DrainComplete,
    /// The drain timeout expired.
    DrainTimeout,
    /// A component failed.
    Failure,
}

/// Returns the phase after `event`.
pub fn step(phase: Phase, event: Event) -> Phase {
    match (phase, event) {
        (Phase::Running, Event::StopRequested) => Phase::Draining,
        (Phase::Running, Event::Failure) => Phase::Failed,
        // No drain has begun, so none can end.
        (Phase::Running, Event::DrainComplete | Event::DrainTimeout) => Phase::Running,
        (Phase::Draining, Event::StopRequested) => Phase::Forced,
        (Phase::Draining, Event::DrainComplete) => Phase::Drained,
        (Phase::Draining, Event::DrainTimeout) => Phase::TimedOut,
        (Phase::Draining, Event::Failure) => Phase::Failed,
        (end @ (Phase::Drained | Phase::TimedOut | Phase::Forced | Phase::Failed), _) => end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_drains_once_and_ends_once() {
        use Event::{DrainComplete, DrainTimeout, Failure, StopRequested};
        use Phase::{Drained, Draining, Failed, Forced, Running, TimedOut};
        let table: &[(&[Event], Phase)] = &[
            (&[], Running),
            (&[StopRequested], Draining),
            (&[StopRequested, DrainComplete], Drained),
            (&[StopRequested, DrainTimeout], TimedOut),
            (&[StopRequested, StopRequested], Forced),
            (&[StopRequested, Failure], Failed),
            (&[Failure], Failed),
            (&[DrainComplete, DrainTimeout], Running),
            (&[StopRequested, DrainComplete, StopRequested, Failure], Drained),
            (&[StopRequested, DrainTimeout, DrainComplete], TimedOut),
            (&[StopRequested, StopRequested, DrainComplete], Forced),
            (&[Failure, StopRequested], Failed),
        ];
        for (events, expect) in table {
            let end = events.iter().fold(Running, |phase, &event| step(phase, event));
            assert_eq!(end, *expect, "{events:?}");
        }
    }
}
