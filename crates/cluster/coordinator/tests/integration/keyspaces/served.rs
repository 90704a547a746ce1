//! Who may use a served keyspace, whatever map a node has.

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::RouteMap;
use drover_catalog::keyspace::{KeyspaceCommand, KeyspaceEvent, ServedCommand};
use drover_coordinator::keyspace::Sender;
use drover_coordinator::{Answer, Coordinator};
use drover_types::{Expectation, Interval, KeyspaceId, Reason, ShardId, TxnId, TxnStatus};
use drover_wire::Request;

use super::adoption::*;
use crate::ingestion::{Got, MANY, ingest_through, rows};
use crate::support::{LEFT, request, set, soon};

const SERVED: KeyspaceId = KeyspaceId(3);
const FIRST: Sender = Sender::Protocol { epoch: 0 };

impl Adoption {
    async fn with_served() -> Self {
        let this = Self::new("a/").await;
        let name = "served".into();
        let protocol = "test".into();
        let create = ServedCommand::Create { name, protocol, clock: None, importing: false, history_ms: 0 };
        this.command(KeyspaceCommand::Served(create)).await;
        this
    }

    async fn set_attached(&self, attached: bool) {
        let command = match attached {
            true => ServedCommand::Attach { name: "served".into(), restart: None, force: false },
            false => ServedCommand::Detach { name: "served".into() },
        };
        self.command(KeyspaceCommand::Served(command)).await;
    }

    async fn enforce(&self) {
        self.require_version(marker().interval()).await;
        let version = self.routes().keyspaces().get(SERVED.0).unwrap().version;
        let event = KeyspaceEvent::LegacyEnforced(self.clock.issue(1));
        self.command(KeyspaceCommand::Advance { id: SERVED.0, version, event }).await;
    }
}

async fn send(node: &Arc<Coordinator>, sender: Sender, request: Request) -> Result<Answer, Reason> {
    node.execute(sender, request.in_keyspace(SERVED), None, soon(), &|_| Ok(())).await.map_err(|error| error.reason)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_current_writers_get_through_a_node_with_any_older_map() {
    let fixture = Adoption::with_served().await;
    let mut maps = vec![fixture.routes()];
    let mut ids = 1..;
    let refused = Some(Reason::FailedPrecondition);
    for (attached, native, first) in [(false, None, refused), (true, refused, Some(Reason::Unavailable))] {
        fixture.set_attached(attached).await;
        fixture.enforce().await;
        maps.push(fixture.routes());
        for map in &maps {
            for (sender, expected) in [(Sender::Native, native), (FIRST, first)] {
                for write in [
                    Request::Commit(request(ids.next().unwrap(), fixture.now().await, vec![set("k", "v")], &[])),
                    Request::DeleteRange { interval: Interval::all(), cursor: None, options: once() },
                    swap("k", Expectation::Absent, "v"),
                    put("k", "v"),
                ] {
                    let outcome = send(&fixture.stale_node(map), sender, write.clone()).await;
                    assert_eq!(outcome.err(), expected, "{sender:?} {write:?}");
                }
                let batch = Request::BatchGet { keys: vec!["k".into()], options: Default::default() };
                for read in [get("k"), batch, Request::Scan(scan(Interval::all()))] {
                    assert_eq!(send(&fixture.stale_node(map), sender, read).await.is_ok(), sender == Sender::Native);
                }
            }
        }
    }
    send(&fixture.coordinator, Sender::Protocol { epoch: 2 }, put("k", "v")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingestion_gets_through_only_while_the_keyspace_is_detached() {
    let fixture = Adoption::with_served().await;
    let created = fixture.routes();
    fixture.set_attached(false).await;
    fixture.enforce().await;
    let detached = fixture.routes();
    let parts = ingest_through(&fixture.stale_node(&created), SERVED, fixture.now().await, rows(&[("c", MANY)])).await;
    assert_eq!(parts, [(MANY, Got::Ingested)]);

    fixture.set_attached(true).await;
    fixture.enforce().await;
    let parts = ingest_through(&fixture.stale_node(&detached), SERVED, fixture.now().await, rows(&[("d", MANY)])).await;
    assert_eq!(parts, [(MANY, Got::Failed(Reason::FailedPrecondition))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_native_write_waits_while_a_stale_port_could_read_it() {
    let fixture = Adoption::with_served().await;
    let stale = fixture.stale_node(&fixture.routes());
    fixture.set_attached(false).await;
    let mut write = Box::pin(send(&fixture.coordinator, Sender::Native, put("k", "half")));
    tokio::time::timeout(Duration::from_millis(200), &mut write).await.unwrap_err();
    std::assert_matches!(send(&stale, FIRST, get("k")).await, Ok(Answer::Get { version: None, .. }));
    fixture.enforce().await;
    write.await.unwrap();
    assert_eq!(send(&stale, FIRST, get("k")).await, Err(Reason::FailedPrecondition));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protocol_locks_for_two_seconds_at_a_time() {
    let fixture = Adoption::with_served().await;
    fixture.split(join(&marker().prefix_of(SERVED), b"m")).await;
    // The read set goes to a group that does not own it, so the commit stays prepared.
    let map = fixture.routes();
    let mut routes: Vec<_> = map.intersecting(&Interval::all()).cloned().collect();
    let last = routes.last_mut().unwrap();
    last.group = LEFT;
    last.shard = ShardId(99);
    let node =
        fixture.stale_node(&RouteMap::new(map.version(), routes).unwrap().with_keyspaces(Arc::clone(map.keyspaces())));
    let commit = Request::Commit(request(1, fixture.now().await, vec![set("a", "v")], &["z"]));
    let renewals = async {
        for _ in 0..2 {
            let expected = fixture.now().await.physical().saturating_add_ms(2_000);
            loop {
                match node.read_txn_status(SERVED, TxnId([1; 16]), &"a".into(), soon()).await.unwrap() {
                    TxnStatus::Prepared { expire_at, .. } if expire_at.physical() == expected => break,
                    _ => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
            fixture.clock.advance(Duration::from_secs(1));
        }
    };
    tokio::select! {
        ended = send(&node, FIRST, commit) => panic!("the lock never had the expected expiry: {ended:?}"),
        () = renewals => {}
    }
}
