//! An S3 client for MinIO, and a layer that counts requests and injects faults.

use std::fmt;
use std::sync::Arc;

use drover_journal::Store;
use drover_minio::{ACCESS_KEY, REGION};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{
    ClientOptions, CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

#[allow(deprecated, reason = "ring is the only crypto provider in this workspace")]
pub fn s3(endpoint: &str, bucket: &str, secret_key: &str) -> Store {
    // Fails only if a provider is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // An explicit proxy replaces that of the environment, and this one is never used.
    let direct = ClientOptions::new().with_proxy_url(endpoint).with_proxy_excludes("127.0.0.1");
    let builder = AmazonS3Builder::new()
        .with_client_options(direct.with_allow_http(true).with_no_system_certificates(true))
        .with_endpoint(endpoint)
        .with_region(REGION)
        .with_bucket_name(bucket)
        .with_access_key_id(ACCESS_KEY)
        .with_secret_access_key(secret_key);
    Store::new(Arc::new(builder.build().expect("the options are valid")))
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Verb {
    Put,
    Get,
    List,
    Delete,
}

#[derive(Debug, Clone)]
pub enum Fault {
    LoseRequest,
    LoseResponse,
    HoldRequest(Gate),
    HoldResponse(Gate),
    /// Ends a LIST's first page at the last name that exists, and holds the request for the second.
    HoldSecondPage(Gate),
    NotFound,
    IgnoreIfMatch,
    IgnoreIfNoneMatch,
    RefuseIfMatch,
}

/// Holds a request until the test releases it.
#[derive(Debug, Clone, Default)]
pub struct Gate {
    reached: CancellationToken,
    released: CancellationToken,
    left: CancellationToken,
}

impl Gate {
    pub async fn reached(&self) {
        self.reached.cancelled().await;
    }

    pub fn release(&self) {
        self.released.cancel();
    }

    /// Runs `work` while the request is held.
    pub async fn meanwhile(&self, work: impl Future<Output = ()>) {
        self.reached().await;
        work.await;
        self.release();
    }

    pub fn was_aborted(&self) -> bool {
        self.left.is_cancelled() && !self.released.is_cancelled()
    }

    async fn pass(&self) {
        let _left = self.left.clone().drop_guard();
        self.reached.cancel();
        self.released.cancelled().await;
    }
}

#[derive(Debug, Default)]
struct Script {
    faults: Vec<(Verb, &'static str, Fault)>,
    requests: Vec<(Verb, Path)>,
    segments: Vec<(Path, PutPayload)>,
    downloads: usize,
}

#[derive(Debug, Clone)]
pub struct Tap {
    inner: Arc<dyn ObjectStore>,
    script: Arc<Mutex<Script>>,
}

impl Tap {
    pub fn on(store: &Store) -> (Store, Self) {
        let tap = Self { inner: store.objects().clone(), script: Arc::default() };
        (store.clone().layer(|_| Arc::new(tap.clone())), tap)
    }

    /// Injects a fault into the next such request whose path contains `part`.
    pub fn once(&self, verb: Verb, part: &'static str, fault: Fault) {
        self.script.lock().faults.push((verb, part, fault));
    }

    pub fn hold(&self, verb: Verb, part: &'static str, fault: fn(Gate) -> Fault) -> Gate {
        let gate = Gate::default();
        self.once(verb, part, fault(gate.clone()));
        gate
    }

    pub fn count(&self, verb: Verb, part: &str) -> usize {
        self.script.lock().requests.iter().filter(|(sent, path)| *sent == verb && path.as_ref().contains(part)).count()
    }

    /// How many GETs have returned an object.
    pub fn downloads(&self) -> usize {
        self.script.lock().downloads
    }

    /// Every attempt to write a segment.
    pub fn sent(&self) -> Vec<(Path, bytes::Bytes)> {
        self.script.lock().segments.iter().map(|(path, payload)| (path.clone(), payload.clone().into())).collect()
    }

    /// Delivers an earlier attempt, as a network that delayed or duplicated it would.
    pub async fn deliver(&self, attempt: usize) {
        let (path, bytes) = self.sent().remove(attempt);
        self.inner.put(&path, bytes.into()).await.expect("the store works");
    }

    fn record(&self, verb: Verb, path: &Path) -> Option<Fault> {
        let mut script = self.script.lock();
        script.requests.push((verb, path.clone()));
        let at = script.faults.iter().position(|(on, part, _)| *on == verb && path.as_ref().contains(part))?;
        Some(script.faults.remove(at).2)
    }

    async fn list_all(self, prefix: Path) -> Result<Vec<ObjectMeta>> {
        let fault = self.record(Verb::List, &prefix);
        let list = || async { self.inner.list(Some(&prefix)).try_collect::<Vec<_>>().await };
        let mut objects = inject(fault.clone(), list()).await?;
        if let Some(Fault::HoldSecondPage(gate)) = fault {
            let last = objects.iter().map(|object| object.location.clone()).max().unwrap_or_default();
            gate.pass().await;
            objects.extend(list().await?.into_iter().filter(|object| object.location > last));
        }
        Ok(objects)
    }
}

async fn inject<T>(fault: Option<Fault>, request: impl Future<Output = Result<T>>) -> Result<T> {
    let lost = Error::Generic { store: "test", source: "injected fault".into() };
    match &fault {
        Some(Fault::LoseRequest) => return Err(lost),
        Some(Fault::NotFound) => return Err(Error::NotFound { path: String::new(), source: lost.into() }),
        Some(Fault::HoldRequest(gate)) => gate.pass().await,
        _ => {}
    }
    let response = request.await;
    match &fault {
        Some(Fault::LoseResponse) => return Err(lost),
        Some(Fault::HoldResponse(gate)) => gate.pass().await,
        _ => {}
    }
    response
}

impl fmt::Display for Tap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tap({})", self.inner)
    }
}

#[async_trait::async_trait]
impl ObjectStore for Tap {
    async fn put_opts(&self, path: &Path, payload: PutPayload, mut options: PutOptions) -> Result<PutResult> {
        let fault = self.record(Verb::Put, path);
        if path.as_ref().contains("/seg/") {
            self.script.lock().segments.push((path.clone(), payload.clone()));
        }
        if let (Some(Fault::IgnoreIfMatch), PutMode::Update(_)) | (Some(Fault::IgnoreIfNoneMatch), PutMode::Create) =
            (&fault, &options.mode)
        {
            options.mode = PutMode::Overwrite;
        }
        if let (Some(Fault::RefuseIfMatch), PutMode::Update(_)) = (&fault, &options.mode) {
            return Err(Error::Precondition { path: path.to_string(), source: "injected fault".into() });
        }
        inject(fault, self.inner.put_opts(path, payload, options)).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let object = inject(self.record(Verb::Get, path), self.inner.get_opts(path, options)).await?;
        self.script.lock().downloads += 1;
        Ok(object)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let objects = self.clone().list_all(prefix.cloned().unwrap_or_default());
        objects.map_ok(|objects| stream::iter(objects).map(Ok)).try_flatten_stream().boxed()
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let tap = self.clone();
        let paths = paths.and_then(move |path| inject(tap.record(Verb::Delete, &path), async { Ok(path) }));
        self.inner.delete_stream(paths.boxed())
    }

    async fn put_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, options).await
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}
