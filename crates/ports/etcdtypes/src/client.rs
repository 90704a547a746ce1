//! Sends requests to one endpoint of etcd or Drover. It never retries.

use futures::Stream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::Method;

/// A client of etcd's API. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    grpc: Grpc<Channel>,
    metadata: MetadataMap,
}

impl Client {
    /// Creates a client that accepts responses of any size.
    pub fn new(channel: Channel) -> Self {
        Self { grpc: Grpc::new(channel).max_decoding_message_size(usize::MAX), metadata: MetadataMap::new() }
    }

    /// Makes a larger response fail with `OUT_OF_RANGE` before it is read.
    #[must_use]
    pub fn with_max_response_bytes(self, bytes: usize) -> Self {
        Self { grpc: self.grpc.max_decoding_message_size(bytes), ..self }
    }

    /// Adds metadata to every request, such as `token` or `hasleader`.
    #[must_use]
    pub fn with_metadata(mut self, name: &'static str, value: AsciiMetadataValue) -> Self {
        self.metadata.insert(name, value);
        self
    }

    /// Calls a unary method.
    ///
    /// # Errors
    /// The status from the server or the transport.
    pub async fn call<M: Method>(&self, request: M) -> Result<M::Response, Status> {
        let mut grpc = self.ready().await?;
        let path = PathAndQuery::from_static(M::PATH);
        Ok(grpc.unary(self.request(request), path, ProstCodec::default()).await?.into_inner())
    }

    /// Calls a streaming method. `requests` must have its first item ready, because etcd sends its response headers
    /// only after it.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn stream<M: Method>(
        &self,
        requests: impl Stream<Item = M> + Send + 'static,
    ) -> Result<Streaming<M::Response>, Status> {
        self.stream_at(M::PATH, requests).await
    }

    /// Like [`Client::stream`], for a method that shares its messages with another, as `Observe` does with `Leader`.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn stream_at<M: Method>(
        &self,
        path: &'static str,
        requests: impl Stream<Item = M> + Send + 'static,
    ) -> Result<Streaming<M::Response>, Status> {
        let mut grpc = self.ready().await?;
        let path = PathAndQuery::from_static(path);
        Ok(grpc.streaming(self.request(requests), path, ProstCodec::default()).await?.into_inner())
    }

    async fn ready(&self) -> Result<Grpc<Channel>, Status> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(|error| Status::unavailable(format!("the connection is not ready: {error}")))?;
        Ok(grpc)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), Default::default(), message)
    }
}
