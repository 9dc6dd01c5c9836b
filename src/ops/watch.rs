//! Watches of services over HTTP and gRPC: first a snapshot of the selected services, then their
//! changes.
//!
//! A watch is a cursor in the history of the registry (`engine/registry/watch.rs`). It reads the
//! newest state when its client has taken the last event. So a slow client needs no more memory
//! than a fast one. Each service is sent only to users that may read it.
//!
//! A watch follows the serving policy. It withholds a service that the node cannot vouch for, and
//! sends all of it when the node can again.

use std::{
    collections::{BTreeSet, VecDeque},
    str::FromStr,
    sync::Arc,
    time::Duration,
    vec,
};

use roster_auth::{Authorizer, Principal};
use roster_engine::{
    acl::{AccessRules, Visibility},
    node::NodeError,
    registry::{
        self, RevisionError, Service, ServiceView, StateHash, WatchEvent, WatchScope, Watcher,
    },
    serving::{Clients, ServingPolicy},
};
use roster_model::{Address, HealthStatus, Instance, ServiceKey, ServiceMetadata, limits};
use roster_runtime::{
    Runtime, Share,
    connection::{self, Connections},
    metrics::Gauge,
    metrics::names,
};
use roster_wire::peer::Phase;
use thiserror::Error;
use tokio::{
    sync::watch,
    task::yield_now,
    time::{Instant, sleep_until, timeout_at},
};

/// Pause between two reads, so that many changes are sent together. The first change after a pause
/// is sent at once.
const PAUSE: Duration = Duration::from_millis(20);
/// Each client gets something this often, so that it notices a broken connection.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Masks the revisions of a watch that withholds a service. Its client has no state that any node
/// had, so it must not resume from there.
const WITHHELD_MASK: u64 = 0x5749_5448_4845_4c44;

const TOO_SLOW: &str = "the client missed more changes than this node remembers";
const FORGOTTEN: &str = "this node does not remember the state with this revision";

/// Why a watch cannot begin.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WatchError {
    /// The caller has used up its quota of watches on this node.
    #[error(
        "this caller has used up its share of the node's {} watches; use another node",
        limits::WATCHES
    )]
    TooMany,
    /// The node cannot vouch for a snapshot of its services.
    #[error(transparent)]
    Node(#[from] NodeError),
}

/// The state from which a watch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchStart {
    /// The client knows nothing, so it first gets a snapshot.
    Nothing,
    /// The client wants no snapshot, only the changes from now on.
    Everything,
    /// The state with this revision.
    State(StateHash),
}

impl FromStr for WatchStart {
    type Err = RevisionError;

    /// Parses the revision in a watch request. An empty text asks for a snapshot, `now` for only
    /// the changes from now on, and anything else must be the revision at which to resume.
    fn from_str(text: &str) -> Result<Self, RevisionError> {
        match text {
            "" => Ok(Self::Nothing),
            "now" => Ok(Self::Everything),
            revision => revision.parse().map(Self::State),
        }
    }
}

/// A message to the client of a watch.
#[derive(Clone, Debug)]
pub enum WatchMessage {
    /// Forget all services. Those that exist follow. Has the reason, for people.
    Reset(&'static str),
    /// A service is new, or some of it changed.
    Service(ServiceUpdate),
    /// A service is gone.
    Deleted(Arc<ServiceKey>),
    /// The messages so far lead to this state.
    Revision(StateHash),
    /// Nothing changed for a while.
    KeepAlive,
}

/// A service that is new or changed.
#[derive(Clone, Debug)]
pub struct ServiceUpdate {
    /// Its name.
    pub service: Arc<ServiceKey>,
    /// Whether this replaces all that was sent of the service.
    pub replace: bool,
    /// Whether its instances are ephemeral, and what operators set on it. None if that did not
    /// change.
    pub settings: Option<(bool, ServiceMetadata)>,
    /// New and changed instances, `limits::WATCHED_INSTANCES` at most.
    pub instances: Vec<WatchedInstance>,
    /// Instances that are gone.
    pub removed: Vec<Address>,
}

/// An instance as watchers see it.
#[derive(Clone, Debug)]
pub struct WatchedInstance {
    /// The instance, with its real health.
    pub instance: Instance,
    /// Whether it is ephemeral.
    pub ephemeral: bool,
    /// Its health status from probes, if that is of interest.
    pub status: Option<HealthStatus>,
    /// Whether it is unhealthy only because its client does not answer.
    pub suspected: bool,
}

/// Begins watches.
#[derive(Clone)]
pub struct Watches {
    connections: Arc<Connections>,
    authorizer: Arc<Authorizer>,
}

/// A service that is being sent in parts.
struct ServiceInTransit {
    service: Arc<Service>,
    view: ServiceView,
    replace: bool,
    settings: bool,
    unsent: vec::IntoIter<Address>,
}

/// One watch.
pub struct Watch {
    authorizer: Arc<Authorizer>,
    runtime: Arc<Runtime>,
    principal: Principal,
    rules: Arc<AccessRules>,
    watcher: Watcher,
    /// The service of the watch, if it has exactly one.
    only_service: Option<ServiceKey>,
    changes: connection::KeyWatch<Arc<ServiceKey>>,
    policy: watch::Receiver<Arc<ServingPolicy>>,
    /// The services of which the client has an old state, because the policy forbade a newer one.
    withheld: BTreeSet<Arc<ServiceKey>>,
    /// Whether the client has been told to forget its services, and does not have all of them yet.
    is_sending_snapshot: bool,
    events: VecDeque<WatchEvent>,
    sending: Option<ServiceInTransit>,
    /// Why the watch would begin anew now.
    reset_reason: &'static str,
    /// The state after these events. None while the registry has more to read.
    caught_up_state: Option<StateHash>,
    /// The last revision that was sent. None if something else was sent since.
    sent_state: Option<StateHash>,
    quiet_until: Instant,
    _open: (Share, StreamGuard),
}

/// Held as long as a watch or an xDS stream is open.
pub struct StreamGuard {
    /// While this exists, the node says which services change.
    _changes: Arc<()>,
    open: Gauge,
}

impl StreamGuard {
    /// Counts a stream in the gauge `name`, and has the engine report changed services, until
    /// the guard is dropped.
    pub fn new(name: &'static str, runtime: &Runtime) -> Self {
        let open = runtime.meter().gauge(name, &[]);
        open.increment(1.0);
        Self {
            _changes: runtime.reader().watch_services(),
            open,
        }
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.open.decrement(1.0);
    }
}

/// The value with which revisions are masked for this principal: a fingerprint of its permissions,
/// or 0. With other permissions the same state shows other services, so a revision must not be
/// resumable after they change.
fn permissions_mask(rules: &AccessRules, principal: &Principal) -> u64 {
    if let Visibility::User(user) = principal.visibility() {
        rules.fingerprint(&user)
    } else {
        0
    }
}

impl Watches {
    /// Creates the entry point for the watches of a node.
    pub fn new(connections: Arc<Connections>, authorizer: Arc<Authorizer>) -> Self {
        Self {
            connections,
            authorizer,
        }
    }

    /// Registers the connection of a watch for evacuation. When this node moves its clients, it
    /// closes the connection, so that the client can resume at another node.
    pub fn register(&self, connection: &Arc<connection::Connection>, principal: &Principal) {
        self.connections
            .register_watcher(connection, principal.session());
    }

    /// Begins a watch of the services in `scope`, from the state that the client knows. Waits a
    /// moment if this node is still getting its data. Fails if the caller has too many watches, or
    /// unless the node has all data.
    pub async fn begin(
        &self,
        scope: WatchScope,
        start: WatchStart,
        principal: Principal,
    ) -> Result<Watch, WatchError> {
        let permit = self
            .connections
            .watch_slots()
            .take(principal.quota_key(), 1)
            .ok_or(WatchError::TooMany)?;

        // A snapshot of incomplete data would tell the client that services are gone.
        let runtime = self.connections.runtime().clone();
        runtime.wait_for_data().await;
        let policy = runtime.policy_changes();
        let only_service = scope.one();
        check_snapshot(&runtime, only_service.as_ref())?;

        // Listen for changes before the first read, so that none is missed.
        let open = (permit, StreamGuard::new(names::WATCHES, &runtime));
        let mut changes = self.connections.service_watches().begin();
        match scope.one() {
            Some(service) => changes.add(Arc::new(service)),
            None => changes.add_everything_bounded(),
        }

        let rules = self.authorizer.rules();
        let views = runtime.reader().views();
        // `start` says what the client already has. The reason is only kept for later: it is sent
        // if the watcher tells the client to start over with a snapshot (a reset).
        let (watcher, reset_reason) = match start {
            WatchStart::Nothing => (Watcher::new(scope), "the watch begins"),
            WatchStart::Everything => (Watcher::from_now(scope, views), TOO_SLOW),
            WatchStart::State(revision) => {
                // A revision is a state masked with the permissions. Masking again undoes that.
                let state = revision.masked(permissions_mask(&rules, &principal));
                (Watcher::resume(scope, state, views), FORGOTTEN)
            }
        };

        Ok(Watch {
            authorizer: self.authorizer.clone(),
            rules,
            runtime,
            principal,
            watcher,
            only_service,
            changes,
            policy,
            withheld: BTreeSet::new(),
            is_sending_snapshot: false,
            events: VecDeque::new(),
            sending: None,
            reset_reason,
            caught_up_state: None,
            sent_state: None,
            quiet_until: Instant::now(),
            _open: open,
        })
    }
}

/// Fails if a snapshot could omit a service that exists, because the client would delete it. After
/// a restore, only the watch of a single service can know that it misses none.
fn check_snapshot(runtime: &Runtime, only_service: Option<&ServiceKey>) -> Result<(), NodeError> {
    let views = runtime.reader().complete()?;
    let policy = runtime.policy();
    let view = only_service.and_then(|key| Some(views.find(key)?.view()));
    match policy.check_registered(view.as_ref()) {
        Err(_) if view.is_some_and(|view| policy.may_stream(&view)) => Ok(()),
        checked => checked,
    }
}

impl Watch {
    /// Waits for the next message. `None` when the node stops or leaves its cluster, or the
    /// caller's login ends. The client should then resume from its last revision, at another node.
    pub async fn next(&mut self) -> Option<WatchMessage> {
        let principal = self.principal.clone();
        principal.while_logged_in(self.next_update()).await?
    }

    /// Waits for the next message: a change, the revision after a batch of changes, or a
    /// keep-alive. `None` when the watch must end.
    async fn next_update(&mut self) -> Option<WatchMessage> {
        let keep_alive = Instant::now() + KEEP_ALIVE;
        loop {
            // Many new watches of large services must not keep others waiting.
            yield_now().await;
            if let Some(update) = self.next_buffered() {
                return Some(update);
            }
            if self.runtime.cluster().phase == Phase::Leaving {
                return None;
            }
            // For other causes the evacuator ends the watch, once it is clear that they last.
            if matches!(
                self.runtime.policy().clients,
                Clients::Expel | Clients::Defer
            ) {
                return None;
            }

            let is_caught_up = self.caught_up_state.is_some();
            if is_caught_up {
                // A batch of changes ends with its revision.
                if self.is_revision_due() {
                    return self.revision_message();
                }

                let has_changed = self.wait_for_change(keep_alive).await;
                if !has_changed {
                    // A keep-alive is due, unless a last read finds something to send.
                    self.buffer_changes().ok()?;
                    if self.events.is_empty() {
                        return self.keep_alive_message();
                    }
                    continue;
                }
            }

            // More is to be read. The pause lets changes in quick succession form one batch.
            sleep_until(self.quiet_until).await;
            self.buffer_changes().ok()?;
        }
    }

    /// The message for a client whose services did not change. Other services may have changed, so
    /// the same services can have a new revision, which is sent then.
    fn keep_alive_message(&mut self) -> Option<WatchMessage> {
        if self.sent_state == self.caught_up_state {
            Some(WatchMessage::KeepAlive)
        } else {
            self.revision_message()
        }
    }

    /// Notes that a message changes what the client has, so a new revision must follow it.
    fn mark_revision_due(&mut self) {
        self.sent_state = None;
    }

    /// Whether the client has not been sent the revision of what it has now.
    fn is_revision_due(&self) -> bool {
        self.sent_state.is_none()
    }

    /// Builds the message with the revision that the client has reached, and records it as sent.
    fn revision_message(&mut self) -> Option<WatchMessage> {
        self.sent_state = self.caught_up_state.or(self.sent_state);

        let mut mask = permissions_mask(&self.rules, &self.principal);
        if !self.withheld.is_empty() {
            mask ^= WITHHELD_MASK;
        }
        Some(WatchMessage::Revision(self.sent_state?.masked(mask)))
    }

    /// Waits until the serving policy or a service in the scope of the watch changes. Returns false
    /// if neither does before `until`.
    async fn wait_for_change(&self, until: Instant) -> bool {
        // The clone leaves the change unseen for `buffer_changes`.
        let mut policy = self.policy.clone();
        tokio::select! {
            _ = policy.changed() => true,
            has_changed = self.wait_for_service(until) => has_changed,
        }
    }

    /// Waits until a service in the scope of the watch changes. Returns false if none does before
    /// `until`.
    async fn wait_for_service(&self, until: Instant) -> bool {
        // A timeout alone never ends while services keep changing, even if the client is told of
        // none.
        while Instant::now() < until
            && let Ok(changed) = timeout_at(until, self.changes.changed()).await
        {
            if connection::KeyWatch::may_be_incomplete(&changed)
                || changed
                    .iter()
                    .any(|service| self.watcher.scope().matches(service))
            {
                return true;
            }
        }
        false
    }

    /// Buffers the next batch of changes from the registry. Starts over with a snapshot if the
    /// user's permissions changed. Fails if the client needs a snapshot that this node cannot give.
    fn buffer_changes(&mut self) -> Result<(), NodeError> {
        let rules = self.authorizer.rules();
        if let Visibility::User(user) = self.principal.visibility()
            && !rules.has_same_permissions(&self.rules, &user)
        {
            // The user may now read other services than before.
            self.watcher = Watcher::new(self.watcher.scope().clone());
            self.reset_reason = "the permissions of the user changed";
        }
        self.rules = rules;

        // A new policy may allow what the last one has withheld.
        let mut events = Vec::new();
        if self.policy.borrow_and_update().has_changed() {
            events.extend(self.withheld.iter().map(|key| self.whole_service(key)));
        }
        let update = self.watcher.next(self.runtime.reader().views());
        if update.state.is_some() || update.events.is_empty() {
            self.quiet_until = Instant::now() + PAUSE;
        }
        events.extend(update.events);

        // The policy is read after the services, so it is at least as new as they are.
        let policy = self.runtime.policy();
        for event in events {
            self.buffer_or_withhold(event, &policy);
        }
        if self.is_sending_snapshot {
            policy.check_complete()?;
            check_snapshot(&self.runtime, self.only_service.as_ref())?;
        }

        self.is_sending_snapshot &= update.state.is_none();
        self.caught_up_state = update.state;
        Ok(())
    }

    /// Buffers an event if the `policy` allows it, and otherwise remembers its service.
    fn buffer_or_withhold(&mut self, mut event: WatchEvent, policy: &ServingPolicy) {
        let (key, is_allowed) = match &event {
            WatchEvent::Reset => {
                self.withheld.clear();
                self.is_sending_snapshot = true;
                return self.events.push_back(event);
            }
            WatchEvent::Gone(key) => {
                let is_known = policy.check_service(None).is_ok();
                (
                    key.clone(),
                    is_known && policy.check_registered(None).is_ok(),
                )
            }
            WatchEvent::Service(service, view) | WatchEvent::Changed { service, view, .. } => {
                (service.key.clone(), policy.may_stream(view))
            }
        };
        if !is_allowed {
            self.withheld.insert(key);
            return;
        }

        // The client has missed changes of a withheld service, so a difference is not enough.
        if self.withheld.remove(&key)
            && let WatchEvent::Changed { service, view, .. } = event
        {
            event = WatchEvent::Service(service, view);
        }
        self.events.push_back(event);
    }

    /// The event that replaces all that the client has of a service.
    fn whole_service(&self, key: &Arc<ServiceKey>) -> WatchEvent {
        match self.runtime.reader().views().listed(key) {
            Some((service, view)) => WatchEvent::Service(service, view),
            None => WatchEvent::Gone(key.clone()),
        }
    }

    /// Turns buffered events into the next message, skipping services that the user may not read.
    /// `None` if none is left.
    fn next_buffered(&mut self) -> Option<WatchMessage> {
        loop {
            // A large service takes several messages. Finish it before the next event.
            if let Some(update) = self.sending.as_mut().and_then(ServiceInTransit::next) {
                return Some(WatchMessage::Service(update));
            }

            match self.events.pop_front()? {
                WatchEvent::Reset => {
                    self.mark_revision_due();
                    // Later resets mean that the client fell behind, unless `buffer_changes` says
                    // otherwise.
                    let reset_reason = std::mem::replace(&mut self.reset_reason, TOO_SLOW);
                    return Some(WatchMessage::Reset(reset_reason));
                }
                WatchEvent::Gone(service) => {
                    if self.principal.may_read(&service) {
                        self.mark_revision_due();
                        return Some(WatchMessage::Deleted(service));
                    }
                }
                WatchEvent::Service(service, view) => {
                    self.begin_sending(ServiceInTransit::whole(service, view));
                }
                WatchEvent::Changed {
                    service,
                    view,
                    settings,
                    instances,
                } => self.begin_sending(ServiceInTransit {
                    service,
                    view,
                    replace: false,
                    settings,
                    unsent: Vec::from_iter(instances).into_iter(),
                }),
            }
        }
    }

    /// Makes a service the next to be sent, if the user may read it.
    fn begin_sending(&mut self, update: ServiceInTransit) {
        if self.principal.may_read(&update.service.key) {
            self.mark_revision_due();
            self.sending = Some(update);
        }
    }
}

impl ServiceInTransit {
    /// An update with everything about a service, which replaces what the client has.
    fn whole(service: Arc<Service>, view: ServiceView) -> Self {
        let addresses: Vec<Address> = view
            .visible()
            .map(|(_, instance)| registry::address(&instance))
            .collect();
        Self {
            service,
            view,
            replace: true,
            settings: true,
            unsent: addresses.into_iter(),
        }
    }

    /// Takes the next part of the service's update, with at most `limits::WATCHED_INSTANCES`
    /// addresses. Only the first part has the settings and `replace`. None when all parts were
    /// taken.
    fn next(&mut self) -> Option<ServiceUpdate> {
        let addresses: Vec<Address> = self
            .unsent
            .by_ref()
            .take(limits::WATCHED_INSTANCES)
            .collect();
        // Only the first part replaces the list and carries the settings.
        let replace = std::mem::take(&mut self.replace);
        let with_settings = std::mem::take(&mut self.settings);
        if addresses.is_empty() && !replace && !with_settings {
            return None;
        }

        let mut instances = Vec::new();
        let mut removed = Vec::new();
        for address in addresses {
            match self.view.instance(&address) {
                Some((client, instance)) => {
                    let ephemeral = !client.is_persistent();
                    let status = self.view.status_at(&address).cloned();
                    instances.push(WatchedInstance {
                        suspected: self.view.is_ejected(&instance),
                        instance,
                        ephemeral,
                        status,
                    });
                }
                None => removed.push(address),
            }
        }

        let settings = if with_settings {
            let detail = self.view.detail();
            Some((detail.ephemeral, detail.metadata))
        } else {
            None
        };
        Some(ServiceUpdate {
            service: self.service.key.clone(),
            replace,
            settings,
            instances,
            removed,
        })
    }
}
