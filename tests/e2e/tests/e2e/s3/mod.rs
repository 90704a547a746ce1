//! The S3 port, and what its tests share.

mod bad_http;
mod client;
mod failures;
mod operations;
mod programs;
mod settings;
mod storage;
mod transfers;

use std::error::Error;

pub use client::{Client, Reply};
use drover_testkit::cluster::{ClusterBuilder, Node};
use drover_tls::Dialer;

use crate::port::{Protocol, Serving};

/// A cluster that serves the keyspace `s3`.
pub type S3 = Serving<S3Api>;

pub struct S3Api;

impl Protocol for S3Api {
    const KEYSPACE: &str = "s3";

    fn enable(builder: ClusterBuilder) -> ClusterBuilder {
        builder.s3()
    }

    fn address(node: &Node) -> Option<String> {
        node.serves_s3().then(|| node.s3_address())
    }

    async fn probe(dialer: &Dialer, address: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
        let reply = Client::new(dialer.clone(), address).try_send("GET", "/", &[], "").await?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text().into()) }
    }
}

impl S3 {
    /// A client of one node. It is `root` if the cluster has TLS.
    pub fn client(&self, node: u64) -> Client {
        Client::new(self.cluster.dialer(), &self.address(node))
    }
}

/// Incompressible bytes that depend only on `seed`.
pub fn content(seed: u64, bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    rand::Rng::fill_bytes(&mut <rand::rngs::SmallRng as rand::SeedableRng>::seed_from_u64(seed), &mut content);
    content
}

/// The body of `CompleteMultipartUpload` for the parts 1, 2 and so on.
pub fn completion(parts: &[Reply]) -> String {
    let part =
        |(n, part): (u32, &Reply)| format!("<Part><PartNumber>{n}</PartNumber><ETag>{}</ETag></Part>", part.etag());
    format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", (1..).zip(parts).map(part).collect::<String>())
}
