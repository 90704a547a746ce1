//! The objects of a served keyspace. `proto/drover/v1/objects.proto` describes the calls, which name their keyspace.

use drover_types::Error;
use drover_wire::proto::v1;

use crate::Client;

/// These serve the CLI, and are not part of the stable API.
#[doc(hidden)]
impl Client {
    pub async fn list_objects(&self, request: &v1::ListObjectsRequest) -> Result<v1::ListObjectsResponse, Error> {
        let call = self.read_any_node(|node, _| async move { node.objects().list_objects(request.clone()).await });
        call.await
    }

    pub async fn read_object(&self, request: &v1::ReadObjectRequest) -> Result<v1::ReadObjectResponse, Error> {
        let call = self.read_any_node(|node, _| async move { node.objects().read_object(request.clone()).await });
        call.await
    }

    pub async fn object_history(&self, request: &v1::ObjectHistoryRequest) -> Result<v1::ObjectHistoryResponse, Error> {
        let call = self.read_any_node(|node, _| async move { node.objects().object_history(request.clone()).await });
        call.await
    }

    /// After any error, a part of the step may be written. Repeating it is safe.
    pub async fn revert_objects(&self, request: &v1::RevertObjectsRequest) -> Result<v1::RevertObjectsResponse, Error> {
        let call = self.call_any_node(|node, _| async move { node.objects().revert_objects(request.clone()).await });
        call.await
    }
}
