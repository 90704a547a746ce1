//! Chooses the message that best explains a failure.

use drover_tls::HandshakeError;
use drover_types::{Detail, Error, Reason};
use drover_wire::status_to_error;
use tonic::Status;

use crate::cluster::{address_error, was_not_sent};
use crate::session::describe;

/// A lost majority that a node has reported during a call. It explains more than the attempts on nodes that are down.
#[derive(Debug, Default)]
pub(crate) struct MajorityReport(Option<crate::LostMajority>);

impl MajorityReport {
    /// Records the error of an attempt.
    pub(crate) fn observe(&mut self, error: &Error) {
        let lost = if let Some(Detail::NoMajority(lost)) = error.detail() { Some(*lost) } else { None };
        self.0 = lost.or(self.0.take()).filter(|_| is_unavailable(error.reason));
    }

    /// Rewrites the message of the call's error.
    pub(crate) fn explain(&self, error: Error) -> Error {
        let Some(lost) = self.0.filter(|_| is_unavailable(error.reason)) else { return error };
        let effect = if error.is_unknown() { "the request may have been applied" } else { "nothing was changed" };
        error.reworded(|_| format!("{lost}; {effect}; run `drover status`")).with_detail(Detail::NoMajority(lost))
    }
}

pub(crate) fn is_unavailable(reason: Reason) -> bool {
    matches!(reason, Reason::Timeout | Reason::TimeoutIndefinite | Reason::Unavailable)
}

/// Whether a node sent the status, rather than the transport.
pub(crate) fn is_from_node(status: &Status) -> bool {
    !status.details().is_empty()
}

/// Advice for an address that accepted a first connection and then broke it, or else nothing.
pub(crate) fn port_advice(status: &Status) -> &'static str {
    match std::error::Error::source(status).is_some() && !was_not_sent(status) {
        true => "; if this is a node's HTTP port, use its gRPC port, which by default is one lower",
        false => "",
    }
}

/// The error of a client whose endpoints have all failed. It has `retry_after_ms` if a node is about to serve.
pub(crate) fn connect_error(failures: &[(&str, Status)]) -> Error {
    let statuses = || failures.iter().map(|(_, status)| status);
    let errors = || statuses().map(status_to_error);
    if let Some(denial) = errors().find(Error::is_denial) {
        return denial;
    }
    // A node that cannot confirm a caller's rights names the cause. The other endpoints are only the nodes that are down.
    if let Some(cause) = errors().find(|error| {
        matches!(error.detail(), Some(Detail::RightsUnconfirmed | Detail::NoMajority(_)))
            && error.reason == Reason::Unavailable
    }) {
        return cause;
    }
    // The endpoints serve another protocol, such as etcd's. Waiting would not help.
    if let Some((at, status)) = failures.first()
        && statuses().all(|status| status.code() == tonic::Code::Unimplemented)
    {
        return address_error(at, status);
    }
    let causes = failures.iter().map(|(at, status)| format!("{at}: {}{}", describe(status), port_advice(status)));
    let causes = causes.collect::<Vec<_>>().join("; ");
    if errors().all(|error| error.reason == Reason::WrongCluster) {
        return Error::definite(Reason::WrongCluster, causes);
    }
    if statuses().all(|status| HandshakeError::is_refusal(status) || status.code() == tonic::Code::FailedPrecondition) {
        return Error::definite(Reason::FailedPrecondition, causes);
    }
    let (summary, detail) = match statuses().any(is_from_node) {
        true => ("no endpoint is ready", None),
        false => ("no endpoint responded", Some(Detail::NoEndpointResponded)),
    };
    let message = format!("{summary} ({causes}); nothing was sent or changed");
    let mut error = Error::definite(Reason::Unavailable, message).with_detail(detail);
    error.retry_after_ms = errors().filter(|error| is_unavailable(error.reason)).find_map(|error| error.retry_after_ms);
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_majority_replaces_the_list_of_failed_endpoints() {
        let cause = Error::definite(Reason::Unavailable, "reworded").with_detail(Detail::RightsUnconfirmed);
        let failures = [("a:1", Status::unavailable("refused")), ("b:1", drover_wire::error_to_status(&cause))];
        assert_eq!(connect_error(&failures), cause);
    }

    #[test]
    fn an_etcd_port_is_named_instead_of_counted_as_silent() {
        let error = connect_error(&[("a:2379", Status::unimplemented("etcdserver: unknown method"))]);
        assert_eq!((error.reason, error.detail()), (Reason::FailedPrecondition, None));
        assert!(error.message.starts_with("a:2379 is a node's etcd port"), "{error}");
    }

    #[test]
    fn only_silence_on_every_endpoint_has_that_detail() {
        let starting = drover_wire::error_to_status(&Error::definite(Reason::Unavailable, "starting"));
        let failures = [("a:1", Status::unavailable("refused")), ("b:1", starting)];
        assert!(connect_error(&failures[..1]).is(Detail::NoEndpointResponded));
        assert_eq!(connect_error(&failures).detail(), None);
    }
}
