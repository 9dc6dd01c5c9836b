//! Watchers of services: first they get all that exists, and then only what changes.
//!
//! A [`Watcher`] is a place in the history, and no queue. Whoever reads slowly gets the newest state of whatever changed. If the
//! history does not go back that far, the watcher begins anew.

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

/// What a watcher is told.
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
    /// In their order. There may be more if they are not empty.
    pub events: Vec<WatchEvent>,
    /// The state that the watcher has after these events. None if it has parts of a later state already.
    pub state: Option<StateHash>,
}

#[derive(Clone, Debug)]
enum WatchCursor {
    /// Nothing was told.
    Start,
    /// All services up to this one were told. Whatever changes meanwhile is told afterwards.
    Listing { told: Option<Arc<ServiceKey>>, since: u64 },
    /// All changes up to this one were told.
    Following(u64),
    /// The same for the only service. None if it does not exist.
    One(Option<u64>),
}

/// One watcher.
#[derive(Clone, Debug)]
pub struct Watcher {
    scope: WatchScope,
    place: WatchCursor,
    /// The last change that is part of what the watcher was told.
    ahead: u64,
    /// Whether it is also told where sites changed that are not in use.
    sees_reserves: bool,
}

impl NamePart {
    /// Reads a name. If it ends with `*`, it stands for all that begin like it.
    pub(crate) fn parse(text: &str) -> Self {
        text.strip_suffix('*').map_or_else(|| Self::Is(text.into()), |start| Self::Begins(start.into()))
    }

    /// Whether this is one name.
    pub(crate) fn is_one(&self) -> bool {
        matches!(self, Self::Is(_))
    }

    fn matches(&self, name: &str) -> bool {
        match self {
            Self::Is(one) => one == name,
            Self::Begins(start) => name.starts_with(start.as_str()),
        }
    }

    fn text(&self) -> &CompactString {
        let (Self::Is(text) | Self::Begins(text)) = self;
        text
    }
}

impl WatchScope {
    /// The services with these names. Each may end with `*`, and then stands for all names that begin like it. No namespace
    /// means the default one. No service means all of them. No group means the default one for one service, and all groups
    /// otherwise.
    pub fn parse(namespace: &str, group: &str, service: &str) -> Result<Self, ParamError> {
        let name = if service.is_empty() { "*" } else { service };
        let group = if group.is_empty() && name.ends_with('*') { "*" } else { group };
        let [plain_namespace, plain_group, plain_name] = [namespace, group, name].map(|it| it.trim_end_matches('*'));
        let key = ServiceKey::new(plain_namespace, plain_group, plain_name)?;
        let pattern = |given: &str, key| if given.ends_with('*') { NamePart::parse(given) } else { NamePart::Is(key) };
        Ok(Self {
            namespace: pattern(namespace, key.namespace),
            group: pattern(group, key.group),
            name: pattern(name, key.name),
        })
    }

    /// All services.
    pub fn everything() -> Self {
        let [namespace, group, name] = ["*"; 3].map(NamePart::parse);
        Self { namespace, group, name }
    }

    /// Whether a service is in it.
    pub fn matches(&self, service: &ServiceKey) -> bool {
        self.namespace.matches(&service.namespace)
            && self.group.matches(&service.group)
            && self.name.matches(&service.name)
    }

    /// The only service that can be in it.
    pub fn one(&self) -> Option<ServiceKey> {
        [&self.namespace, &self.group, &self.name].into_iter().all(NamePart::is_one).then(|| self.first())
    }

    /// No service in it comes before this.
    fn first(&self) -> ServiceKey {
        let group = self.namespace.is_one().then(|| self.group.text().clone());
        let name = (self.namespace.is_one() && self.group.is_one()).then(|| self.name.text().clone());
        ServiceKey {
            namespace: self.namespace.text().clone(),
            group: group.unwrap_or_default(),
            name: name.unwrap_or_default(),
        }
    }

    /// Whether services in it may come after this one, in the order of names.
    fn reaches(&self, service: &ServiceKey) -> bool {
        self.namespace.matches(&service.namespace)
            && (!self.namespace.is_one() || self.group.matches(&service.group))
            && (!self.namespace.is_one() || !self.group.is_one() || self.name.matches(&service.name))
    }
}

impl Watcher {
    /// A watcher that knows nothing.
    pub fn new(scope: WatchScope) -> Self {
        Self { scope, place: WatchCursor::Start, ahead: 0, sees_reserves: false }
    }

    /// A watcher of all services and all sites, that knows nothing.
    pub(crate) fn with_reserves() -> Self {
        Self { sees_reserves: true, ..Self::new(WatchScope::everything()) }
    }

    /// A watcher that has a state from any node. It begins anew if this node does not remember the state.
    pub fn resume(scope: WatchScope, state: StateHash, views: &Views) -> Self {
        let place = match scope.one() {
            Some(key) => views.place_of(&key, state),
            None => views.history.lock().find(state).map(WatchCursor::Following),
        };
        Self { scope, place: place.unwrap_or(WatchCursor::Start), ahead: 0, sees_reserves: false }
    }

    /// A watcher that hears only of what changes from now on.
    pub fn from_now(scope: WatchScope, views: &Views) -> Self {
        let place = match scope.one() {
            Some(key) => WatchCursor::One(views.listed(&key).map(|(_, view)| view.marked)),
            None => WatchCursor::Following(views.history.lock().last),
        };
        Self { scope, place, ahead: 0, sees_reserves: false }
    }

    /// The services that it watches.
    pub fn scope(&self) -> &WatchScope {
        &self.scope
    }

    /// What is new, some of it at a time.
    pub fn next(&mut self, views: &Views) -> WatchUpdate {
        match self.place.clone() {
            WatchCursor::Start => match self.scope.one() {
                Some(key) => {
                    let mut news = self.follow_one(views, &key, None);
                    news.events.insert(0, WatchEvent::Reset);
                    news
                }
                None => {
                    self.place = WatchCursor::Listing { told: None, since: views.history.lock().last };
                    WatchUpdate { events: vec![WatchEvent::Reset], state: None }
                }
            },
            WatchCursor::Listing { told, since } => self.list(views, told.as_deref(), since),
            WatchCursor::Following(since) => self.follow(views, since),
            WatchCursor::One(since) => self.follow_one(views, &self.scope.first(), since),
        }
    }

    /// Tells the next services that exist.
    fn list(&mut self, views: &Views, told: Option<&ServiceKey>, since: u64) -> WatchUpdate {
        let (mut events, mut instances) = (Vec::new(), 0);
        let first = self.scope.first();
        // A service may have the name that the others begin with.
        let shortest = if told.is_none() { views.find(&first) } else { None };
        let behind = views.services_behind(told.cloned().unwrap_or(first), |key| self.scope.reaches(key));
        for service in shortest.into_iter().chain(behind) {
            let view = service.view();
            self.place = WatchCursor::Listing { told: Some(service.key.clone()), since };
            if view.listed && self.scope.matches(&service.key) {
                self.ahead = self.ahead.max(view.marked);
                instances += view.instances;
                events.push(WatchEvent::Service(service, view));
            }
            if events.len() + instances >= limits::WATCHED_AT_ONCE {
                return WatchUpdate { events, state: None };
            }
        }
        let mut news = self.follow(views, since);
        // The watcher must hear that the list is complete, also if it is empty.
        events.append(&mut news.events);
        WatchUpdate { events, state: news.state }
    }

    fn follow(&mut self, views: &Views, since: u64) -> WatchUpdate {
        let later = views.history.lock().after(since, |key| self.scope.matches(key));
        let Some(HistorySlice { changed, read, hash }) = later else {
            self.place = WatchCursor::Start;
            return self.next(views);
        };
        let mut by_service: BTreeMap<Arc<ServiceKey>, Vec<ServiceDelta>> = BTreeMap::new();
        for (service, changed) in changed {
            by_service.entry(service).or_default().push(match changed {
                ServiceDelta::Reserve(address) if self.sees_reserves => ServiceDelta::Instance(address),
                changed => changed,
            });
        }
        let events = by_service.into_iter().filter_map(|(key, changed)| {
            let Some(service) = views.find(&key) else { return Some(WatchEvent::Gone(key)) };
            let view = service.view();
            self.ahead = self.ahead.max(view.marked);
            event(service, view, changed)
        });
        let events = events.collect();
        self.place = WatchCursor::Following(read);
        WatchUpdate { events, state: hash.filter(|_| self.ahead <= read) }
    }

    fn follow_one(&mut self, views: &Views, key: &ServiceKey, since: Option<u64>) -> WatchUpdate {
        let Some((service, view)) = views.listed(key) else {
            self.place = WatchCursor::One(None);
            let gone = since.map(|_| WatchEvent::Gone(Arc::new(key.clone())));
            return WatchUpdate { events: gone.into_iter().collect(), state: Some(StateHash::default()) };
        };
        let (marked, state) = (view.marked, Some(view.hash));
        let changed = match since {
            None => Some(vec![ServiceDelta::Everything]),
            Some(since) => views.history.lock().of_service(since, marked),
        };
        let Some(changed) = changed else {
            self.place = WatchCursor::Start;
            return self.next(views);
        };
        self.place = WatchCursor::One(Some(marked));
        WatchUpdate { events: event(service, view, changed).into_iter().collect(), state }
    }
}

/// What a watcher is told of a service after these changes, if it sees any of them.
fn event(service: Arc<Service>, view: ServiceView, changed: Vec<ServiceDelta>) -> Option<WatchEvent> {
    if !view.listed {
        return Some(WatchEvent::Gone(service.key.clone()));
    } else if changed.contains(&ServiceDelta::Everything) {
        return Some(WatchEvent::Service(service, view));
    }
    let settings = changed.contains(&ServiceDelta::Settings);
    let instances = changed.into_iter();
    let instances: BTreeSet<Address> = instances
        .filter_map(|it| if let ServiceDelta::Instance(address) = it { Some(*address) } else { None })
        .collect();
    let is_visible = settings || !instances.is_empty();
    is_visible.then_some(WatchEvent::Changed { service, view, settings, instances })
}

impl Views {
    /// A service that lists show.
    fn listed(&self, key: &ServiceKey) -> Option<(Arc<Service>, ServiceView)> {
        self.find(key).map(Service::with_view).filter(|(_, view)| view.listed)
    }

    /// The place of a watcher of one service that has this state. None if this node does not remember the state.
    fn place_of(&self, key: &ServiceKey, state: StateHash) -> Option<WatchCursor> {
        if state == StateHash::default() {
            return Some(WatchCursor::One(None));
        }
        // The watcher is told that the service is gone.
        let Some((_, view)) = self.listed(key) else { return Some(WatchCursor::One(Some(0))) };
        let current = (view.hash == state).then_some(view.marked);
        let marked = current.or_else(|| self.history.lock().find_of_service(state, view.marked));
        marked.map(|marked| WatchCursor::One(Some(marked)))
    }
}
