//! Applies changes of permissions to connected clients.
//!
//! Only requests are checked. What a client published and subscribed to before stays as long as its connection. So the node
//! closes the connection when its login ended, or its user lost a permission for any of that. The client reconnects at once, and
//! everything that it may still do comes back.
//!
//! The SDKs for Go and Rust never repeat some of the requests that were refused, but repeat everything after a reconnect
//! (security.md 5, point 11). So their connections are also closed when the user gets such a permission.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::{
    acl::{AccessRules, OperationId, Protected, Session},
    node::Input,
};
use roster_model::{ClientId, CloseReason, Sdk, ServiceKey, Tick, limits};
use roster_runtime::connection::{Connection, ConnectionLogin, Connections};

use crate::{AuthMode, Authorizer, Principal};

/// How often the node looks whether the permissions changed. That costs the same for any number of users and connections.
const PAUSE: Duration = Duration::from_millis(200);

/// Subscriptions with pushes over UDP, each with its login and its last poll. They have no connection that could be closed.
pub(super) type UdpSubscriptions = Mutex<HashMap<(SocketAddr, ServiceKey), (Session, Tick)>>;

impl Principal {
    /// Remembers a subscription with pushes over UDP, to end it together with the permission.
    pub fn subscribed_over_udp(&self, address: SocketAddr, service: &ServiceKey, now: Tick) {
        if let Some(session) = self.session().filter(|_| self.is_restricted()) {
            self.authorizer.udp.lock().insert((address, service.clone()), (session.clone(), now));
        }
    }
}

impl Authorizer {
    /// Applies each change of the permissions to the connections. Returns at once if no permissions are needed.
    pub async fn follow_changes(self: Arc<Self>, connections: Arc<Connections>) {
        if self.mode != AuthMode::On {
            return;
        }
        let (mut known, mut reviewed) = (Arc::default(), Tick::default());
        loop {
            let (rules, now) = (self.rules(), self.runtime.clock().tick());
            let is_changed = !Arc::ptr_eq(&known, &rules);
            if is_changed {
                for connection in connections.all() {
                    let before =
                        connection.login().rules.as_mut().map(|before| std::mem::replace(before, rules.clone()));
                    before.inspect(|before| self.review(&connections, &connection, before));
                }
                // Streams for xDS look again what their users may read.
                connections.service_watches().all_changed();
                self.changes.send_replace(());
            }
            if is_changed || now.since(reviewed) > limits::POLLED_MILLIS {
                self.review_udp(&rules, now);
                (known, reviewed) = (rules, now);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Closes a connection if it is affected by what changed since the rules were `known`.
    pub fn review(&self, connections: &Connections, connection: &Connection, known: &Arc<AccessRules>) {
        let rules = self.rules();
        if self.mode != AuthMode::On || Arc::ptr_eq(known, &rules) {
            return;
        }
        let login = connection.login().clone();
        let is_affected = |session: &&Session| {
            !rules.is_valid(session)
                || (!rules.has_same(known, &session.user)
                    && self.is_outdated(&rules, connection, &login, &session.user))
        };
        if let Some(Session { user, .. }) = login.sessions.iter().find(is_affected) {
            tracing::info!(connection = %connection.id(), %user, "disconnected a client whose login or permissions changed");
            let keeps_instances =
                login.sessions.iter().all(|session| self.may_still_publish(&rules, connection, session));
            connections.close(
                connection,
                if keeps_instances { CloseReason::Reauthorization } else { CloseReason::PermissionsChanged },
            );
        }
    }

    /// Whether a login may register all that the connection publishes.
    fn may_still_publish(&self, rules: &AccessRules, connection: &Connection, session: &Session) -> bool {
        let Ok(Some((client, _))) = self.runtime.reader().client(self.runtime.clock().now(), connection.id()) else {
            return false;
        };
        let mut targets = client.publishes.iter().map(|(service, _)| service.target());
        rules.is_valid(session)
            && targets.all(|target| rules.allows(&session.user, OperationId::RegisterInstance, &target))
    }

    fn review_udp(&self, rules: &AccessRules, now: Tick) {
        let mut all = self.udp.lock();
        all.retain(|_, (_, polled)| now.since(*polled) <= limits::POLLED_MILLIS);
        let ended = all.extract_if(|(_, service), (session, _)| {
            !rules.is_valid(session) || !rules.allows(&session.user, OperationId::Subscribe, &service.target())
        });
        let ended: Vec<_> = ended.collect();
        drop(all);
        for ((address, service), _) in ended {
            let (client, clusters) = (ClientId::reached_at(address), CompactString::default());
            // It fails if the subscription has ended already.
            let _ = self.runtime.handle(Input::Unsubscribe { client, service, clusters });
        }
    }

    /// Whether the client has something that it may not have any more, or lacks something that it may have now.
    fn is_outdated(&self, rules: &AccessRules, connection: &Connection, login: &ConnectionLogin, user: &str) -> bool {
        // SDKs have a separate connection for configs. They say what they listen to only every few minutes, or after a reconnect.
        if login.listens {
            return true;
        }
        let repeats = !matches!(Sdk::of(&connection.agent()), Sdk::Go | Sdk::Rust);
        if !repeats && login.refused.iter().any(|(operation, target)| rules.allows(user, *operation, target)) {
            return true;
        }
        let now = self.runtime.clock().now();
        let Ok(Some((client, _))) = self.runtime.reader().client(now, connection.id()) else { return false };
        let publishes = client.publishes.iter().map(|(service, _)| (OperationId::RegisterInstance, service));
        let subscribes = client.subscribes.iter().map(|(service, _)| (OperationId::Subscribe, service));
        let mut used = publishes.chain(subscribes);
        used.any(|(operation, service)| !rules.allows(user, operation, &service.target()))
    }
}
