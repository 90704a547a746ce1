//! Sentinel mode: every node names the same healthy node as the master (`docs/internals/design/0027-redis.md`).
//!
//! # Model
//!
//! In each round, a node exchanges a [`Report`] with the nodes that advertise its keyspace. Its `view` adopts the
//! newest *choice* of a master among them, and may propose another. `commands` answers from that view, so a node that
//! hangs delays no reply.
//!
//! # Invariants
//!
//! - The choice is only advice. Every node serves every command, so nodes that disagree for a moment lose nothing.
//! - Only a node that has just reached the catalog makes a choice, so one that returns from a partition moves no client.

mod commands;
mod view;

use std::time::Duration;

pub(crate) use commands::{role, sentinel};
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
pub(crate) use view::Report;
use view::{Choice, Health, Member, View};

use crate::peers::{self, Question};
use crate::{Node, pubsub};

const ROUND: Duration = Duration::from_millis(500);
/// How long a round waits for a node, or for the catalog.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The load is measured once in this many rounds.
const LOAD_ROUNDS: u64 = 4;

#[derive(Default)]
pub(crate) struct Sentinel(watch::Sender<View>);

impl Sentinel {
    /// Whether a client has asked any node for the master.
    pub fn is_used(&self) -> bool {
        self.0.borrow().own.is_used
    }
}

/// Never returns.
pub(crate) async fn run(node: &Node) {
    let me = node.config.node.id;
    let mut ports = Vec::new();
    let mut load = 0;
    for round in 0..u64::MAX {
        let next = Instant::now() + ROUND;
        if let Ok(Ok(current)) = timeout(TIMEOUT, node.host.advertised()).await {
            ports = current;
        }
        if round % LOAD_ROUNDS == 0 {
            let keyspaces = node.databases.known().into_iter().map(|(_, store)| store.attachment().id());
            load = node.host.busiest_range(&Vec::from_iter(keyspaces)).map_or(0, |rate| rate.saturating_add(1));
        }
        let health = match node.contact.check() {
            Err(_) => Health::Down,
            Ok(()) if node.host.is_ready() => Health::Ready,
            Ok(()) => Health::Degraded,
        };
        update(node, |view| {
            view.own.load = load;
            view.own.health = health.into();
        });
        let members =
            ports.iter().map(|(id, address)| Member { id: *id, address: address.clone(), report: Report::default() });
        let members = exchange(node, members.collect()).await;
        update(node, |view| view.observe(members));
        let proposal = node.sentinel.0.borrow().proposal(me);
        if let Some(choice) = proposal {
            switch(node, choice).await;
        }
        sleep_until(next).await;
    }
}

/// Exchanges reports with each member. One that does not respond is recorded as down.
async fn exchange(node: &Node, members: Vec<Member>) -> Vec<Member> {
    let asked = members.into_iter().map(|member| async move {
        let question = Question::Sentinel(node.sentinel.0.borrow().own.clone());
        let answer = timeout(TIMEOUT, peers::ask::<Report>(node, member.id, question)).await;
        Member { report: answer.ok().and_then(Result::ok).flatten().unwrap_or_default(), ..member }
    });
    join_all(asked).await
}

/// Adopts a new master and tells the other nodes. Returns false, and does nothing, if the catalog is unreachable.
async fn switch(node: &Node, choice: Choice) -> bool {
    let is_reached = matches!(timeout(peers::TIMEOUT, node.databases.refresh()).await, Ok(Ok(())));
    if is_reached {
        update(node, |view| view.adopt(Some(&choice)));
        let members = node.sentinel.0.borrow().members.clone();
        exchange(node, members).await;
    }
    is_reached
}

/// The other side of [`exchange`].
pub(crate) fn answer(node: &Node, report: &Report) -> Report {
    update(node, |view| view.merge(report));
    node.sentinel.0.borrow().own.clone()
}

/// Changes the view, and publishes `+switch-master` if the master has changed. It does so under the view's lock, so
/// subscribers get the switches in order.
fn update(node: &Node, change: impl FnOnce(&mut View)) {
    node.sentinel.0.send_modify(|view| {
        let before = view.own.choice.clone();
        change(view);
        if let (Some(old), Some(new), true) = (before, &view.own.choice, view.own.is_used)
            && old.address != new.address
        {
            tracing::info!(from = old.address, to = new.address, "Sentinel mode names another node");
            let [old, new] = [&old.address, &new.address].map(|address| host_and_port(address).join(" "));
            pubsub::announce_switch(node, format!("{} {old} {new}", node.config.redis.sentinel_name.as_str()));
        }
    });
}

/// Sentinel writes an IPv6 address without brackets.
fn host_and_port(address: &str) -> [&str; 2] {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    [host.trim_matches(['[', ']']), port]
}
