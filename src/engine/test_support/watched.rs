//! A watcher that applies all events, and checks that the result equals a query.
//!
//! Used by the simulator and by the tests of the node.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::{Address, Instance, ServiceKey, ServiceMetadata};

use roster_engine::registry::{
    ServiceView, StateHash, Views, WatchEvent, WatchScope, Watcher, address,
};

/// A service as a watcher knows it.
#[derive(Clone, Debug, Default, PartialEq)]
struct Known {
    ephemeral: bool,
    metadata: ServiceMetadata,
    instances: BTreeMap<Address, Instance>,
}

/// A watcher, and what it knows.
pub struct Watched {
    watcher: Watcher,
    services: BTreeMap<Arc<ServiceKey>, Known>,
    /// The last state that it had exactly.
    pub state: Option<StateHash>,
    /// How often it had to begin anew although it had a state.
    pub resets: usize,
}

fn known(view: &ServiceView) -> Known {
    let instances = view
        .visible()
        .map(|(_, instance)| (address(&instance), instance.into_owned()));
    let detail = view.detail();
    Known {
        ephemeral: detail.ephemeral,
        metadata: detail.metadata,
        instances: instances.collect(),
    }
}

impl Watched {
    /// Begins to watch.
    pub fn new(scope: WatchScope) -> Self {
        Self {
            watcher: Watcher::new(scope),
            services: BTreeMap::new(),
            state: None,
            resets: 0,
        }
    }

    /// Loses its connection, and goes on at any node from the last state that it had exactly. As a
    /// real client it keeps what it received since, and does not know that this is newer.
    pub fn resume(&mut self, views: &Views) {
        let scope = self.watcher.scope().clone();
        self.watcher = match self.state {
            Some(state) => Watcher::resume(scope, state, views),
            None => Watcher::new(scope),
        };
    }

    /// Takes the next events. Whenever the watcher knows a state exactly, that is what a query
    /// shows. Returns whether there may be more.
    pub fn read(&mut self, views: &Views) -> bool {
        let news = self.watcher.next(views);
        let more = !news.events.is_empty();
        for event in news.events {
            self.apply(event);
        }
        if let Some(state) = news.state {
            self.state = Some(state);
            self.check(views);
        }
        more
    }

    fn apply(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Reset => {
                if self.state.is_some() {
                    self.resets += 1;
                }
                self.services.clear();
            }
            WatchEvent::Service(service, view) => {
                self.services.insert(service.key.clone(), known(&view));
            }
            WatchEvent::Changed {
                service,
                view,
                settings,
                instances,
            } => {
                let known = self
                    .services
                    .get_mut(&service.key)
                    .expect("a service is sent before its changes");
                if settings {
                    known.metadata = view.metadata();
                }
                for address in instances {
                    match view.instance(&address) {
                        Some((_, instance)) => drop(known.instances.insert(address, instance)),
                        None => drop(known.instances.remove(&address)),
                    }
                }
            }
            WatchEvent::Gone(service) => drop(self.services.remove(&service)),
        }
    }

    fn check(&self, views: &Views) {
        let all = views
            .services(None)
            .filter(|service| self.watcher.scope().matches(&service.key));
        let listed = all
            .map(|service| (service.key.clone(), service.view()))
            .filter(|(_, view)| view.listed);
        let shown: BTreeMap<_, _> = listed.map(|(key, view)| (key, known(&view))).collect();
        assert_eq!(self.services, shown, "a watcher knows what a query shows");
    }
}
