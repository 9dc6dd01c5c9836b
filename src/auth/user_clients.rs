//! Finds the clients of this node by their logins: those that a change of access would hurt, and
//! those that still use an old password.
//!
//! A connection knows its sessions. A client over HTTP has none, and may still depend on its login
//! for its heartbeats. So the node remembers the logins of recent requests.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use compact_str::{CompactString, ToCompactString};
use parking_lot::Mutex;
use roster_engine::acl::{AccessRules, AccessTarget, Need, OperationId, Protected, Session};
use roster_model::{Attributes, CommittedChange, Millis, Now, ServiceKey, Tick, limits};
use roster_runtime::connection::{Connection, Connections};

use crate::{AuthMode, Authorizer, Principal};

/// A client over HTTP counts as running for so long after its last request.
const RUNNING_MILLIS: Millis = 5 * 60_000;
/// So many reads of one client over HTTP are remembered, and as many writes.
const MAX_REQUESTS: usize = 4;

/// A client of this node that has logged in: a connection, or an address that uses HTTP.
#[derive(Clone, Debug)]
pub struct UserClient {
    /// The name of its user or external identity.
    pub user: CompactString,
    /// When its password ends, if that is an old one, in milliseconds since 1970.
    pub password_expires_at: Option<Millis>,
    /// Its IP address.
    pub address: CompactString,
    /// Its application. May be empty.
    pub app: CompactString,
    /// Its SDK or other software.
    pub agent: CompactString,
    /// Whether it is a connection.
    pub is_connected: bool,
    /// The instances of the connection that are concerned. Unknown for a client over HTTP, so 0.
    pub instances: usize,
    /// When it last sent something, in milliseconds since 1970.
    pub last_seen_at: Millis,
}

/// What distinguishes the clients over HTTP.
#[derive(PartialEq, Eq, Hash)]
struct HttpClientKey {
    user: CompactString,
    /// See [`Session::password`].
    password: Option<u64>,
    address: IpAddr,
    /// Whether it is a browser or the command line.
    is_interactive: bool,
}

/// The requests over HTTP with one login from one address.
struct HttpClient {
    /// The session of the last request.
    session: Session,
    attributes: Attributes,
    /// Some of its requests for services and configs.
    requests: Vec<(OperationId, AccessTarget)>,
    last_seen: Tick,
}

/// The clients over HTTP that have logged in at this node.
#[derive(Default)]
pub(super) struct HttpClients(Mutex<HttpClientTable>);

#[derive(Default)]
struct HttpClientTable {
    clients: HashMap<HttpClientKey, HttpClient>,
    /// When [`Self::sweep`] last scanned the clients.
    swept_at: Tick,
}

impl HttpClientTable {
    /// Forgets the clients that have stopped and whose session has ended, such as those of deleted
    /// users, because no report lists them. Scans the table at most once in [`RUNNING_MILLIS`].
    fn sweep(&mut self, now: Tick, is_valid: impl Fn(&Session) -> bool) {
        if now.since(self.swept_at) >= RUNNING_MILLIS {
            self.swept_at = now;
            self.clients
                .retain(|_, client| client.is_running(now) || is_valid(&client.session));
        }
    }
}

fn is_write(operation: OperationId) -> bool {
    matches!(operation.need(), Need::Write(_))
}

/// Frees places in the full table: forgets the idler half of the clients of the user that has the
/// most, so that one user cannot push out the clients of others.
fn make_room(table: &mut HashMap<HttpClientKey, HttpClient>) {
    let mut times_by_user = HashMap::<CompactString, Vec<Tick>>::new();
    for (key, client) in &*table {
        let times = times_by_user.entry(key.user.clone()).or_default();
        times.push(client.last_seen);
    }

    let heaviest = times_by_user
        .into_iter()
        .max_by_key(|(_, times)| times.len());
    if let Some((user, mut times)) = heaviest {
        times.sort_unstable();
        let median = times[(times.len() - 1) / 2];
        table.retain(|key, client| key.user != user || client.last_seen > median);
    }
}

impl HttpClient {
    fn new(session: &Session, attributes: Attributes, now: Tick) -> Self {
        Self {
            session: session.clone(),
            attributes,
            requests: Vec::new(),
            last_seen: now,
        }
    }

    fn is_running(&self, now: Tick) -> bool {
        now.since(self.last_seen) <= RUNNING_MILLIS
    }

    /// Remembers a request for services or configs, if there is room. Writes have room of their
    /// own, so that many queries do not hide a heartbeat.
    fn remember(&mut self, operation: OperationId, target: AccessTarget) {
        if !matches!(target, AccessTarget::Services(_) | AccessTarget::Configs(_)) {
            return;
        }

        let similar = self
            .requests
            .iter()
            .filter(|(known, _)| is_write(*known) == is_write(operation))
            .count();
        let request = (operation, target);
        if similar < MAX_REQUESTS && !self.requests.contains(&request) {
            self.requests.push(request);
        }
    }

    /// Whether the rules `after` would reject this client something that those `before` allow.
    fn loses_access(&self, before: &AccessRules, after: &AccessRules) -> bool {
        let user = &self.session.user;
        let loses_permission = self.requests.iter().any(|(operation, target)| {
            before.allows(user, *operation, target) && !after.allows(user, *operation, target)
        });
        before.is_valid(&self.session) && (!after.is_valid(&self.session) || loses_permission)
    }

    fn describe(&self, address: IpAddr, rules: &AccessRules, now: Now) -> UserClient {
        let old_password = rules.old_password_of(&self.session);
        UserClient {
            user: self.session.user.name().clone(),
            password_expires_at: old_password.map(|old| old.expires_at),
            address: address.to_compact_string(),
            app: self.attributes.app.clone(),
            agent: self.attributes.agent.clone(),
            is_connected: false,
            instances: 0,
            last_seen_at: now.wall_time_of(self.last_seen),
        }
    }
}

impl Principal {
    /// Notes that the sender was allowed a request over HTTP. `agent` and `app` are how it
    /// describes itself. Does nothing unless it is logged in.
    pub fn note_http_request(
        &self,
        operation: OperationId,
        value: &dyn Protected,
        agent: &str,
        app: &str,
    ) {
        let Some(session) = self.session() else {
            return;
        };
        let now = self.authorizer.runtime.clock().tick();
        let target = value.target();
        let key = HttpClientKey {
            user: session.user.name().clone(),
            password: session.password,
            address: self.address,
            is_interactive: self.is_interactive,
        };

        let mut table = self.authorizer.http_clients.0.lock();
        if let Some(client) = table.clients.get_mut(&key)
            && client.is_running(now)
        {
            client.session.clone_from(session);
            client.last_seen = now;
            return client.remember(operation, target);
        }

        let rules = self.authorizer.rules();
        table.sweep(now, |session| rules.is_valid(session));
        if table.clients.len() >= limits::HTTP_CLIENTS {
            make_room(&mut table.clients);
        }

        // After a long pause, another program may have the address.
        let mut client = HttpClient::new(session, Attributes::new(agent, app), now);
        client.remember(operation, target);
        table.clients.insert(key, client);
    }
}

/// The connections of SDKs, watches and xDS streams.
fn logged_in_connections(connections: &Connections) -> impl Iterator<Item = Arc<Connection>> {
    connections.all().into_iter().chain(connections.watchers())
}

impl Authorizer {
    /// The clients of this node that would lose their login, or a permission that they use, if
    /// these changes were committed. People with a browser or the command line are left out, and so
    /// are connections that would merely reconnect. Empty unless authentication is enforced.
    ///
    /// It scans all connections, which may take too long for a worker of the runtime.
    pub fn clients_hurt_by(
        &self,
        connections: &Connections,
        changes: &[CommittedChange],
    ) -> Vec<UserClient> {
        let mut clients = Vec::new();
        if self.mode != AuthMode::On {
            return clients;
        }
        let before = self.rules();
        let after = before.with_changes(changes);

        for connection in logged_in_connections(connections) {
            let sessions = connection.login().sessions.clone();
            let hurt = sessions.iter().find(|session| {
                self.loses_access(connections, &connection, session, &before, &after)
            });
            let Some(session) = hurt else {
                continue;
            };

            // A client whose login stays registers again what it still may.
            let instances = self.count_instances(&connection, |service| {
                !after.is_valid(session)
                    || !after.allows(
                        &session.user,
                        OperationId::RegisterInstance,
                        &service.target(),
                    )
            });
            clients.push(self.describe_connection(&connection, session, &before, instances));
        }

        let now = self.runtime.clock().now();
        for (key, client) in &self.http_clients.0.lock().clients {
            if !key.is_interactive
                && client.is_running(now.tick)
                && client.loses_access(&before, &after)
            {
                clients.push(client.describe(key.address, &before, now));
            }
        }
        clients
    }

    /// The clients of this node that use an old password. Those over HTTP are listed however long
    /// ago their last request was, because they may be jobs that run rarely, unless they have
    /// logged out.
    ///
    /// It scans all connections, which may take too long for a worker of the runtime.
    pub fn old_password_clients(&self, connections: &Connections) -> Vec<UserClient> {
        let mut clients = Vec::new();
        let rules = self.rules();
        if rules.next_expiry().is_none() {
            return clients;
        }

        for connection in logged_in_connections(connections) {
            let sessions = connection.login().sessions.clone();
            for session in &sessions {
                if rules.old_password_of(session).is_some() {
                    let instances = self.count_instances(&connection, |_| true);
                    clients.push(self.describe_connection(&connection, session, &rules, instances));
                }
            }
        }

        let now = self.runtime.clock().now();
        for (key, client) in &self.http_clients.0.lock().clients {
            if rules.old_password_of(&client.session).is_some() && rules.is_valid(&client.session) {
                clients.push(client.describe(key.address, &rules, now));
            }
        }
        clients
    }

    /// Whether the rules `after` would end a session of a connection, or forbid its user something
    /// that the connection publishes, subscribes to or listens to.
    fn loses_access(
        &self,
        connections: &Connections,
        connection: &Connection,
        session: &Session,
        before: &AccessRules,
        after: &AccessRules,
    ) -> bool {
        let user = &session.user;
        if !after.is_valid(session) {
            return before.is_valid(session);
        }
        if after.has_same_permissions(before, user) {
            return false;
        }

        let configs = connections.listeners().configs_of(connection.id());
        let loses_config = configs.iter().any(|config| {
            let target = config.target();
            before.allows(user, OperationId::GetConfig, &target)
                && !after.allows(user, OperationId::GetConfig, &target)
        });
        loses_config || self.uses_withdrawn_permission(after, connection, user)
    }

    /// The number of instances that a connection publishes for the services that `counts` selects.
    fn count_instances(
        &self,
        connection: &Connection,
        counts: impl Fn(&ServiceKey) -> bool,
    ) -> usize {
        let Some(client) = self.runtime.reader().views().client(connection.id()) else {
            return 0;
        };

        let mut instances = 0;
        for (service, published) in &client.publishes {
            if counts(service) {
                instances += published.instances().len();
            }
        }
        instances
    }

    fn describe_connection(
        &self,
        connection: &Connection,
        session: &Session,
        rules: &AccessRules,
        instances: usize,
    ) -> UserClient {
        let Attributes { agent, app, .. } = connection.attributes().unwrap_or_default();
        let now = self.runtime.clock().now();
        UserClient {
            user: session.user.name().clone(),
            password_expires_at: rules.old_password_of(session).map(|old| old.expires_at),
            address: connection.recipient().address,
            app,
            agent,
            is_connected: true,
            instances,
            last_seen_at: now.wall_time_of(connection.last_message()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use roster_engine::acl::{Account, ResourcePath};

    use super::*;

    fn client(user: &str, last_seen: u64) -> HttpClient {
        let session = Session {
            user: Account::Local(user.into()),
            password: None,
            token: None,
            issued: 0,
            expires: Millis::MAX,
        };
        HttpClient::new(&session, Attributes::default(), Tick(last_seen))
    }

    /// A table with one client for each pair of a user and the time of its last request.
    fn table_of(clients: &[(&str, u8)]) -> HttpClientTable {
        let mut table = HttpClientTable::default();
        for &(user, at) in clients {
            let key = HttpClientKey {
                user: user.into(),
                password: None,
                address: Ipv4Addr::new(127, 0, 0, at).into(),
                is_interactive: false,
            };
            table.clients.insert(key, client(user, at.into()));
        }
        table
    }

    /// The times of the clients' last requests, sorted.
    fn last_requests(table: &HttpClientTable) -> Vec<u64> {
        let clients = table.clients.values();
        let mut times: Vec<u64> = clients.map(|client| client.last_seen.0).collect();
        times.sort_unstable();
        times
    }

    #[test]
    fn a_full_table_forgets_the_idle_clients_of_the_user_with_the_most() {
        let mut table = table_of(&[("bob", 0), ("ann", 1), ("ann", 2), ("ann", 3), ("ann", 4)]);
        make_room(&mut table.clients);
        assert_eq!(last_requests(&table), [0, 3, 4]);
    }

    #[test]
    fn a_client_is_forgotten_when_it_has_stopped_and_its_session_has_ended() {
        let mut table = table_of(&[("ann", 0), ("deleted", 1), ("deleted", 2)]);
        let is_valid = |session: &Session| session.user.name().as_str() == "ann";

        table.sweep(Tick(RUNNING_MILLIS + 2), is_valid);
        assert_eq!(last_requests(&table), [0, 2]);

        // The last client has stopped too, but the next scan is not due yet.
        table.sweep(Tick(RUNNING_MILLIS + 3), is_valid);
        assert_eq!(last_requests(&table), [0, 2]);

        table.sweep(Tick(2 * RUNNING_MILLIS + 2), is_valid);
        assert_eq!(last_requests(&table), [0]);
    }

    #[test]
    fn many_queries_do_not_hide_a_heartbeat() {
        let target = |name: &str| AccessTarget::Services(ResourcePath::namespace(name));
        let mut client = client("ann", 0);
        for number in 0..2 * MAX_REQUESTS {
            client.remember(OperationId::ListInstances, target(&number.to_string()));
        }
        for _ in 0..2 {
            client.remember(OperationId::BeatInstance, target("prod"));
        }

        assert_eq!(
            client.requests[MAX_REQUESTS..],
            [(OperationId::BeatInstance, target("prod"))]
        );
    }
}
