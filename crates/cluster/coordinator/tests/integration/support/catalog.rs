//! The default group, and coordinators whose maps lag behind it.

use drover_catalog::{Bootstrap, BootstrapNode, CatalogCommandKind, CatalogSettings, RequestId, features};

use super::*;

impl Fixture {
    /// Adds the default group, whose catalog has the fixture's routes.
    pub async fn with_catalog(mut self) -> Self {
        let id = GroupId::DEFAULT;
        let directory = self.coordinator.dispatcher().directory();
        let group = open(self.dir.path(), id, &self.log, &self.clock, &self.peers, GroupOptions::default()).await;
        start(&group, Vec::new(), directory, &self.stop).await;
        self.groups.insert(id, group);
        let node = BootstrapNode { address: "127.0.0.1:1".to_owned(), admin_address: String::new() };
        let bootstrap = Box::new(Bootstrap {
            settings: CatalogSettings::default(),
            routes: self.coordinator.routes().current().intersecting(&Interval::all()).cloned().collect(),
            groups: self.groups.keys().map(|id| (*id, [NodeId(1)].into())).collect(),
            nodes: [(NodeId(1), node)].into(),
        });
        self.change_catalog(CatalogCommandKind::Found { bootstrap, version: features::BASELINE }).await;
        self
    }

    /// Runs a command, and updates the map of the fixture's coordinator.
    pub async fn change_catalog(&self, kind: CatalogCommandKind) {
        self.coordinator.change_catalog(RequestId(rand::random()), "test".to_owned(), kind, soon()).await.unwrap();
        self.coordinator.routes().follow(&self.groups[&GroupId::DEFAULT].fsm().catalog().borrow());
    }

    /// Another coordinator, which keeps `map` until a request waits for a newer one.
    pub fn stale_node(&self, map: &RouteMap) -> Arc<Coordinator> {
        let cache = RouteCache::new(map.clone());
        let catalog = self.groups[&GroupId::DEFAULT].fsm().catalog();
        let mut wanted = cache.wanted();
        let fed = Arc::downgrade(&cache);
        tokio::spawn(async move {
            while wanted.changed().await.is_ok()
                && let Some(cache) = fed.upgrade()
            {
                cache.follow(&catalog.borrow());
            }
        });
        let directory = Arc::clone(self.coordinator.dispatcher().directory());
        let dispatcher = Arc::new(Dispatcher::new(NodeId(1), directory, Arc::clone(&self.peers), cache));
        let timestamps = Arc::new(ForCoordinator(Arc::clone(&self.clock)));
        Arc::new(Coordinator::new(dispatcher, timestamps, CoordinatorOptions::default()))
    }
}
