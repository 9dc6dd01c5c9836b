//! Watchers of services: first they get all that exists, and then only what changes.
//!
//! A [`Watcher`] is a place in the history, and no queue. Whoever reads slowly gets the newest
//! state of whatever changed. If the history does not go back that far, the watcher begins anew.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{Address, ParamError, ServiceKey, limits};

use crate::registry::{
    Service, ServiceView, StateHash, Views,
    history::{HistorySlice, ServiceDelta},
};

/// One part of the name of a service, or the beginning of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NamePart {
    /// Exactly this.
    Is(CompactString),
    /// Everything that begins like this.
    Begins(CompactString),
}

/// The services that a watcher asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchScope {
    /// Their namespaces.
    pub namespace: NamePart,
    /// Their groups.
    pub group: NamePart,
    /// Their names.
    pub name: NamePart,
}

/// An event that a watcher receives.
#[derive(Clone, Debug)]
pub enum WatchEvent {
    /// Forget all services. Those that exist follow.
    Reset,
    /// This is all of a service. It replaces what was known of it.
    Service(Arc<Service>, ServiceView),
    /// Some of a service changed.
    Changed {
        /// Which one.
        service: Arc<Service>,
        /// The service now.
        view: ServiceView,
        /// Whether settings of the service changed.
        settings: bool,
        /// The instances that changed. The view does not have those that are gone.
        instances: BTreeSet<Address>,
    },
    /// A service is gone.
    Gone(Arc<ServiceKey>),
}

/// What is new for a watcher.
#[derive(Clone, Debug, Default)]
pub struct WatchUpdate {
    /// The events, in order. Unless this is empty, more may be waiting.
    pub events: Vec<WatchEvent>,
    /// The state that the watcher has after these events. None if it has parts of a later state
    /// already.
    pub state: Option<StateHash>,
}

/// How far a watcher has got.
#[derive(Clone, Debug)]
enum WatchCursor {
    /// Nothing was reported yet.
    Start,
    /// The initial listing has reached the service `reported`. The changes after change `since`
    /// follow the listing.
    Listing {
        reported: Option<Arc<ServiceKey>>,
        since: u64,
    },
    /// All changes up to this number were reported.
    Following(u64),
    /// Like `Following`, for a watcher of a single service. `None` if the service does not exist.
    One(Option<u64>),
}

/// One watcher.
#[derive(Clone, Debug)]
pub struct Watcher {
    scope: WatchScope,
    cursor: WatchCursor,
    /// The latest change contained in any view that the watcher received. Views are current, so
    /// this may be ahead of the cursor.
    newest_change_sent: u64,
    /// Whether changes at standby sites that are not in use are reported too.
    sees_standby_sites: bool,
}

impl NamePart {
    /// Parses a namespace, group or service name of a watch: a prefix if it ends with `*`, and an
    /// exact name otherwise.
    pub(crate) fn parse(text: &str) -> Self {
        text.strip_suffix('*')
            .map_or_else(|| Self::Is(text.into()), |start| Self::Begins(start.into()))
    }

    /// Whether this is an exact name and not a prefix.
    pub(crate) fn is_one(&self) -> bool {
        matches!(self, Self::Is(_))
    }

    fn matches(&self, name: &str) -> bool {
        match self {
            Self::Is(one) => one == name,
            Self::Begins(start) => name.starts_with(start.as_str()),
        }
    }

    /// The exact name, or the prefix without its `*`.
    fn text(&self) -> &CompactString {
        let (Self::Is(text) | Self::Begins(text)) = self;
        text
    }
}

impl WatchScope {
    /// Parses the scope of a watch. A part that ends with `*` is a prefix. An empty `namespace` is
    /// the default one, and an empty `service` means all. An empty `group` is the default one for
    /// an exact service name, and all groups otherwise. Fails if a name is invalid.
    pub fn parse(namespace: &str, group: &str, service: &str) -> Result<Self, ParamError> {
        let name = if service.is_empty() { "*" } else { service };
        let group = if group.is_empty() && name.ends_with('*') {
            "*"
        } else {
            group
        };

        // The key validates the three parts, and fills in their defaults.
        let key = ServiceKey::new(
            namespace.trim_end_matches('*'),
            group.trim_end_matches('*'),
            name.trim_end_matches('*'),
        )?;
        Ok(Self {
            namespace: Self::parse_part(namespace, key.namespace),
            group: Self::parse_part(group, key.group),
            name: Self::parse_part(name, key.name),
        })
    }

    /// The pattern in `text` if that ends with `*`, and otherwise the exact name.
    fn parse_part(text: &str, exact: CompactString) -> NamePart {
        if text.ends_with('*') {
            NamePart::parse(text)
        } else {
            NamePart::Is(exact)
        }
    }

    /// All services.
    pub fn everything() -> Self {
        let [namespace, group, name] = ["*"; 3].map(NamePart::parse);
        Self {
            namespace,
            group,
            name,
        }
    }

    /// Whether a service is in the scope.
    pub fn matches(&self, service: &ServiceKey) -> bool {
        self.namespace.matches(&service.namespace)
            && self.group.matches(&service.group)
            && self.name.matches(&service.name)
    }

    /// The service that the scope names, if it has no wildcards.
    pub fn one(&self) -> Option<ServiceKey> {
        [&self.namespace, &self.group, &self.name]
            .into_iter()
            .all(NamePart::is_one)
            .then(|| self.first())
    }

    /// The lower bound of the scope in the order of names, where a scan starts.
    fn first(&self) -> ServiceKey {
        let group = self.namespace.is_one().then(|| self.group.text().clone());
        let name =
            (self.namespace.is_one() && self.group.is_one()).then(|| self.name.text().clone());
        ServiceKey {
            namespace: self.namespace.text().clone(),
            group: group.unwrap_or_default(),
            name: name.unwrap_or_default(),
        }
    }

    /// Whether a scan in the order of names must go on at `service`, because it or later services
    /// may be in the scope.
    fn reaches(&self, service: &ServiceKey) -> bool {
        self.namespace.matches(&service.namespace)
            && (!self.namespace.is_one() || self.group.matches(&service.group))
            && (!self.namespace.is_one()
                || !self.group.is_one()
                || self.name.matches(&service.name))
    }
}

impl Watcher {
    /// A watcher that first receives all existing services in `scope`, and then their changes.
    pub fn new(scope: WatchScope) -> Self {
        Self {
            scope,
            cursor: WatchCursor::Start,
            newest_change_sent: 0,
            sees_standby_sites: false,
        }
    }

    /// A new watcher of all services that also receives the changes at standby sites that are not
    /// in use. An importer needs it to keep the instances of a linked site up to date while they
    /// are hidden from callers.
    pub(crate) fn with_standby_sites() -> Self {
        Self {
            sees_standby_sites: true,
            ..Self::new(WatchScope::everything())
        }
    }

    /// A watcher that continues from `state`, which it may have got from another node. If this
    /// node's history does not have that state, the watcher starts over with a reset.
    pub fn resume(scope: WatchScope, state: StateHash, views: &Views) -> Self {
        let cursor = match scope.one() {
            Some(key) => views.cursor_for(&key, state),
            None => views.history.lock().find(state).map(WatchCursor::Following),
        };
        Self {
            scope,
            cursor: cursor.unwrap_or(WatchCursor::Start),
            newest_change_sent: 0,
            sees_standby_sites: false,
        }
    }

    /// A watcher that receives only the changes in `scope` from now on, without the initial listing
    /// of existing services.
    pub fn from_now(scope: WatchScope, views: &Views) -> Self {
        let cursor = match scope.one() {
            Some(key) => WatchCursor::One(views.listed(&key).map(|(_, view)| view.last_change)),
            None => WatchCursor::Following(views.history.lock().last),
        };
        Self {
            scope,
            cursor,
            newest_change_sent: 0,
            sees_standby_sites: false,
        }
    }

    /// The services that it watches.
    pub fn scope(&self) -> &WatchScope {
        &self.scope
    }

    /// Returns the next batch of events, possibly none, and advances the watcher past them. Never
    /// waits. A watcher that has fallen behind the history starts over with [`WatchEvent::Reset`].
    pub fn next(&mut self, views: &Views) -> WatchUpdate {
        match self.cursor.clone() {
            WatchCursor::Start => self.start(views),
            WatchCursor::Listing { reported, since } => {
                self.list(views, reported.as_deref(), since)
            }
            WatchCursor::Following(since) => self.follow(views, since),
            WatchCursor::One(since) => self.follow_one(views, &self.scope.first(), since),
        }
    }

    /// Tells the watcher to forget what it has. A single service follows at once, and several
    /// services with the next updates.
    fn start(&mut self, views: &Views) -> WatchUpdate {
        if let Some(key) = self.scope.one() {
            let mut update = self.follow_one(views, &key, None);
            update.events.insert(0, WatchEvent::Reset);
            return update;
        }

        self.cursor = WatchCursor::Listing {
            reported: None,
            since: views.history.lock().last,
        };
        WatchUpdate {
            events: vec![WatchEvent::Reset],
            state: None,
        }
    }

    /// Continues the initial listing with one batch of services after `reported`. At the end it
    /// goes on with the changes after change `since`.
    fn list(&mut self, views: &Views, reported: Option<&ServiceKey>, since: u64) -> WatchUpdate {
        // The scan begins after a key. So the first batch must look up the service whose name is
        // the prefix itself.
        let first = self.scope.first();
        let exact_match = if reported.is_none() {
            views.find(&first)
        } else {
            None
        };
        let following = views.services_after(reported.cloned().unwrap_or(first), |key| {
            self.scope.reaches(key)
        });

        let mut events = Vec::new();
        let mut instances = 0;
        for service in exact_match.into_iter().chain(following) {
            let view = service.view();
            self.cursor = WatchCursor::Listing {
                reported: Some(service.key.clone()),
                since,
            };
            if view.listed && self.scope.matches(&service.key) {
                self.newest_change_sent = self.newest_change_sent.max(view.last_change);
                instances += view.instances;
                events.push(WatchEvent::Service(service, view));
            }
            if events.len() + instances >= limits::WATCHED_AT_ONCE {
                return WatchUpdate {
                    events,
                    state: None,
                };
            }
        }

        // The list is complete. Add the changes that happened while it was read.
        let mut update = self.follow(views, since);
        events.append(&mut update.events);
        WatchUpdate {
            events,
            state: update.state,
        }
    }

    /// Reads one batch of the history after change `since`, and returns at most one event for each
    /// service. Starts over with a reset if the history no longer goes back that far.
    fn follow(&mut self, views: &Views, since: u64) -> WatchUpdate {
        let history = views
            .history
            .lock()
            .after(since, |key| self.scope.matches(key));
        let Some(HistorySlice {
            changed,
            read: last_change_read,
            hash,
        }) = history
        else {
            // The history no longer goes back that far.
            self.cursor = WatchCursor::Start;
            return self.next(views);
        };

        let mut by_service: BTreeMap<Arc<ServiceKey>, Vec<ServiceDelta>> = BTreeMap::new();
        for (service, delta) in changed {
            let delta = match delta {
                // Other watchers get no event for an instance at a standby site that is not in use.
                ServiceDelta::Standby(address) if self.sees_standby_sites => {
                    ServiceDelta::Instance(address)
                }
                delta => delta,
            };
            by_service.entry(service).or_default().push(delta);
        }

        let mut events = Vec::new();
        for (key, deltas) in by_service {
            let Some(service) = views.find(&key) else {
                events.push(WatchEvent::Gone(key));
                continue;
            };
            let view = service.view();
            self.newest_change_sent = self.newest_change_sent.max(view.last_change);
            events.extend(event(service, view, deltas));
        }

        // The hash does not describe the watcher's state if a view already had later changes.
        let state = if self.newest_change_sent <= last_change_read {
            hash
        } else {
            None
        };
        self.cursor = WatchCursor::Following(last_change_read);
        WatchUpdate { events, state }
    }

    /// Returns what changed in a single watched service after change `since`, or the whole service
    /// for `None`, and advances the cursor. A service that is no longer listed is reported as gone
    /// once. Starts over with a reset if the history no longer goes back that far.
    fn follow_one(&mut self, views: &Views, key: &ServiceKey, since: Option<u64>) -> WatchUpdate {
        let Some((service, view)) = views.listed(key) else {
            self.cursor = WatchCursor::One(None);
            let mut events = Vec::new();
            // Only a watcher that has received the service must hear that it is gone.
            if since.is_some() {
                events.push(WatchEvent::Gone(Arc::new(key.clone())));
            }
            return WatchUpdate {
                events,
                state: Some(StateHash::default()),
            };
        };

        let last_change = view.last_change;
        let state = Some(view.hash);
        let changed = match since {
            None => Some(vec![ServiceDelta::Everything]),
            Some(since) => views.history.lock().of_service(since, last_change),
        };
        let Some(changed) = changed else {
            // The history no longer goes back that far.
            self.cursor = WatchCursor::Start;
            return self.next(views);
        };

        self.cursor = WatchCursor::One(Some(last_change));
        WatchUpdate {
            events: event(service, view, changed).into_iter().collect(),
            state,
        }
    }
}

/// Merges changes of a service into one event. `None` if watchers can see none of them.
fn event(
    service: Arc<Service>,
    view: ServiceView,
    changed: Vec<ServiceDelta>,
) -> Option<WatchEvent> {
    if !view.listed {
        return Some(WatchEvent::Gone(service.key.clone()));
    }
    if changed.contains(&ServiceDelta::Everything) {
        return Some(WatchEvent::Service(service, view));
    }

    let settings = changed.contains(&ServiceDelta::Settings);
    let mut instances = BTreeSet::new();
    for delta in changed {
        if let ServiceDelta::Instance(address) = delta {
            instances.insert(*address);
        }
    }
    if !settings && instances.is_empty() {
        return None;
    }

    Some(WatchEvent::Changed {
        service,
        view,
        settings,
        instances,
    })
}

impl Views {
    /// A service with its current view. `None` if it is unknown or unlisted.
    pub fn listed(&self, key: &ServiceKey) -> Option<(Arc<Service>, ServiceView)> {
        self.find(key)
            .map(Service::with_view)
            .filter(|(_, view)| view.listed)
    }

    /// The cursor from which a watcher of one service resumes, given the state hash that it has.
    /// `None` if this node does not remember that state.
    fn cursor_for(&self, key: &ServiceKey, state: StateHash) -> Option<WatchCursor> {
        if state == StateHash::default() {
            return Some(WatchCursor::One(None));
        }
        // The watcher is told that the service is gone.
        let Some((_, view)) = self.listed(key) else {
            return Some(WatchCursor::One(Some(0)));
        };
        let current = (view.hash == state).then_some(view.last_change);
        let last_change =
            current.or_else(|| self.history.lock().find_of_service(state, view.last_change));
        last_change.map(|last_change| WatchCursor::One(Some(last_change)))
    }
}
