//! The slow log and the load of clients.

use drover_types::Error;
use drover_wire::proto::v1::{ListClientsRequest, ListClientsResponse, ListSlowRequest, ListSlowResponse};

use crate::Client;

impl Client {
    /// Lists the slow commands of all nodes, and names the nodes that did not answer.
    ///
    /// # Errors
    /// A denial without role `monitor`, or `INVALID_ARGUMENT`. Always definite.
    pub async fn slow_commands(&self, request: ListSlowRequest) -> Result<ListSlowResponse, Error> {
        self.read_any_node(|node, timeout_ms| {
            let request = ListSlowRequest { timeout_ms, ..request.clone() };
            async move { node.activity().list_slow(request).await }
        })
        .await
    }

    /// Lists the connections and the load of each user on each port, and names the nodes that did not answer.
    ///
    /// # Errors
    /// A denial without role `monitor`. Always definite.
    pub async fn client_loads(&self) -> Result<ListClientsResponse, Error> {
        self.read_any_node(|node, timeout_ms| async move {
            node.activity().list_clients(ListClientsRequest { timeout_ms }).await
        })
        .await
    }
}
