//! The listener, and what its connections share.

mod browsers;
mod connection;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_config::Config;
use drover_front::metrics::{MethodMetrics, Metrics, OpenCall};
use drover_front::{Attachment, PerAttachment};
use drover_kit::adapter::Store;
use drover_kit::socket::{Acceptor, Bound, HttpSettings, Listener};
use drover_types::protocols::S3;

use self::browsers::BrowserGuard;
use crate::store::Storage;

/// How long a stopping node waits for its connections to close.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The port speaks only HTTP/1, which has no flow control.
const STREAM_WINDOW: u32 = 0;
/// The metric label of all unsupported operations.
const UNKNOWN: &str = "unknown";
/// The metric label of `OPTIONS` requests.
const PREFLIGHT: &str = "Preflight";

struct Server {
    storage: PerAttachment<(Attachment, Storage)>,
    browsers: BrowserGuard,
    domains: Vec<String>,
    max_object_bytes: u64,
    acceptor: Arc<Acceptor>,
    http: HttpSettings,
    metrics: Arc<Metrics>,
    /// The metrics of each operation. They are created on first use, since most operations are never used.
    series: HashMap<&'static str, OnceLock<Arc<MethodMetrics>>>,
}

/// Serves S3. Until the node has joined its cluster, requests fail and may be retried.
pub fn start(config: &Config, Bound { socket, port, mut keyspaces, acceptor, metrics, stop, .. }: Bound) -> Listener {
    let open = |attachment: Attachment| (attachment.clone(), Storage::new(Store::new(attachment)));
    let mut http = HttpSettings::of(&config.server, STREAM_WINDOW);
    http.reads_ahead = true;
    let mut domains =
        Vec::from_iter(config.s3.domains.iter().map(|name| name.trim_matches(['*', '.']).to_ascii_lowercase()));
    let browsers = BrowserGuard::new(config, &domains);
    // SDKs put the bucket before the endpoint's host by default, and every name below `localhost` resolves. As a
    // path-style request, that would take the key's first folder for the bucket.
    let advertised = config.s3.advertise.iter().map(|address| address.host_and_port().0);
    domains.extend(advertised.chain(["localhost"]).map(str::to_ascii_lowercase));
    let server = Arc::new(Server {
        storage: PerAttachment::new(keyspaces.remove(0), open),
        browsers,
        domains,
        max_object_bytes: config.s3.max_object_bytes.0,
        acceptor,
        http,
        metrics,
        series: crate::operations().chain([UNKNOWN, PREFLIGHT]).map(|name| (name, OnceLock::new())).collect(),
    });
    let listener = Listener::new(&stop, DRAIN_TIMEOUT);
    let shared = Arc::clone(&server);
    let stop = listener.stopping().clone();
    listener
        .accept(socket, port, move |tcp, slot| connection::serve(Arc::clone(&shared), tcp, slot, stop.child_token()));
    listener.spawn(async move { server.storage.maintain(|(_, storage)| async move { storage.sweep().await }).await });
    listener
}

impl Server {
    fn time(&self, operation: &'static str) -> OpenCall {
        self.series[operation].get_or_init(|| self.metrics.protocols.method(S3.name, operation)).start()
    }
}
