//! Applies changes of permissions to connected clients.
//!
//! Only requests are checked. What a client published and subscribed to before stays as long as its
//! connection. So the node closes the connection when its login ended, or its user lost a
//! permission for any of that. The client reconnects at once, and everything that it may still do
//! comes back.
//!
//! The SDKs for Go and Rust never repeat some of the requests that were rejected, but repeat
//! everything after a reconnect (see `docs/reference/clients.md` for the recovery times). So their
//! connections are also closed when the user gets such a permission.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::{
    acl::{AccessRules, Account, OperationId, Protected, Session},
    node::Input,
};
use roster_model::{ClientId, CloseReason, ServiceKey, Tick, limits};
use roster_runtime::connection::{Connection, ConnectionLogin, Connections};

use crate::{
    AuthError, AuthMode, Authorizer, Principal, oidc::OidcError, permission_check::PrincipalKind,
};

/// How often the node checks whether the permissions have changed. The cost does not depend on the
/// number of users or connections.
const PAUSE: Duration = Duration::from_millis(200);

/// How long tokens and certificates must still be valid for a client to reconnect and register.
const RECONNECT_MILLIS: u64 = 120_000;

/// Subscriptions with pushes over UDP, each with its login and its last poll. They have no
/// connection that could be closed.
pub(super) type UdpSubscriptions = Mutex<HashMap<(SocketAddr, ServiceKey), (Session, Tick)>>;

impl Principal {
    /// Records or renews a subscription with UDP pushes to `address`, so that it can be ended when
    /// the user loses the permission. Does nothing unless the sender is logged in and
    /// authentication is enforced.
    pub fn subscribed_over_udp(&self, address: SocketAddr, service: &ServiceKey, now: Tick) {
        if self.is_restricted()
            && let Some(session) = self.session()
        {
            self.authorizer
                .udp
                .lock()
                .insert((address, service.clone()), (session.clone(), now));
        }
    }
}

/// Acts on a token that the provider has signed, but that is rejected.
fn review_rejected_token(connections: &Connections, connection: &Connection, why: &AuthError) {
    match why {
        AuthError::Oidc(OidcError::Expired) => connection.login().fetches_tokens = false,
        AuthError::Oidc(OidcError::NoRole(claim)) => {
            let replaces_session = connection
                .login()
                .external_session(&claim.identity)
                .is_some_and(|session| session.issued <= claim.issued);
            if replaces_session {
                tracing::info!(
                    connection = %connection.id(),
                    user = %claim.identity,
                    "disconnected a client whose renewed token gives no role"
                );
                connections.close(connection, CloseReason::PermissionsChanged);
            }
        }
        _ => {}
    }
}

impl Authorizer {
    /// Polls for changes of users and permissions. Closes the affected connections, ends the
    /// affected UDP subscriptions, and wakes streams so that they check again. Returns at once
    /// unless authentication is enforced, and otherwise never.
    pub async fn follow_changes(self: Arc<Self>, connections: Arc<Connections>) {
        if self.mode != AuthMode::On {
            return;
        }

        let mut last_rules = Arc::default();
        let mut last_udp_review = Tick::default();
        loop {
            let rules = self.rules();
            let now = self.runtime.clock().tick();
            let is_changed = !Arc::ptr_eq(&last_rules, &rules);
            if is_changed {
                self.review_connections(&connections, &rules);
                // Wake the xDS streams, so that they check again what their users may read.
                connections.service_watches().all_changed();
                self.changes.send_replace(());
            }

            // UDP subscriptions also end without a change, when their clients stop polling.
            if is_changed || now.since(last_udp_review) > limits::POLLED_MILLIS {
                self.review_udp(&rules, now);
                last_udp_review = now;
            }

            last_rules = rules;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Reviews each connection that was authorized with earlier rules, and notes the new `rules`.
    fn review_connections(&self, connections: &Connections, rules: &Arc<AccessRules>) {
        for connection in connections.all() {
            let old_rules = match &mut connection.login().rules {
                Some(noted) => std::mem::replace(noted, rules.clone()),
                None => continue,
            };
            self.close_if_access_changed(connections, &connection, &old_rules);
        }
    }

    /// Closes a connection if one of its sessions has become invalid, or if its permissions differ
    /// from `old_rules` in a way that needs a reconnect. Does nothing unless authentication is
    /// enforced.
    pub fn close_if_access_changed(
        &self,
        connections: &Connections,
        connection: &Connection,
        old_rules: &Arc<AccessRules>,
    ) {
        let rules = self.rules();
        if self.mode != AuthMode::On || Arc::ptr_eq(old_rules, &rules) {
            return;
        }

        let login = connection.login().clone();
        let affected = login.sessions.iter().find(|session| {
            if !rules.is_valid(session) {
                return true;
            }
            let permissions_changed = !rules.has_same_permissions(old_rules, &session.user);
            permissions_changed && self.needs_reconnect(&rules, connection, &login, session)
        });
        if let Some(session) = affected {
            self.disconnect(connections, connection, &session.user);
        }
    }

    /// Applies the provider's token in a finished request to all that its connection has done
    /// before. Closes the connection if the newest token of that identity does not allow it.
    pub fn review_token(
        &self,
        connections: &Connections,
        connection: &Connection,
        sender: &Principal,
    ) {
        if self.mode != AuthMode::On {
            return;
        }
        match &sender.identity {
            PrincipalKind::User(session) if session.user.is_external() => {
                self.review_roles(connections, connection, session);
            }
            PrincipalKind::Unauthenticated(why) => {
                review_rejected_token(connections, connection, why);
            }
            PrincipalKind::User(_) | PrincipalKind::Trusted => {}
        }
    }

    /// Reviews a connection after a request with the session `used`, if it has seen tokens of that
    /// identity with different roles. The newest token counts, whichever request ends last.
    fn review_roles(&self, connections: &Connections, connection: &Connection, used: &Session) {
        let (login, newest) = {
            let mut login = connection.login();
            let Some(newest) = login.external_session(used.user.name()).cloned() else {
                return;
            };
            let has_new_roles = std::mem::take(&mut login.has_new_roles);
            if !has_new_roles && newest.user == used.user {
                return;
            }
            (login.clone(), newest)
        };

        if login.watches_names || self.needs_reconnect(&self.rules(), connection, &login, &newest) {
            self.disconnect(connections, connection, &newest.user);
        }
    }

    /// Closes a connection because the login or the permissions of `user` have changed.
    fn disconnect(&self, connections: &Connections, connection: &Connection, user: &Account) {
        tracing::info!(
            connection = %connection.id(),
            %user,
            "disconnected a client whose credentials or permissions changed"
        );

        // The reason decides whether the instances stay while the client reconnects.
        let rules = self.rules();
        let sessions = connection.login().sessions.clone();
        let keeps_instances = sessions
            .iter()
            .all(|session| self.may_still_publish(&rules, connection, session));
        let reason = if keeps_instances {
            CloseReason::Reauthorization
        } else {
            CloseReason::PermissionsChanged
        };
        connections.close(connection, reason);
    }

    /// Whether the client of a connection would be accepted if it had to reconnect now. A
    /// connection outlives its token, and only an SDK with a password is sure to get a new one.
    /// It also outlives the certificates of both sides. `tls_expires` is the end of this node's.
    pub fn can_log_in_again(&self, connection: &Connection, tls_expires: Option<Duration>) -> bool {
        let needed_until = self.now() + RECONNECT_MILLIS;
        if let Some((client, node)) = connection.login().tls_expires.zip(tls_expires)
            && client.min(node) <= Duration::from_millis(needed_until)
        {
            return false;
        }
        if self.mode != AuthMode::On {
            return true;
        }

        let rules = self.rules();
        let is_sdk = connection.is_registered();
        connection.login().sessions.iter().all(|session| {
            let renews_token = is_sdk && session.password.is_some();
            let token_lasts = session
                .token
                .is_none_or(|(token, _)| token.expires > needed_until);
            rules.is_valid(session) && (renews_token || token_lasts)
        })
    }

    /// Whether the token of an external identity has expired. Roster knows whether a local user
    /// still exists, but the provider vouches for an identity only until then.
    pub(super) fn has_expired(&self, session: &Session) -> bool {
        session.user.is_external() && session.expires <= self.now()
    }

    /// The external identity of a connection whose token has expired, unless the client is believed
    /// to have a new one. Such a client would be rejected after a reconnect.
    pub fn expired_identity(&self, connection: &Connection) -> Option<Account> {
        let login = connection.login();
        if self.mode != AuthMode::On || login.fetches_tokens {
            return None;
        }

        // The id has the end of the provider's token, with which an SDK can log in again.
        let now = self.now();
        let expired = login.sessions.iter().find(|session| {
            session.user.is_external() && session.token.is_some_and(|(id, _)| id.expires <= now)
        })?;
        Some(expired.user.clone())
    }

    /// Whether a session is valid and may register all that the connection publishes. If so, the
    /// instances can stay while the client reconnects.
    fn may_still_publish(
        &self,
        rules: &AccessRules,
        connection: &Connection,
        session: &Session,
    ) -> bool {
        let Ok(Some((client, _))) = self
            .runtime
            .reader()
            .client(self.runtime.clock().now(), connection.id())
        else {
            return false;
        };
        let mut targets = client.publishes.iter().map(|(service, _)| service.target());
        rules.is_valid(session)
            && targets
                .all(|target| rules.allows(&session.user, OperationId::RegisterInstance, &target))
    }

    /// Ends the UDP subscriptions whose session or permission is gone, and forgets subscriptions
    /// that have expired.
    fn review_udp(&self, rules: &AccessRules, now: Tick) {
        for (address, service) in self.take_forbidden_udp(rules, now) {
            let client = ClientId::reached_at(address);
            let clusters = CompactString::default();
            // It fails if the subscription has ended already.
            let _ = self.runtime.handle(Input::Unsubscribe {
                client,
                service,
                clusters,
            });
        }
    }

    /// Removes and returns the UDP subscriptions that `rules` no longer allow. Those that have
    /// expired in the registry are only removed.
    fn take_forbidden_udp(&self, rules: &AccessRules, now: Tick) -> Vec<(SocketAddr, ServiceKey)> {
        let mut subscriptions = self.udp.lock();
        // Acknowledged pushes keep a subscription without any poll, and it must stay revocable.
        let views = self.runtime.reader().views();
        subscriptions.retain(|(address, service), (_, polled)| {
            now.since(*polled) <= limits::POLLED_MILLIS
                || views.is_subscribed(&ClientId::reached_at(*address), service)
        });

        let forbidden = subscriptions.extract_if(|(_, service), (session, _)| {
            !rules.is_valid(session)
                || self.has_expired(session)
                || !rules.allows(&session.user, OperationId::Subscribe, &service.target())
        });
        forbidden.map(|(subscription, _)| subscription).collect()
    }

    /// Whether the client must reconnect for the changed permissions of a user to take effect: it
    /// uses something that is now forbidden, or would never retry a rejected request that is now
    /// allowed. Always true for config listeners.
    fn needs_reconnect(
        &self,
        rules: &AccessRules,
        connection: &Connection,
        login: &ConnectionLogin,
        session: &Session,
    ) -> bool {
        let user = &session.user;

        // Configs that the user may not read were left out when the client began to listen. SDKs
        // repeat their list only every few minutes, or after a reconnect. They have a separate
        // connection for configs, so closing it affects no instances.
        if login.listens {
            return true;
        }

        // A permission was granted, but the SDK would not ask again. With an expired token, a
        // reconnect would only cost it its instances.
        if !connection.profile().repeats_rejected_requests
            && !self.has_expired(session)
            && login
                .rejected
                .iter()
                .any(|(operation, target)| rules.allows(user, *operation, target))
        {
            return true;
        }

        self.uses_withdrawn_permission(rules, connection, user)
    }

    /// Whether the connection has a publication or subscription that `rules` do not allow `user`.
    pub(super) fn uses_withdrawn_permission(
        &self,
        rules: &AccessRules,
        connection: &Connection,
        user: &Account,
    ) -> bool {
        let now = self.runtime.clock().now();
        let Ok(Some((client, _))) = self.runtime.reader().client(now, connection.id()) else {
            return false;
        };
        let may_publish = client.publishes.iter().all(|(service, _)| {
            rules.allows(user, OperationId::RegisterInstance, &service.target())
        });
        let may_subscribe = client
            .subscribes
            .iter()
            .all(|(service, _)| rules.allows(user, OperationId::Subscribe, &service.target()));
        !may_publish || !may_subscribe
    }
}
