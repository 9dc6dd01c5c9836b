//! Fuzzy watch: pushes the names of services or configs that match a pattern.
//!
//! A client names a pattern. It first hears of all names that match, and then of each that appears
//! or disappears. The log has only names. Whether a name exists is read when the message is made,
//! so a late message is never wrong.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use roster_model::{NamePattern, RegistryError, Tick, WatchedName, limits};

use crate::{
    acl::{AccessRules, Visibility},
    configs::Configs,
    push::{
        Push, PushContent, PushNo, PushSettings,
        fuzzy_watcher::{ClientKnowledge, FuzzyWatcher},
        name_log::NameLog,
    },
    registry::{ClientNo, Registry},
    serving::ServingPolicy,
    task::{DelayedTasks, steps},
};

/// All fuzzy watchers, and their pending notifications.
#[derive(Debug, Default)]
pub(crate) struct FuzzyWatches {
    settings: PushSettings,
    /// Who watches each pattern.
    watches: BTreeSet<(Arc<NamePattern>, ClientNo)>,
    /// The user who watched each pattern first, and whose quota it counts against.
    charged_to: BTreeMap<Arc<NamePattern>, Visibility>,
    /// How many patterns are charged to each user.
    quota_used: BTreeMap<Visibility, usize>,
    watchers: BTreeMap<ClientNo, FuzzyWatcher>,
    /// Names that appeared or disappeared.
    log: NameLog,
    /// Names that this node lacks, and that the serving policy did not let it report as gone.
    withheld: NameLog,
    /// The last change in the log for which all clients were woken.
    woken_until: u64,
    wake_scan: Option<WakeScan>,
    /// Clients with a message to send or an ack timeout to check.
    due: DelayedTasks<ClientNo, ()>,
}

/// A scan in progress that looks for the watches that match a changed name.
#[derive(Debug)]
struct WakeScan {
    /// The newest change in the log when the scan began.
    until: u64,
    /// The last watch that the scan has passed.
    cursor: (Arc<NamePattern>, ClientNo),
}

/// Names that are compared with a pattern in the time of one push.
const COMPARISONS_PER_PUSH: usize = 16;

/// The data from which fuzzy watch notifications are built.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchedSource<'a> {
    /// All services.
    pub registry: &'a Registry,
    /// All configs.
    pub configs: &'a Configs,
    /// What users may read.
    pub rules: &'a AccessRules,
    /// Whether this node may say that a name is gone.
    pub policy: &'a ServingPolicy,
}

impl WatchedSource<'_> {
    /// Whether a name exists now, is absent, or is hidden from a user with this visibility.
    fn knowledge_of(&self, visibility: &Visibility, name: &WatchedName) -> ClientKnowledge {
        match name {
            _ if !self.rules.shows(visibility, name) => ClientKnowledge::Hidden,
            WatchedName::Service(service) if self.registry.is_published(service) => {
                ClientKnowledge::Exists
            }
            WatchedName::Config(key) if self.configs.get(key, "").is_some() => {
                ClientKnowledge::Exists
            }
            _ if self.knows_absence(name) => ClientKnowledge::Absent,
            _ => ClientKnowledge::Unknown,
        }
    }

    /// Whether the serving policy lets this node say that a name which it lacks is gone.
    fn knows_absence(&self, name: &WatchedName) -> bool {
        if let WatchedName::Service(key) = name
            && let Some((_, view)) = self.registry.views().listed(key)
        {
            return self.policy.may_stream(&view);
        }
        let may_be_missing = match name {
            WatchedName::Service(_) => self.policy.check_empty_list(None).is_err(),
            WatchedName::Config(_) => self.policy.distrusts_missing_configs,
        };
        self.policy.check_complete().is_ok() && !may_be_missing
    }
}

impl FuzzyWatches {
    /// An empty table of fuzzy watches.
    pub(crate) fn new(settings: PushSettings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// Starts or renews a client's watch of a pattern. The names that the client lacks follow
    /// through [`FuzzyWatches::queue_differences`]. An `initial` request also gets a final message
    /// when it has all of them. Fails if the client or its user has too many patterns.
    pub(crate) fn watch(
        &mut self,
        client: ClientNo,
        pattern: &Arc<NamePattern>,
        visibility: Visibility,
        initial: bool,
    ) -> Result<(), RegistryError> {
        if let Some(watcher) = self.watchers.get(&client)
            && !watcher.patterns.contains_key(pattern)
            && watcher.patterns.len() >= limits::PATTERNS_PER_CLIENT
        {
            return Err(RegistryError::TooManyPatterns);
        }
        self.charge_pattern(pattern, &visibility)?;

        self.watches.insert((pattern.clone(), client));
        let watcher = self
            .watchers
            .entry(client)
            .or_insert_with(|| FuzzyWatcher::new(self.log.last()));
        watcher.visibility = visibility;
        watcher.ask(pattern, initial, &self.log);
        Ok(())
    }

    /// Counts a pattern against the quota of `user`, unless somebody watches it already. Users are
    /// told apart by their [`Visibility`], which names their account.
    fn charge_pattern(
        &mut self,
        pattern: &Arc<NamePattern>,
        user: &Visibility,
    ) -> Result<(), RegistryError> {
        if self.charged_to.contains_key(pattern) {
            return Ok(());
        }

        let used = self.quota_used.get(user).copied().unwrap_or_default();
        if used >= self.quota_beside_others(used) {
            return Err(RegistryError::TooManyPatterns);
        }

        self.quota_used.insert(user.clone(), used + 1);
        self.charged_to.insert(pattern.clone(), user.clone());
        Ok(())
    }

    /// The quota of a user that has `used` patterns: three quarters of what the others leave, so
    /// that room stays for the next one.
    fn quota_beside_others(&self, used: usize) -> usize {
        let left_by_others = limits::PATTERNS - (self.charged_to.len() - used);
        (left_by_others * 3).div_ceil(4)
    }

    /// The user with the most patterns, their number, and its quota.
    pub(crate) fn largest_user(&self) -> Option<(Visibility, usize, usize)> {
        let (user, &used) = self.quota_used.iter().max_by_key(|(_, used)| **used)?;
        Some((user.clone(), used, self.quota_beside_others(used)))
    }

    /// The client with the most patterns, and their number.
    pub(crate) fn largest_client(&self) -> Option<(ClientNo, usize)> {
        let counts = self.watchers.iter();
        let counts = counts.map(|(client, watcher)| (*client, watcher.patterns.len()));
        counts.max_by_key(|(_, count)| *count)
    }

    /// Takes a pattern off the quota of the user to whom it was charged.
    fn refund_pattern(&mut self, pattern: &Arc<NamePattern>) {
        let user = self.charged_to.remove(pattern).expect("it was charged");
        if let Some(used) = self.quota_used.remove(&user)
            && used > 1
        {
            self.quota_used.insert(user, used - 1);
        }
    }

    /// Queues names about which the client and this node disagree, to be sent after one window.
    /// `last` says that no more follow for this request.
    pub(crate) fn queue_differences(
        &mut self,
        now: Tick,
        client: ClientNo,
        pattern: &NamePattern,
        names: Vec<WatchedName>,
        last: bool,
    ) {
        if let Some(watcher) = self.watchers.get_mut(&client) {
            watcher.queue_differences(pattern, names, last);
            // The client gets the response to its request first.
            self.due.add(client, (), now + self.settings.window);
        }
    }

    /// Ends a client's watch of a pattern, if it has one. The pattern stops counting against the
    /// quota when its last watcher leaves.
    pub(crate) fn cancel(&mut self, client: ClientNo, pattern: &Arc<NamePattern>) {
        let Some(watcher) = self.watchers.get_mut(&client) else {
            return;
        };
        if watcher.patterns.remove(pattern).is_none() {
            return;
        }
        if watcher.patterns.is_empty() {
            self.watchers.remove(&client);
            self.due.remove(client);
        }
        self.watches.remove(&(pattern.clone(), client));

        // A pattern that has lost its last watcher no longer counts against its owner's quota.
        let next_watch = self
            .watches
            .range((pattern.clone(), ClientNo::FIRST)..)
            .next();
        let is_still_watched = next_watch.is_some_and(|(watched, _)| watched == pattern);
        if !is_still_watched {
            self.refund_pattern(pattern);
        }

        // Nobody reads the log of names any more, so free it.
        if self.watches.is_empty() {
            *self = Self::new(self.settings);
        }
    }

    /// Cancels all fuzzy watches of a disconnected client.
    pub(crate) fn forget(&mut self, client: ClientNo) {
        while let Some(pattern) = self
            .watchers
            .get(&client)
            .and_then(|one| one.patterns.keys().next().cloned())
        {
            self.cancel(client, &pattern);
        }
    }

    /// Adds the name of a service or config that appeared or disappeared to the name log, so that
    /// the next poll notifies the clients whose patterns match. Without any fuzzy watch it does
    /// nothing, and does not call `name`.
    pub(crate) fn changed(&mut self, name: impl FnOnce() -> WatchedName) {
        if !self.watches.is_empty() {
            self.log.add(name());
        }
    }

    /// Reports the names that the last serving policy withheld as changed, so that they are read
    /// again under the new one.
    pub(crate) fn policy_changed(&mut self) {
        for (_, name) in std::mem::take(&mut self.withheld).after(0) {
            self.log.add(name.clone());
        }
    }

    /// Handles a client's ack or rejection of a notification, and schedules its next message.
    pub(crate) fn acked(&mut self, now: Tick, client: ClientNo, number: PushNo, success: bool) {
        if let Some(watcher) = self.watchers.get_mut(&client) {
            watcher.end_in_flight(now, number, success, &self.settings);
            if let Some(due) = watcher.due(now, &self.log, &self.settings) {
                self.due.add(client, (), due);
            }
        }
    }

    /// When [`FuzzyWatches::poll`] must run next: at once if changed names have not been matched
    /// against all patterns, and otherwise when a client's next notification or ack timeout is due.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        if self.woken_until < self.log.last() {
            Some(Tick(0))
        } else {
            self.due.next_due()
        }
    }

    /// Handles ack timeouts, and appends one batch of the due fuzzy watch notifications to `out`.
    /// `next_push_number` allocates their push numbers.
    pub(crate) fn poll<O: From<Push>>(
        &mut self,
        now: Tick,
        source: WatchedSource<'_>,
        next_push_number: impl FnMut() -> PushNo,
        out: &mut Vec<O>,
    ) {
        // Each step has its own budget, because waking does not end while names change.
        self.wake_watchers(now);
        self.notify_due_watchers(now, source, next_push_number, out);
    }

    /// Marks the watchers whose patterns match a changed name as due, within one poll's budget.
    fn wake_watchers(&mut self, now: Tick) {
        let mut cost = 0;
        while cost < limits::PUSHES_PER_POLL && self.woken_until < self.log.last() {
            self.wake_next_watchers(now, &mut cost);
        }
        steps::count(cost);
    }

    /// Appends the notifications of the watchers that are due to `out`, within one poll's budget.
    fn notify_due_watchers<O: From<Push>>(
        &mut self,
        now: Tick,
        source: WatchedSource<'_>,
        mut next_push_number: impl FnMut() -> PushNo,
        out: &mut Vec<O>,
    ) {
        let mut cost = 0;
        while cost < limits::PUSHES_PER_POLL
            && let Some((client, ())) = self.due.pop_due(now)
        {
            cost += 1;
            let Some(watcher) = self.watchers.get_mut(&client) else {
                continue;
            };
            watcher.fail_overdue(now, &self.settings);

            // Send the updates that the user may see, and keep each until its ack comes.
            let visibility = watcher.visibility.clone();
            let mut knowledge_of = |name: &WatchedName| {
                let knowledge = source.knowledge_of(&visibility, name);
                if knowledge == ClientKnowledge::Unknown {
                    self.withheld.add(name.clone());
                }
                knowledge
            };
            while let Some(update) =
                watcher.next_update(now, &self.log, &mut knowledge_of, &mut cost)
            {
                let number = next_push_number();
                watcher.sent.insert(number, (now, update.clone()));
                let push = Push {
                    client: source.registry.client(client).id.clone(),
                    number,
                    supersedes: None,
                    is_retry: watcher.retry.has_failed(),
                    content: PushContent::Names(update),
                };
                out.push(push.into());
            }

            // Come back for the watcher's next update or ack timeout.
            if let Some(due) = watcher.due(now, &self.log, &self.settings) {
                self.due.add(client, (), due);
            }
        }
        steps::count(cost);
    }

    /// Advances the scan of all watches by one batch: schedules clients of the next pattern if a
    /// changed name matches it. Adds the work done to `cost`.
    fn wake_next_watchers(&mut self, now: Tick, cost: &mut usize) {
        // Continue the scan in progress, or begin one for the changes that the log has until now.
        let (until, start) = match self.wake_scan.take() {
            Some(WakeScan { until, cursor }) => (until, Bound::Excluded(cursor)),
            None => (self.log.last(), Bound::Unbounded),
        };
        let rest = self.watches.range((start, Bound::Unbounded));
        let Some((pattern, _)) = rest.clone().next() else {
            // The scan has passed all watches.
            self.woken_until = until;
            return;
        };

        // Look for a changed name that matches. Read beyond `until`, because a name that changes
        // again moves to the end of the log.
        let mut compared = 0;
        let mut has_match = false;
        for (_, name) in self.log.after(self.woken_until) {
            compared += 1;
            if pattern.matches(name) {
                has_match = true;
                break;
            }
        }

        // Without a match, the cursor skips all clients of this pattern.
        let mut last_client = ClientNo::LAST;
        if has_match {
            let watches = rest.take_while(|(watched, _)| watched == pattern);
            for (_, client) in watches.take(limits::PUSHES_PER_POLL - *cost) {
                self.due.add(*client, (), now);
                *cost += 1;
                last_client = *client;
            }
        }

        *cost += 1 + compared / COMPARISONS_PER_PUSH;
        let cursor = (pattern.clone(), last_client);
        self.wake_scan = Some(WakeScan { until, cursor });
    }

    /// Panics if the index of patterns, the watchers and the timers disagree.
    pub(crate) fn assert_invariants(&self) {
        let mut watches = BTreeSet::new();
        for (client, watcher) in &self.watchers {
            assert!(!watcher.patterns.is_empty(), "watchers watch something");
            for pattern in watcher.patterns.keys() {
                watches.insert((pattern.clone(), *client));
            }
        }
        assert_eq!(
            self.watches, watches,
            "patterns and watchers know each other"
        );

        assert!(
            self.due
                .all()
                .all(|(client, _)| self.watchers.contains_key(&client)),
            "only watchers are told"
        );
        self.due.assert_invariants();
        self.log.assert_invariants();
        self.withheld.assert_invariants();
    }
}
