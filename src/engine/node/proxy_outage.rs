//! Tells a failed proxy from a dead client behind it (decision 60).
//!
//! A node sees the same broken connection in both cases. The difference is that a failed proxy breaks the connections of several
//! providers at once. So the node waits a moment before it removes the instances of the first one. The other providers may be
//! connected to other nodes, which report their broken connections to this one.

use compact_str::CompactString;
use roster_model::{ClientId, Millis, Tick};

use crate::{registry::Registry, task::DelayedTasks};

/// How long the node waits for a second provider. With the sync window and the push window, it must stay below half a second.
const CORRELATION_MILLIS: Millis = 250;
/// An outage ends when no connection has broken for so long.
const OUTAGE_MILLIS: Millis = 1_000;
/// The most connections over which one process is expected to publish.
const CONNECTIONS_PER_PROCESS: usize = 8;

/// What identifies the process behind a connection. The protocol has no id for it.
#[derive(Debug)]
pub(super) struct Provider {
    /// Its SDK, the address that it names as its own, and the IP address of its instance.
    machine: [CompactString; 3],
    /// The port of its instance.
    port: u16,
    /// A process may publish one port through Dubbo, and another one through Spring Cloud.
    is_dubbo: bool,
}

impl Provider {
    /// Describes a client by its first instance. None if it publishes nothing.
    pub(super) fn of(client: &ClientId, registry: &Registry) -> Option<Self> {
        let client = registry.client_no(client)?;
        let service = registry.next_published(client, None)?;
        let publisher = registry.publisher(service, client)?;
        let (ip, port) = publisher.instances().first().map(|first| (first.ip.clone(), first.port)).unwrap_or_default();
        let is_dubbo = publisher
            .instances()
            .iter()
            .take(1)
            .flat_map(|first| first.metadata.iter())
            .any(|(key, _)| key.starts_with("dubbo"));
        let attributes = publisher.client.attributes();
        Some(Self { machine: [attributes.agent.clone(), attributes.host.clone(), ip], port, is_dubbo })
    }

    /// Whether this connection and all `others` can belong to one process: they are few, have the same SDK and machine,
    /// and publish the same port (Dubbo may have its own). If so, their breaking together is no sign of a failed proxy.
    fn may_share_process(&self, others: &[Self]) -> bool {
        let differs = |other: &Self| {
            other.machine != self.machine || (other.is_dubbo == self.is_dubbo && other.port != self.port)
        };
        others.len() < CONNECTIONS_PER_PROCESS && !others.iter().any(differs)
    }
}

#[derive(Debug)]
enum ProxyState {
    /// So far, all broken connections can be of one process. `waiting` are those at this node.
    Suspect {
        providers: Vec<Provider>,
        waiting: Vec<ClientId>,
    },
    Failed,
}

/// The proxies behind which connections have just broken, by their IP address.
#[derive(Debug, Default)]
pub(super) struct ProxyOutages(DelayedTasks<CompactString, ProxyState>);

impl ProxyOutages {
    /// Whether the proxy of a client is known to have failed.
    pub(super) fn has_failed(&self, client: &ClientId) -> bool {
        matches!(self.0.get(client.host_port().0.into()), Some(ProxyState::Failed))
    }

    /// Records a connection that broke behind a proxy, at this node (`is_local`) or at another one. The proxy counts as
    /// failed once connections of different processes have broken. Then this returns the local clients that waited for
    /// the verdict, including this one, and otherwise nothing.
    pub(super) fn record(&mut self, now: Tick, client: &ClientId, provider: Provider, is_local: bool) -> Vec<ClientId> {
        let proxy = CompactString::from(client.host_port().0);
        let due = self.0.due(proxy.clone()).unwrap_or(now + CORRELATION_MILLIS);
        let (mut providers, mut waiting, has_failed) = match self.0.remove(proxy.clone()) {
            Some(ProxyState::Suspect { providers, waiting }) => (providers, waiting, false),
            known => (Vec::new(), Vec::new(), known.is_some()),
        };
        if is_local {
            waiting.push(client.clone());
        }
        if has_failed || !provider.may_share_process(&providers) {
            self.0.add(proxy, ProxyState::Failed, now + OUTAGE_MILLIS);
            return waiting;
        }
        providers.push(provider);
        self.0.add(proxy, ProxyState::Suspect { providers, waiting }, due);
        Vec::new()
    }

    /// Forgets one proxy whose timer is due. If that proxy did not fail, returns the local clients whose connections
    /// broke behind it: they are dead. The result may be empty although more timers are due.
    pub(super) fn pop_dead(&mut self, now: Tick) -> Vec<ClientId> {
        match self.0.pop_due(now) {
            Some((_, ProxyState::Suspect { waiting, .. })) => waiting,
            Some((_, ProxyState::Failed)) | None => Vec::new(),
        }
    }

    /// When the wait for a second broken connection, or an outage, ends next.
    pub(super) fn next_due(&self) -> Option<Tick> {
        self.0.next_due()
    }
}
