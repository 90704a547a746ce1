//! Refuses requests that are meant for another cluster.

use drover_types::{ClusterId, Error, Reason};
use drover_wire::error_to_status;
use hyper::header::{HeaderMap, HeaderName};
use tonic::Status;

/// Refuses a caller that expects another cluster. A node that followed another cluster's catalog would delete replicas
/// that it must keep.
pub(super) fn check_cluster(cluster: ClusterId, requested: &str) -> Result<(), Error> {
    if requested.is_empty() || u128::from_str_radix(requested, 16) == Ok(u128::from_be_bytes(cluster.0)) {
        return Ok(());
    }
    let message = format!("this is cluster {cluster}, not {requested}; nothing was changed");
    Err(Error::definite(Reason::WrongCluster, message))
}

/// Refuses a request whose metadata names another cluster.
pub(crate) fn check_cluster_header(cluster: ClusterId, headers: &HeaderMap) -> Result<(), Status> {
    static NAME: HeaderName = HeaderName::from_static(drover_wire::CLUSTER_HEADER);
    let Some(expected) = headers.get(&NAME) else { return Ok(()) };
    check_cluster(cluster, &String::from_utf8_lossy(expected.as_bytes())).map_err(|error| error_to_status(&error))
}
