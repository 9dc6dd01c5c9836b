//! The end of a connection: its instances are removed at once, or held for a lease if the client
//! will come back (`docs/design/liveness.md`).

use roster_model::{
    Cause, ClientId, CloseReason, HybridTime, Instance, Millis, Now, Publication, Published,
    ServiceKey, Tick,
};
use roster_wire::peer::{Message, Phase};

use crate::{
    distro::{ClientHold, LeaseCause},
    membership::Peer,
    node::{Node, proxy_outage::Provider},
    registry::{ClientNo, Publisher, Registry, ServiceNo},
};

/// For how long after it has registered again an SDK may still change its connection. That is two
/// of its health checks.
const SECOND_RECONNECT_MILLIS: Millis = 10_000;

impl Node {
    /// Handles the end of a connection. Usually the client is removed or held at once. If a
    /// provider's connection broke behind a proxy, the decision waits until it is known whether the
    /// proxy failed.
    ///
    /// In that case the members are told of the broken connection, because they may have lost
    /// clients of the same proxy.
    pub(super) fn disconnect(&mut self, now: Now, id: &ClientId, reason: CloseReason) {
        self.detect_pause(now);
        self.evacuator.disconnected(id);
        let Ok(client) = self.registry.connected(id) else {
            return;
        };
        if reason != CloseReason::ProxiedTransportBroke {
            return self.remove_client(now, id, reason);
        }
        let is_provider = self.registry.next_published(client, None).is_some();
        if self.proxy_outages.claim_report(now.tick, id, is_provider) {
            for member in self.cluster().clone().peers.iter().filter_map(Peer::id) {
                self.queue_message(member, Message::ConnectionBroke(id.clone()));
            }
        }
        self.connection_broke(now, id, is_provider);
        if !is_provider {
            self.remove_client(now, id, reason);
        }
    }

    /// Records a connection that broke behind a proxy, at this node or at another one.
    /// `awaits_verdict` is true for a provider of this node, whose removal waits for the verdict.
    /// If the proxy turns out to have failed, all its waiting providers get a lease.
    pub(super) fn connection_broke(&mut self, now: Now, id: &ClientId, awaits_verdict: bool) {
        let provider = Provider::of(id, &self.registry);
        for client in self
            .proxy_outages
            .record(now.tick, id, provider, awaits_verdict)
        {
            self.remove_client(now, &client, CloseReason::ProxyOutage);
        }
    }

    /// Removes the clients whose connections broke behind a proxy that turned out to be working.
    /// Such clients are dead.
    pub(super) fn remove_dead_proxied_clients(&mut self, now: Now) {
        for client in self.proxy_outages.pop_dead(now.tick) {
            self.remove_client(now, &client, CloseReason::TransportBroke);
        }
    }

    /// Removes a disconnected client with its subscriptions. Its publications are removed too,
    /// unless [`Self::decide_hold`] gives them a lease.
    fn remove_client(&mut self, now: Now, id: &ClientId, reason: CloseReason) {
        let Ok(client) = self.registry.connected(id) else {
            return;
        };
        self.fuzzy_watches.forget(client);
        let hold = self.decide_hold(now.tick, client, reason);
        self.reconnected.remove(&client);
        self.holds.extend(hold.map(|hold| (client, hold)));
        let disconnect = if hold.is_some() {
            Registry::orphan
        } else {
            Registry::disconnect
        };
        self.change(now, Cause::Closed(reason), |registry| {
            disconnect(registry, id);
        });
    }

    /// Decides whether the publications of a disconnected client stay for a lease, and returns that
    /// lease without starting it. They stay if the client is expected to reconnect, if this node is
    /// leaving, or if the client may have moved during a pause of this node. `None` if they must be
    /// removed at once, or the client publishes nothing.
    fn decide_hold(&self, now: Tick, client: ClientNo, reason: CloseReason) -> Option<ClientHold> {
        // A client that publishes nothing needs no lease.
        self.registry.next_published(client, None)?;
        if self.is_unverified(client) {
            return Some(self.hold_after_pause(client));
        }
        let may_reconnect = reason.expects_reconnect()
            || self.members.phase == Phase::Leaving
            || self.may_be_second_reconnect(now, client, reason);
        if !may_reconnect {
            return None;
        }

        let leases = &self.distro.leases;
        let client = self.registry.client(client);
        let sdk = client.attributes().sdk();
        // The client may have connected elsewhere well before now: SDKs open their next connection
        // before they close the last one, and a silent client may have left long ago.
        let one_lease_ago = Tick(now.0.saturating_sub(leases.node.of(sdk)));
        let earliest_move = client.since.max(one_lease_ago);
        let cause = if reason == CloseReason::Moved && self.evacuator.is_evacuating() {
            LeaseCause::Evacuated
        } else {
            LeaseCause::Closed(reason)
        };
        Some(ClientHold {
            since: self.steady_time(earliest_move),
            until: now + leases.length(cause, sdk),
            cause,
        })
    }

    /// Records that a client has reconnected, if its first publication for `service` succeeds one
    /// that the same application made over a connection that it has lost.
    pub(super) fn note_reconnect(&mut self, now: Tick, service: ServiceNo, client: ClientNo) {
        if let Some(publisher) = self.registry.publisher(service, client)
            && !publisher.client.id.is_address()
            && publisher.client.attributes().profile().reconnects_twice
            && self
                .distro
                .has_lost_predecessor(service, &publisher, &self.registry, &self.members)
        {
            self.reconnected.insert(client, now);
        }
    }

    /// Whether the SDK may have closed this connection only because it has opened another one
    /// ([`roster_model::SdkProfile::reconnects_twice`]).
    fn may_be_second_reconnect(&self, now: Tick, client: ClientNo, reason: CloseReason) -> bool {
        let registered = self.reconnected.get(&client);
        reason == CloseReason::StreamEnded
            && registered.is_some_and(|at| now.since(*at) < SECOND_RECONNECT_MILLIS)
    }

    /// Starts the leases of a held client, once the registry has removed its subscriptions. A
    /// leaving node skips this, because the other nodes have started the leases themselves.
    pub(super) fn detach(&mut self, client: ClientNo) {
        if let Some(hold) = self.holds.remove(&client)
            && self.members.phase != Phase::Leaving
        {
            self.distro
                .detach(self.registry.client(client).id.clone(), hold);
        }
    }

    /// Handles the deregistration of an instance that the client's current connection does not
    /// publish: removes the publication with that address that is still held from the client's
    /// earlier connection, if there is one.
    pub(super) fn deregister_held(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        instance: Instance,
    ) {
        let Some((service, client)) = self.registry.numbers(service, client) else {
            return;
        };

        // Act as if the current connection had just published the instance, and then removed it.
        let publisher = Publisher {
            client: self.registry.shared_client(client),
            publication: Publication {
                published: HybridTime::default(),
                rank: self.steady_time(now.tick),
                beating: false,
                suspected_at: None,
                content: Published::One(instance),
            },
        };
        let cause = Cause::after_successor(&Cause::Client);
        self.end_predecessors(now, service, &publisher, &cause);
    }

    /// Gives the leases that have just begun to [`Self::lease_began`] and the flight recorder.
    pub(super) fn trace_leases(&mut self, now: Now) {
        for (location, lease, cause) in std::mem::take(&mut self.distro.begun_leases) {
            self.lease_began(now.tick, location, &cause);
            self.registry
                .advance(now.tick, HybridTime::at(self.time(now)));
            self.registry.trace_lease_start(location, lease, cause);
        }
    }
}
