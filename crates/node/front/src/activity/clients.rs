//! The connections and the recent load of each user on each port.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use drover_types::NodeId;
use drover_wire::proto::v1::ClientLoad;
use parking_lot::{Mutex, RwLock};

use super::{Activity, label};

/// Further users share the account [`OTHERS`] of their port.
pub(super) const MAX_ACCOUNTS: usize = 1024;
const OTHERS: &str = "(others)";
/// These samples cover a minute.
pub(super) const SAMPLES: usize = 12;
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Commands by their three results, slow commands, and microseconds.
type Totals<T = u64> = [T; 5];

/// The counters of one user on one port.
#[derive(Default)]
pub(super) struct Account {
    connections: AtomicU64,
    totals: Totals<AtomicU64>,
}

impl Account {
    #[inline]
    pub fn add(&self, [ok, client_errors, server_errors]: [u64; 3], latency: Duration, is_slow: bool) {
        let all = ok + client_errors + server_errors;
        let added = [ok, client_errors, server_errors, all * u64::from(is_slow), all * latency.as_micros() as u64];
        for (total, added) in self.totals.iter().zip(added).filter(|(_, added)| *added > 0) {
            total.fetch_add(added, Relaxed);
        }
    }

    fn totals(&self) -> Totals {
        self.totals.each_ref().map(|total| total.load(Relaxed))
    }
}

struct Sampled {
    account: Arc<Account>,
    /// Oldest first, and never empty.
    samples: VecDeque<(Instant, Totals)>,
}

/// By user and port.
#[derive(Default)]
pub(super) struct Accounts(Mutex<BTreeMap<(String, &'static str), Sampled>>);

impl Accounts {
    fn open(&self, user: &str, port: &'static str) -> Arc<Account> {
        let mut all = self.0.lock();
        let mut key = (label(user.as_bytes()), port);
        if all.len() >= MAX_ACCOUNTS && !all.contains_key(&key) {
            key.0 = OTHERS.into();
        }
        let new = || Sampled { account: Arc::default(), samples: [(Instant::now(), Totals::default())].into() };
        Arc::clone(&all.entry(key).or_insert_with(new).account)
    }

    /// Moves the window, and forgets the accounts that have neither a connection nor a command in it.
    pub fn sample(&self, now: Instant) {
        self.0.lock().retain(|_, Sampled { account, samples }| {
            if samples.len() == SAMPLES {
                samples.pop_front();
            }
            samples.push_back((now, account.totals()));
            Arc::strong_count(account) > 1 || samples[0].1 != account.totals()
        });
    }

    pub fn list(&self, node: NodeId, now: Instant) -> Vec<ClientLoad> {
        let all = self.0.lock();
        let loads = all.iter().map(|((user, port), Sampled { account, samples })| {
            let (since, before) = samples[0];
            let totals = account.totals();
            let [ok, client_errors, server_errors, slow, duration_us] = std::array::from_fn(|i| totals[i] - before[i]);
            let requests = ok + client_errors + server_errors;
            ClientLoad {
                user: user.clone(),
                port: (*port).into(),
                node_ids: vec![node.0],
                connections: account.connections.load(Relaxed),
                requests,
                client_errors,
                server_errors,
                slow,
                duration_us,
                requests_per_second: requests as f64 / (now - since).as_secs_f64().max(1.0),
            }
        });
        loads.filter(|load| load.connections + load.requests > 0).collect()
    }
}

/// Counts one connection for a user until it is dropped.
pub(super) struct User {
    pub name: String,
    pub account: Arc<Account>,
}

impl Drop for User {
    fn drop(&mut self) {
        self.account.connections.fetch_sub(1, Relaxed);
    }
}

/// What is known of the other end of one connection.
pub(crate) struct Client {
    pub port: &'static str,
    pub address: OnceLock<Option<SocketAddr>>,
    pub(super) agent: OnceLock<String>,
    pub is_peer: AtomicBool,
    /// For the commands that fail to authenticate.
    pub(super) anonymous: Arc<Account>,
    /// The latest, because each request may have its own token.
    user: RwLock<Option<Arc<User>>>,
}

impl Client {
    pub fn new(activity: &Activity, port: &'static str) -> Self {
        let (address, agent, is_peer, user) = Default::default();
        Self { port, address, agent, is_peer, anonymous: activity.accounts.open("", port), user }
    }

    pub fn name_once<'a>(&self, agent: impl FnOnce() -> Option<&'a [u8]>) {
        self.agent.get_or_init(|| label(agent().unwrap_or_default()));
    }

    /// Returns `None` for another node.
    #[inline]
    pub(super) fn user(&self, accounts: &Accounts, name: &str) -> Option<Arc<User>> {
        if self.is_peer.load(Relaxed) {
            return None;
        }
        if let Some(user) = self.user.read().as_ref().filter(|user| user.name == name) {
            return Some(Arc::clone(user));
        }
        let account = accounts.open(name, self.port);
        account.connections.fetch_add(1, Relaxed);
        Some(Arc::clone(self.user.write().insert(Arc::new(User { name: name.into(), account }))))
    }
}
