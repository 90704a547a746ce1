//! The state that all ports of a node share.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use drover_types::{Error, Reason};
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use crate::activity::Activity;
use crate::audit::LocalEvents;
use crate::budget::Budget;
use crate::metrics::Metrics;
use crate::slots::Slots;
use crate::watch::Watches;
use crate::{Authority, Front, Port, WatchLimits};

/// Creates a node's ports. They accept connections before the node has storage or a cluster, but their sessions reach
/// data only after [`Ingress::open`].
pub struct Ingress {
    metrics: Arc<Metrics>,
    budget: Arc<Budget>,
    authority: Arc<Authority>,
    pub(crate) front: SetOnce<Arc<Front>>,
    pub(crate) activity: Arc<Activity>,
    events: Arc<LocalEvents>,
    pub(crate) range_deletes: crate::auditor::RangeDeletes,
    watches: OnceLock<Arc<Watches>>,
}

impl Ingress {
    /// Creates the ingress of a node that may hold `inflight_bytes` of requests and responses.
    pub fn new(metrics: Arc<Metrics>, authority: Arc<Authority>, inflight_bytes: usize) -> Arc<Self> {
        let (front, activity, events, range_deletes, watches) = Default::default();
        Arc::new_cyclic(|ingress| {
            authority.audit_in(Weak::clone(ingress));
            let budget = Budget::new(inflight_bytes);
            Self { metrics, budget, authority, front, activity, events, range_deletes, watches }
        })
    }

    /// Starts to record the commands of the native API and of the `served` protocols, each given with its keyspace. The slow
    /// log keeps the newest `entries` that took at least `threshold`.
    pub fn record(&self, served: &[(&'static str, &str)], threshold: Duration, entries: usize) {
        self.activity.configure(&self.metrics, served, threshold, entries);
    }

    /// Creates a port for `clients` authenticated connections, and `reserved` others. `name` labels its metrics.
    pub fn port(self: &Arc<Self>, name: &'static str, clients: usize, reserved: usize) -> Port {
        Port::new(Arc::clone(self), name, Slots::new(Some(clients), reserved, self.metrics.admission.port(name)))
    }

    /// Creates a port for short exchanges. When it is full it closes its oldest connection, so a probe always gets in.
    pub fn transient_port(self: &Arc<Self>, name: &'static str, connections: usize) -> Port {
        Port::new(Arc::clone(self), name, Slots::new(None, connections, self.metrics.admission.port(name)))
    }

    /// Keeps the policy current until `stop`, so that the ports can identify their callers.
    pub fn start(&self, front: &Arc<Front>, stop: CancellationToken) {
        tokio::spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&self.activity).serve(front)));
        self.authority.start(Arc::clone(front.coordinator()), &self.metrics, stop);
        let budget = Arc::clone(&self.budget);
        self.metrics.on_scrape(move |metrics| {
            for (name, pool) in budget.pools() {
                metrics.admission.observe_pool(name, pool.used_bytes(), pool.waiting(), pool.refused());
            }
        });
    }

    /// Connects all ports to the running node. Call it after [`Ingress::start`], once the cluster version has reached
    /// [the baseline](drover_catalog::features::BASELINE): sessions and protocols rely on that.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn open(&self, front: Arc<Front>, limits: WatchLimits) {
        self.watches.get_or_init(|| Watches::new(Arc::clone(&front), limits));
        assert!(self.front.set(front).is_ok(), "an ingress opens once");
    }

    /// The memory budget, which also covers the requests that peers forward.
    pub fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// Identifies the callers of all ports.
    pub fn authority(&self) -> &Arc<Authority> {
        &self.authority
    }

    /// The events that wait for the node's audit file.
    pub fn events(&self) -> &Arc<LocalEvents> {
        &self.events
    }

    pub(crate) fn front(&self) -> Result<&Arc<Front>, Error> {
        self.front.get().ok_or_else(starting)
    }

    pub(crate) fn watches(&self) -> Result<&Arc<Watches>, Error> {
        self.watches.get().ok_or_else(starting)
    }
}

fn starting() -> Error {
    let message =
        "this node is starting, or waits for `drover init` or an upgrade; nothing was changed; /readyz shows which";
    Error::definite(Reason::Unavailable, message)
}
