//! A protocol that knows nothing of gRPC, on a real node. Like any protocol, it has only a `Port`.

mod jobs;
mod served;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::access::{AccessCommand, Edit, Grant};
use drover_catalog::{CatalogCommandKind, RequestId};
use drover_config::{Config, Sources};
use drover_datadir::DataDir;
use drover_front::{
    Authority, Credentials, Front, Ingress, Operation, Privilege, Request, Session, WatchLimits, WatchRequest, token,
};
use drover_server::lifecycle::{Shutdown, ShutdownTrigger};
use drover_server::node::{self, Environment, NodeError, Stopped};
use drover_tls::Subject;
use drover_txn::{Transaction, TransactionOptions};
use drover_types::{Error, Interval, KeyspaceId, Reservation, Timestamp, TxnId, TxnStatus, WriteKind};
use futures::{StreamExt, TryStreamExt};
use tokio::task::JoinHandle;

const TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT: KeyspaceId = KeyspaceId::DEFAULT;

struct Node {
    front: Arc<Front>,
    /// Enforces authentication.
    ingress: Arc<Ingress>,
    stop: ShutdownTrigger,
    running: JoinHandle<Result<Stopped, NodeError>>,
    _dir: tempfile::TempDir,
}

impl Node {
    /// User `ada` reads and writes `ada/`.
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let text = r#"
            cluster.id = "0123456789abcdef0123456789abcdef"
            node = { id = 1, data_dir = "unused" }
            disk.reserve_bytes = 0
            limits.default_deadline_ms = 60000
            [bootstrap]
            nodes = [{ id = 1, grpc = "127.0.0.1:7400", admin = "127.0.0.1:7401" }]
            groups = [{ id = 1, replicas = [1] }]
            routes = [{ start = "", group = 1 }]"#;
        let file = dir.path().join("drover.toml");
        std::fs::write(&file, text).unwrap();
        let mut config = Config::load(&Sources { file: Some(file), ..Sources::default() }).unwrap();
        // A node without peers dials no address, so it may listen elsewhere than it advertises.
        config.node.grpc_advertise = Some(config.advertised_grpc());
        config.node.admin_advertise = Some(config.advertised_admin());
        config.node.grpc_listen.set_port(0);
        config.node.admin_listen.set_port(0);
        let data = DataDir::open(&dir.path().join("data"), config.cluster.id, config.node.id, true).unwrap();

        let (sender, front) = tokio::sync::oneshot::channel();
        let shutdown = Shutdown::new(TIMEOUT);
        let stop = shutdown.trigger();
        let mut environment = Environment::machine();
        environment.observe = Box::new(|view| drop(sender.send(Arc::clone(&view.front))));
        let running = tokio::spawn(node::run_in(config, data, shutdown, environment));
        let node = Self { front: front.await.unwrap(), ingress: ingress(), stop, running, _dir: dir };
        node.ingress.start(&node.front, node.front.drained());
        node.ingress.open(Arc::clone(&node.front), WatchLimits::new(10, 64 << 20, TIMEOUT, Duration::MAX));

        let deadline = Instant::now() + TIMEOUT;
        while node.front.has_version(drover_catalog::features::BASELINE).await != Ok(true) {
            assert!(Instant::now() < deadline, "the cluster has no version");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let grants = [Grant::Read("ada/".into()), Grant::Write("ada/".into())];
        node.change(AccessCommand::Role("app".into(), Edit::Create(grants.into()))).await;
        node.change(AccessCommand::User("ada".into(), Edit::Create(["app".into()].into()))).await;
        node
    }

    async fn change(&self, command: AccessCommand) {
        let id = RequestId(rand::random());
        let kind = CatalogCommandKind::Access(command);
        self.front.run_catalog(id, "test".into(), kind, Instant::now() + TIMEOUT).await.unwrap();
    }

    async fn stop(self) {
        self.stop.request();
        self.running.await.unwrap().unwrap();
    }
}

fn ingress() -> Arc<Ingress> {
    Ingress::new(Arc::default(), Authority::new(true), 8 << 20)
}

async fn session(ingress: &Arc<Ingress>, user: &str) -> Session {
    let connection = ingress.port("new", 1, 0).connect().await.unwrap();
    connection.log_in(Credentials::tls(None, Some(&Subject::User(user.into())))).await.unwrap()
}

fn outcome<T>(result: Result<T, Error>) -> &'static str {
    result.map_or_else(|error| error.name(), |_| "OK")
}

fn put(key: &'static str, value: impl Into<Bytes>) -> Request {
    let kind = WriteKind::Put { key: key.into(), value: value.into(), ttl_ms: None };
    Request::Write { kind, options: Default::default() }
}

async fn append(session: &Session, key: &'static str) -> Result<TxnId, Error> {
    let work = async |txn: Transaction| {
        txn.put(key, [&txn.get(key).await?.unwrap_or_default()[..], b"x"].concat());
        Ok(txn.id())
    };
    drover_txn::run(session.backend(DEFAULT, None)?, TransactionOptions::default(), work).await
}

/// The outcome of every way in which a session reaches a key.
async fn try_all(session: &Session, key: &'static str) -> [&'static str; 8] {
    let id = TxnId(rand::random());
    let now = session.next_timestamp(None).await.unwrap_or(Timestamp::ZERO);
    let reservation = Reservation::new(id, vec![Interval::point(key)], Duration::from_millis(1));
    [
        outcome(session.run(Request::Get { key: key.into(), options: Default::default() }, None).await),
        outcome(session.run(put(key, "v"), None).await),
        outcome(append(session, key).await),
        outcome(session.open_watch(WatchRequest::key(key.into()), None).await),
        outcome(session.reserve_ranges(DEFAULT, reservation, None).await),
        outcome(session.extend_txn(DEFAULT, id, key.into(), None).await),
        outcome(session.abort_txn(DEFAULT, id, key.into(), now, None).await),
        outcome(session.read_txn_status(DEFAULT, id, key.into(), None).await),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_step_stays_and_readers_share_the_newest_timestamp() {
    let node = Node::start().await;
    let coordinator = node.front.coordinator();
    let deadline = Instant::now() + TIMEOUT;
    assert_eq!(outcome(coordinator.require_step(500, deadline).await), "INVALID_ARGUMENT");
    for wanted in [4_096, 16] {
        let (step, origin) = coordinator.require_step(wanted, deadline).await.unwrap();
        assert_eq!((step, origin.raw() % 4_096), (4_096, 0));
    }

    let mut last = coordinator.next_timestamp(deadline).await.unwrap();
    // The node's own tasks take timestamps too.
    let ada = session(&node.ingress, "ada").await;
    loop {
        let newest = ada.latest_timestamp(None).await.unwrap();
        assert!(newest >= last && Instant::now() < deadline, "{newest} after {last}");
        if std::mem::replace(&mut last, newest) == newest {
            break;
        }
    }
    assert!(ada.next_timestamp(None).await.unwrap() > last);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_port_reaches_data_only_through_a_session_and_only_within_its_grants() {
    let node = Node::start().await;
    let connection = node.ingress.port("new", 1, 0).connect().await.unwrap();
    let stranger = Subject::User("bob".into());
    let (_, unissued) = token::generate("ada");
    for credentials in [
        Credentials::plaintext(None),
        Credentials::tls(None, None),
        Credentials::tls(None, Some(&stranger)),
        Credentials::tls(None, None).with_token(b"secret"),
        Credentials::tls(None, None).with_token(unissued.as_bytes()),
    ] {
        assert_eq!(outcome(connection.log_in(credentials).await), "UNAUTHENTICATED");
    }

    // On a full port, a denial comes before the refusal that a client would retry.
    let full = node.ingress.port("new", 0, 1).connect().await.unwrap();
    let user = Subject::User("ada".into());
    let valid = Credentials::tls(None, Some(&user));
    let freeze = Operation::new("Freeze", &[Privilege::Operate]);
    assert_eq!(outcome(full.log_in_for(valid, Some(freeze)).await), "PERMISSION_DENIED");
    assert_eq!(outcome(full.log_in(valid).await), "OVERLOADED");

    let ada = session(&node.ingress, "ada").await;
    assert_eq!(try_all(&ada, "ada/k").await, ["OK"; 8]);
    assert_eq!(try_all(&ada, "bob/k").await, ["PERMISSION_DENIED"; 8]);
    let internal = Request::Write { kind: WriteKind::Settle { key: "ada/k".into() }, options: Default::default() };
    assert_eq!(outcome(ada.run(internal, None).await), "INVALID_ARGUMENT");

    let updates = ada.open_watch(WatchRequest::key("ada/k".into()), None).await.unwrap();
    node.change(AccessCommand::User("ada".into(), Edit::Delete)).await;
    assert_eq!(outcome(updates.try_collect::<Vec<_>>().await), "UNAUTHENTICATED");
    assert_eq!(try_all(&ada, "ada/k").await, ["UNAUTHENTICATED"; 8]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_reruns_conflicting_transactions_and_watches_each_commit() {
    let node = Node::start().await;
    let ada = session(&node.ingress, "ada").await;
    let mut updates = ada.open_watch(WatchRequest::range(Interval::prefix("ada/")), None).await.unwrap();
    for id in futures::future::try_join_all((0..4).map(|_| append(&ada, "ada/list"))).await.unwrap() {
        let status = ada.read_txn_status(DEFAULT, id, "ada/list".into(), None).await.unwrap();
        std::assert_matches!(status, TxnStatus::Committed { .. });
    }
    let mut values = Vec::new();
    while values.len() < 4 {
        values
            .extend(updates.next().await.unwrap().unwrap().0.events.into_iter().map(|one| one.version.unwrap().value));
    }
    assert_eq!(values, ["x", "xx", "xxx", "xxxx"]);

    let txn = drover_txn::begin(ada.backend(DEFAULT, None).unwrap(), None);
    txn.put("ada/new", "buffered");
    let rows = txn.scan(Interval::prefix("ada/"), false, 10).await.unwrap();
    assert_eq!(Vec::from_iter(rows.into_iter().map(|row| row.1)), ["xxxx", "buffered"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_port_is_charged_counted_and_drained() {
    let node = Node::start().await;
    let root = session(&node.ingress, "root").await;
    let large = || put("k", vec![0; 600 << 10]);
    let upload = root.memory().receive(8 << 20).unwrap();
    assert_eq!(outcome(root.run(large(), None).await), "OVERLOADED");
    drop(upload);
    assert_eq!(outcome(root.run(large(), None).await), "OK");
    assert!(node.front.metrics().render().unwrap().contains("drover_request_seconds_count{method=\"Put\"} 1\n"));
    node.stop().await;
    root.drained().await;
    assert_eq!(outcome(root.run(large(), None).await), "SHUTTING_DOWN");
}

#[tokio::test]
async fn a_session_reaches_nothing_before_its_node_runs() {
    assert_eq!(try_all(&session(&ingress(), "root").await, "k").await, ["UNAVAILABLE"; 8]);
}
