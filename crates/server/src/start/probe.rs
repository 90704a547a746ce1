//! Asks the nodes of a join list whether they belong to a cluster.

use std::error::Error;
use std::time::Duration;

use drover_config::Address;
use drover_tls::Dialer;
use drover_types::StoreId;
use drover_wire::proto::v1;
use drover_wire::proto::v1::init_client::InitClient;
use futures::future::join_all;

use super::decide::{Candidate, Probe, State, relevant};
use crate::dial::{connect_to_peer, each_address};

/// Timeout for connecting and getting the response.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Probes all IP addresses of the names concurrently, and returns the [`relevant`] results in the order of the names.
pub(super) async fn all(dialer: &Dialer, addresses: &[Address]) -> Vec<Probe> {
    let probes = addresses.iter().map(|address| async move {
        let dialers = each_address(dialer, address.as_str()).await;
        relevant(join_all(dialers.into_iter().map(|dialer| one(dialer, address))).await)
    });
    join_all(probes).await.concat()
}

async fn one(dialer: Dialer, address: &Address) -> Probe {
    let state = match tokio::time::timeout(TIMEOUT, state(&dialer, address)).await {
        Ok(state) => state.unwrap_or_else(State::Silent),
        Err(_) => State::Silent("timed out".to_owned()),
    };
    Probe { address: address.clone(), dialer, state }
}

async fn state(dialer: &Dialer, address: &Address) -> Result<State, String> {
    let channel = connect_to_peer(dialer, address.as_str()).await.map_err(|error| root_cause(&error))?;
    let response = InitClient::new(channel).get_start_state(v1::GetStartStateRequest {}).await;
    let response = response.map_err(|status| status.message().to_owned())?.into_inner();
    if !response.cluster_id.is_empty() {
        return response.cluster_id.parse().map(State::Member);
    }
    Ok(State::Empty(Candidate {
        store: StoreId(response.store_id.as_ref().try_into().map_err(|_| "its store id is not 16 bytes long")?),
        address: response.grpc_address.parse()?,
        join: response.join.iter().map(|address| address.parse()).collect::<Result<_, _>>()?,
    }))
}

/// The innermost message. The outer ones say only "transport error".
pub(super) fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
