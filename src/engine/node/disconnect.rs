//! The end of a connection: its instances are removed at once, or held for a lease if the client will come back (decision 60).

use roster_model::{Cause, ClientId, CloseReason, HybridTime, Instance, Now, Publication, Published, ServiceKey, Tick};
use roster_wire::peer::{Message, Phase};

use crate::{
    distro::ClientHold,
    membership::Peer,
    node::{Node, proxy_outage::Provider},
    registry::{ClientNo, Publisher, Registry},
};

impl Node {
    /// The connection of a client has ended.
    pub(super) fn disconnect(&mut self, now: Now, id: &ClientId, reason: CloseReason) {
        self.wake(now);
        let Ok(client) = self.registry.connected(id) else { return };
        if reason != CloseReason::ProxiedTransportBroke || self.registry.next_published(client, None).is_none() {
            return self.remove_client(now, id, reason);
        }
        if !self.proxy_outages.has_failed(id) {
            for member in self.cluster().clone().peers.iter().filter_map(Peer::id) {
                self.queue_message(member, Message::ConnectionBroke(id.clone()));
            }
        }
        self.connection_broke(now, id, true);
    }

    /// A connection broke behind a proxy, at this node (`is_local`) or at another one.
    pub(super) fn connection_broke(&mut self, now: Now, id: &ClientId, is_local: bool) {
        let Some(provider) = Provider::of(id, &self.registry) else { return };
        for client in self.proxy_outages.record(now.tick, id, provider, is_local) {
            self.remove_client(now, &client, CloseReason::ProxyOutage);
        }
    }

    /// Removes clients behind a proxy that has not failed.
    pub(super) fn remove_dead_proxied_clients(&mut self, now: Now) {
        for client in self.proxy_outages.pop_dead(now.tick) {
            self.remove_client(now, &client, CloseReason::TransportBroke);
        }
    }

    fn remove_client(&mut self, now: Now, id: &ClientId, reason: CloseReason) {
        let Ok(client) = self.registry.connected(id) else { return };
        self.names.forget(client);
        let hold = self.hold(now.tick, client, reason);
        self.holds.extend(hold.map(|hold| (client, hold)));
        let disconnect = if hold.is_some() { Registry::orphan } else { Registry::disconnect };
        self.change(now, Cause::Closed(reason), |registry| disconnect(registry, id));
    }

    /// Decides whether the publications of a client outlive its connection.
    fn hold(&self, now: Tick, client: ClientNo, reason: CloseReason) -> Option<ClientHold> {
        self.registry.next_published(client, None)?;
        if self.is_in_doubt(client) {
            return Some(self.hold_after_pause(client));
        }
        let (leases, client) = (&self.distro.leases, self.registry.client(client));
        let sdk = client.attributes().sdk();
        // SDKs open their next connection before they close the last one, and a silent client may have left long ago.
        let since = self.steady_time(client.since.max(Tick(now.0.saturating_sub(leases.node.of(sdk)))));
        let hold = ClientHold { since, until: now + leases.reconnect.of(sdk), closed: Some(reason) };
        (reason.expects_reconnect() || self.members.phase == Phase::Leaving).then_some(hold)
    }

    /// Begins the leases of a held client, which has only publications left. If this node leaves, the others have begun them.
    pub(super) fn detach(&mut self, client: ClientNo) {
        if let Some(hold) = self.holds.remove(&client)
            && self.members.phase != Phase::Leaving
        {
            self.distro.detach(self.registry.client(client).id.clone(), hold);
        }
    }

    /// Ends the lease of an instance that a client deregisters before it has registered it again.
    pub(super) fn deregister_held(&mut self, now: Now, client: &ClientId, service: &ServiceKey, instance: Instance) {
        let Some((service, client)) = self.registry.numbers(service, client) else { return };
        let (rank, content) = (self.steady_time(now.tick), Published::One(instance));
        let publication = Publication { published: HybridTime::default(), rank, beating: false, content };
        self.end_predecessors(now, service, &Publisher { client: self.registry.shared_client(client), publication });
    }

    /// Gives the leases that have just begun to the flight recorder.
    pub(super) fn trace_leases(&mut self, now: Now) {
        for (location, lease, cause) in std::mem::take(&mut self.distro.begun_leases) {
            self.registry.advance(now.tick, HybridTime::at(self.time(now)));
            self.registry.trace_hold(location, lease, cause);
        }
    }
}
