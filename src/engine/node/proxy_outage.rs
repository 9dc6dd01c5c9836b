//! Tells a failed proxy from a dead client behind it (`docs/design/liveness.md`).
//!
//! A node sees the same broken connection in both cases. The difference is that a failed proxy
//! breaks the connections of several providers at once. So the node waits a moment before it
//! removes the instances of the first one. The other providers may be connected to other nodes,
//! which report their broken connections to this one.
//!
//! A proxy may also carry one provider and many subscribers. Subscribers come and go all the time,
//! so their connections show an outage only if very many break together.

use compact_str::CompactString;
use roster_model::{ClientId, Instance, Millis, Tick};

use crate::{registry::Registry, task::DelayedTasks};

/// How long the node waits for a second provider. With the sync window and the push window, it must
/// stay below half a second.
const CORRELATION_MILLIS: Millis = 250;
/// An outage ends when no connection of a provider has broken for so long.
const OUTAGE_MILLIS: Millis = 1_000;
/// An outage ends so long after its start, even if providers keep dying one by one. Behind a NAT
/// address with many providers, there may never be a pause of [`OUTAGE_MILLIS`].
const MAX_OUTAGE_MILLIS: Millis = 10_000;
/// The most connections over which one process is expected to publish.
const CONNECTIONS_PER_PROCESS: usize = 8;
/// So many broken connections show an outage, even if they publish nothing. One process has fewer,
/// including those for configs.
const OUTAGE_CONNECTIONS: usize = 2 * CONNECTIONS_PER_PROCESS;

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
    /// Identifies the process behind a client's connection by its SDK, its address and its first
    /// instance, to tell whether broken connections belong to different processes. `None` if the
    /// client is unknown or publishes nothing.
    pub(super) fn of(client: &ClientId, registry: &Registry) -> Option<Self> {
        let client = registry.client_no(client)?;
        let service = registry.next_published(client, None)?;
        let publisher = registry.publisher(service, client)?;

        let instance = publisher.instances().first();
        let (ip, port) = instance
            .map(|instance| (instance.ip.clone(), instance.port))
            .unwrap_or_default();
        let is_dubbo = instance.is_some_and(Instance::is_dubbo);

        let attributes = publisher.client.attributes();
        Some(Self {
            machine: [attributes.agent.clone(), attributes.host.clone(), ip],
            port,
            is_dubbo,
        })
    }

    /// Whether this connection and all `others` can belong to one process: they are few, have the
    /// same SDK and machine, and publish the same port (Dubbo may have its own). If so, their
    /// breaking together is no sign of a failed proxy.
    fn may_share_process(&self, others: &[Self]) -> bool {
        let differs = |other: &Self| {
            other.machine != self.machine
                || (other.is_dubbo == self.is_dubbo && other.port != self.port)
        };
        others.len() < CONNECTIONS_PER_PROCESS && !others.iter().any(differs)
    }
}

/// The connections that have just broken behind one proxy.
#[derive(Debug, Default)]
struct BrokenConnections {
    /// How many there are, including those that publish nothing.
    count: usize,
    providers: Vec<Provider>,
    /// The providers at this node. They are removed unless the proxy turns out to have failed.
    waiting: Vec<ClientId>,
}

#[derive(Debug)]
enum ProxyState {
    /// So far, the broken connections do not show an outage.
    Suspect(BrokenConnections),
    /// `reported` is when the outage `began`, or when this node last told the others of a broken
    /// connection. `last` is the latest provider whose connection broke, with the time.
    Failed {
        began: Tick,
        reported: Tick,
        last: Option<(Tick, Provider)>,
    },
}

/// The proxies behind which connections have just broken, by their IP address.
#[derive(Debug, Default)]
pub(super) struct ProxyOutages(DelayedTasks<CompactString, ProxyState>);

impl ProxyOutages {
    /// Whether the other nodes must be told that this local connection broke. If so, the caller
    /// must tell them.
    ///
    /// Once an outage is known, only one provider in each [`CORRELATION_MILLIS`] is reported. That
    /// is enough to keep the outage from ending at the other nodes while a proxy closes its
    /// connections one after the other.
    pub(super) fn claim_report(&mut self, now: Tick, client: &ClientId, is_provider: bool) -> bool {
        let Some(ProxyState::Failed { reported, .. }) = self.0.get_mut(client.host_port().0.into())
        else {
            return true;
        };
        let is_due = is_provider && now.since(*reported) >= CORRELATION_MILLIS;
        if is_due {
            *reported = now;
        }
        is_due
    }

    /// Records a connection that broke behind a proxy. `provider` is `None` if it publishes
    /// nothing, and `awaits_verdict` is true for a provider of this node.
    ///
    /// The proxy counts as failed once the connections of different providers, or very many of any
    /// kind, have broken. Then this returns the providers that waited for the verdict, including
    /// this one, and otherwise nothing.
    pub(super) fn record(
        &mut self,
        now: Tick,
        client: &ClientId,
        provider: Option<Provider>,
        awaits_verdict: bool,
    ) -> Vec<ClientId> {
        let proxy = CompactString::from(client.host_port().0);
        // When the suspicion or the outage ends, and the state of the proxy is dropped.
        let mut due = self
            .0
            .due(proxy.clone())
            .unwrap_or(now + CORRELATION_MILLIS);

        // Take the state of the proxy out, so that it can be put back with a later due time.
        let mut broken = match self.0.remove(proxy.clone()) {
            Some(ProxyState::Failed {
                mut began,
                reported,
                mut last,
            }) => {
                // The usual coming and going of subscribers must not prolong an outage for ever.
                if let Some(provider) = provider {
                    // Two providers that break together begin a new outage, as at any other time.
                    if let Some((at, previous)) = &last
                        && now.since(*at) < CORRELATION_MILLIS
                        && !provider.may_share_process(std::slice::from_ref(previous))
                    {
                        began = now;
                    }
                    // Even at the fixed end, this provider may be the first of such a pair.
                    let end = (now + OUTAGE_MILLIS).min(began + MAX_OUTAGE_MILLIS);
                    due = end.max(now + CORRELATION_MILLIS);
                    last = Some((now, provider));
                }
                self.0.add(
                    proxy,
                    ProxyState::Failed {
                        began,
                        reported,
                        last,
                    },
                    due,
                );
                return if awaits_verdict {
                    vec![client.clone()]
                } else {
                    Vec::new()
                };
            }
            Some(ProxyState::Suspect(broken)) => broken,
            None => BrokenConnections::default(),
        };
        broken.count += 1;
        if awaits_verdict {
            broken.waiting.push(client.clone());
        }

        // One process may die by itself. If several break together, the proxy has failed.
        let is_other_process = provider
            .as_ref()
            .is_some_and(|provider| !provider.may_share_process(&broken.providers));
        if is_other_process || broken.count >= OUTAGE_CONNECTIONS {
            self.0.add(
                proxy,
                ProxyState::Failed {
                    began: now,
                    reported: now,
                    last: None,
                },
                now + OUTAGE_MILLIS,
            );
            return broken.waiting;
        }

        if provider.is_some() && broken.providers.is_empty() {
            // The first provider gets the whole wait, even if a subscriber left just before.
            due = now + CORRELATION_MILLIS;
        }
        broken.providers.extend(provider);
        self.0.add(proxy, ProxyState::Suspect(broken), due);
        Vec::new()
    }

    /// Forgets one proxy whose timer is due. If that proxy did not fail, returns the local clients
    /// whose connections broke behind it: they are dead. The result may be empty although more
    /// timers are due.
    pub(super) fn pop_dead(&mut self, now: Tick) -> Vec<ClientId> {
        match self.0.pop_due(now) {
            Some((_, ProxyState::Suspect(broken))) => broken.waiting,
            Some((_, ProxyState::Failed { .. })) | None => Vec::new(),
        }
    }

    /// When `pop_dead` must be called next: the earliest time at which the wait for more broken
    /// connections behind a proxy ends, or an outage counts as over.
    pub(super) fn next_due(&self) -> Option<Tick> {
        self.0.next_due()
    }
}
