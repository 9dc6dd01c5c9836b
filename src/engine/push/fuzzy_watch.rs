//! Fuzzy watch: pushes the names of services or configs that match a pattern.
//!
//! A client names a pattern. It first hears of all names that match, and then of each that appears or disappears. The log has
//! only names. Whether a name exists is read when the message is made, so a late message is never wrong.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use crate::{
    engine::{
        acl::{AccessRules, Visibility},
        configs::Configs,
        push::{
            FuzzyPush, PushNo, PushSettings,
            fuzzy_watcher::{ClientKnowledge, FuzzyWatcher},
            name_log::NameLog,
        },
        registry::{ClientNo, Registry},
        task::{DelayedTasks, steps},
    },
    model::{NamePattern, RegistryError, Tick, WatchedName, limits},
};

/// All fuzzy watchers, and their pending notifications.
#[derive(Debug)]
pub(crate) struct FuzzyWatches {
    settings: PushSettings,
    /// Who watches each pattern.
    patterns: BTreeMap<Arc<NamePattern>, BTreeSet<ClientNo>>,
    /// Who watched each pattern first, and how many patterns each of them has added in this way.
    owners: BTreeMap<Arc<NamePattern>, Visibility>,
    owned: BTreeMap<Visibility, usize>,
    watchers: BTreeMap<ClientNo, FuzzyWatcher>,
    /// Names that appeared or disappeared.
    log: NameLog,
    /// The last change in the log for which all clients were woken.
    woken: u64,
    waking: Option<WakeRound>,
    /// Clients that have something to hear, or to answer.
    due: DelayedTasks<ClientNo, ()>,
}

/// Clients are being woken because of the changes until this one.
#[derive(Debug)]
struct WakeRound {
    until: u64,
    /// The pattern to go on with, and its last client that was woken.
    at: Option<(Arc<NamePattern>, Option<ClientNo>)>,
}

/// Names that are compared with a pattern in the time of one push.
const COMPARED: usize = 16;

/// What watchers are told of.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchedSource<'a> {
    /// All services.
    pub registry: &'a Registry,
    /// All configs.
    pub configs: &'a Configs,
    /// What users may read.
    pub rules: &'a AccessRules,
}

impl WatchedSource<'_> {
    fn known(&self, visibility: &Visibility, name: &WatchedName) -> ClientKnowledge {
        match name {
            _ if !self.rules.shows(visibility, name) => ClientKnowledge::Hidden,
            WatchedName::Service(service) if self.registry.is_published(service) => ClientKnowledge::Exists,
            WatchedName::Config(key) if self.configs.get(key, "").is_some() => ClientKnowledge::Exists,
            _ => ClientKnowledge::Absent,
        }
    }
}

impl FuzzyWatches {
    /// Without watchers.
    pub(crate) fn new(settings: PushSettings) -> Self {
        Self {
            owners: BTreeMap::new(),
            owned: BTreeMap::new(),
            settings,
            patterns: BTreeMap::new(),
            watchers: BTreeMap::new(),
            log: NameLog::default(),
            woken: 0,
            waking: None,
            due: DelayedTasks::default(),
        }
    }

    /// How many pairs of a client and a pattern there are.
    pub(crate) fn count(&self) -> usize {
        self.watchers.values().map(|watcher| watcher.patterns.len()).sum()
    }

    /// A client watches a pattern from now on. It then hears of the names that [`FuzzyWatches::differ`] names. An `initial`
    /// request waits for the end of that.
    pub(crate) fn watch(
        &mut self,
        client: ClientNo,
        pattern: &Arc<NamePattern>,
        visibility: Visibility,
        initial: bool,
    ) -> Result<(), RegistryError> {
        let own = self.watchers.get(&client).map(|watcher| &watcher.patterns);
        let is_new = own.is_none_or(|own| !own.contains_key(pattern));
        // A user gets three quarters of what the others leave.
        let has_share =
            self.owned.get(&visibility).copied().unwrap_or_default() >= 3 * (limits::PATTERNS - self.patterns.len());
        let is_full = own.is_some_and(|own| own.len() >= limits::PATTERNS_PER_CLIENT)
            || (has_share && !self.patterns.contains_key(pattern));
        if is_new && is_full {
            return Err(RegistryError::TooManyPatterns);
        }
        self.owners.entry(pattern.clone()).or_insert_with(|| {
            *self.owned.entry(visibility.clone()).or_default() += 1;
            visibility.clone()
        });
        self.patterns.entry(pattern.clone()).or_default().insert(client);
        let watcher = self.watchers.entry(client).or_insert_with(|| FuzzyWatcher::new(self.log.last()));
        watcher.visibility = visibility;
        watcher.ask(pattern, initial, &self.log);
        Ok(())
    }

    /// The client differs from this node in these names. `last` if there are no more.
    pub(crate) fn differ(
        &mut self,
        now: Tick,
        client: ClientNo,
        pattern: &NamePattern,
        names: Vec<WatchedName>,
        last: bool,
    ) {
        if let Some(watcher) = self.watchers.get_mut(&client) {
            watcher.differ(pattern, names, last);
            // The client gets the response to its request first.
            self.due.add(client, (), now + self.settings.window);
        }
    }

    /// Cancels a fuzzy watch.
    pub(crate) fn cancel(&mut self, client: ClientNo, pattern: &NamePattern) {
        let Some(watcher) = self.watchers.get_mut(&client) else { return };
        if watcher.patterns.remove(pattern).is_none() {
            return;
        }
        if watcher.patterns.is_empty() {
            self.watchers.remove(&client);
            self.due.remove(client);
        }
        self.forget_pattern(client, pattern);
    }

    /// A client is gone.
    pub(crate) fn forget(&mut self, client: ClientNo) {
        let Some(watcher) = self.watchers.remove(&client) else { return };
        self.due.remove(client);
        watcher.patterns.keys().for_each(|pattern| self.forget_pattern(client, pattern));
    }

    fn forget_pattern(&mut self, client: ClientNo, pattern: &NamePattern) {
        let clients = self.patterns.get_mut(pattern).expect("a watched pattern is known");
        clients.remove(&client);
        if clients.is_empty() {
            self.patterns.remove(pattern);
            let owner = self.owners.remove(pattern).expect("a pattern has an owner");
            if let Some(owned @ 2..) = self.owned.remove(&owner) {
                self.owned.insert(owner, owned - 1);
            }
        }
        if self.patterns.is_empty() {
            self.log.clear();
            (self.woken, self.waking) = (self.log.last(), None);
        }
    }

    /// A name appeared or disappeared.
    pub(crate) fn changed(&mut self, name: impl FnOnce() -> WatchedName) {
        if !self.patterns.is_empty() {
            self.log.add(&name());
        }
    }

    /// Handles an ack.
    pub(crate) fn acked(&mut self, now: Tick, client: ClientNo, number: PushNo, success: bool) {
        if let Some(watcher) = self.watchers.get_mut(&client) {
            watcher.end_in_flight(now, number, success, &self.settings);
            if let Some(due) = watcher.due(now, &self.log, &self.settings) {
                self.due.add(client, (), due);
            }
        }
    }

    /// When [`FuzzyWatches::poll`] has something to do.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        if self.woken < self.log.last() { Some(Tick(0)) } else { self.due.next_due() }
    }

    /// Makes the messages that are due, some at a time.
    pub(crate) fn poll<O: From<FuzzyPush>>(
        &mut self,
        now: Tick,
        watched: WatchedSource<'_>,
        mut number: impl FnMut() -> PushNo,
        out: &mut Vec<O>,
    ) {
        let mut cost = 0;
        while cost < limits::PUSHES_PER_POLL && self.wake_some(now, &mut cost) {}
        while cost < limits::PUSHES_PER_POLL
            && let Some((client, ())) = self.due.pop_due(now)
        {
            cost += 1;
            let Some(watcher) = self.watchers.get_mut(&client) else { continue };
            watcher.time_out(now, &self.settings);
            let visibility = watcher.visibility.clone();
            let known = |name: &WatchedName| watched.known(&visibility, name);
            while let Some(news) = watcher.next(now, &self.log, known, &mut cost) {
                let number = number();
                watcher.mark_in_flight(now, number, news.clone());
                out.push(FuzzyPush { client: watched.registry.client(client).id.clone(), number, news }.into());
            }
            if let Some(due) = watcher.due(now, &self.log, &self.settings) {
                self.due.add(client, (), due);
            }
        }
        steps::count(cost);
    }

    /// Wakes some of the clients that have to hear of a change. Returns false if there is nobody to wake.
    fn wake_some(&mut self, now: Tick, cost: &mut usize) -> bool {
        let waking = self.waking.take().or_else(|| {
            let is_news = self.woken < self.log.last();
            is_news.then(|| WakeRound { until: self.log.last(), at: None })
        });
        let Some(WakeRound { until, at }) = waking else { return false };
        let from = at.as_ref().map_or(Bound::Unbounded, |(pattern, _)| Bound::Included(pattern.clone()));
        let mut after = at;
        for (pattern, clients) in self.patterns.range::<Arc<NamePattern>, _>((from, Bound::Unbounded)) {
            if *cost >= limits::PUSHES_PER_POLL {
                self.waking = Some(WakeRound { until, at: after.or_else(|| Some((pattern.clone(), None))) });
                return true;
            }
            let mut compared = 0;
            let mut names = self.log.between(self.woken, until).inspect(|_| compared += 1);
            let is_affected = names.any(|name| pattern.matches(name));
            *cost += 1 + compared / COMPARED;
            let after = after.take().filter(|(at, _)| at == pattern).and_then(|(_, after)| after);
            let start = after.map_or(Bound::Unbounded, Bound::Excluded);
            for client in clients.range((start, Bound::Unbounded)).filter(|_| is_affected) {
                self.due.add(*client, (), now);
                *cost += 1;
                if *cost >= limits::PUSHES_PER_POLL {
                    self.waking = Some(WakeRound { until, at: Some((pattern.clone(), Some(*client))) });
                    return true;
                }
            }
        }
        self.woken = until;
        true
    }

    /// Panics when the watches contradict themselves.
    pub(crate) fn assert_invariants(&self) {
        let pairs = self.patterns.iter().flat_map(|(pattern, clients)| clients.iter().map(move |one| (one, pattern)));
        let known = pairs.inspect(|(client, pattern)| {
            assert!(self.watchers[*client].patterns.contains_key(*pattern), "a watcher knows its patterns");
        });
        assert_eq!(known.count(), self.count(), "each pattern knows its watchers");
        assert!(self.watchers.values().all(|watcher| !watcher.patterns.is_empty()), "watchers watch something");
        assert!(self.due.all().all(|(client, _)| self.watchers.contains_key(&client)), "only watchers are told");
        self.due.assert_invariants();
        self.log.assert_invariants();
    }
}
