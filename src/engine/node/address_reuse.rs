//! Ends the lease of an instance whose IP address and port another program has taken
//! (`docs/design/liveness.md`).
//!
//! Callers of such an instance would reach the wrong program. The node of the new program decides,
//! and tells the others. The protocol has no id for a program, so the lease stays unless there is
//! evidence that the two differ.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roster_model::{
    Cause, CloseReason, Fingerprint, Instance, Millis, Now, PublicationId, ServiceKey, Tick,
    are_different_names, limits,
};

use crate::{
    node::Node,
    registry::{ClientNo, Publisher, Registry, ServiceNo},
    task::DelayedTasks,
};

/// How long a provider may have been dead when a node closes its silent connection. The next
/// program may have registered meanwhile, so registrations are remembered for this long.
const UNNOTICED_MILLIS: Millis = 30_000;
/// The most registrations that are remembered. Beyond that, the oldest one is forgotten.
const MAX_RECENT: usize = 4_096;
/// The most leases that one registration ends.
const MAX_ENDED: usize = 1_024;
/// The most former services of an endpoint. With so many, no service counts as new there.
const MAX_FORMER: usize = 1_024;

type Location = (ServiceNo, ClientNo);

/// The hash of a namespace, an IP address and a port.
type EndpointHash = u64;

/// Finds leases and new registrations with the same endpoint, whichever came first.
#[derive(Debug, Default)]
pub(super) struct AddressReuse {
    /// The publications that got a lease, each with the earliest time of its program's death. An
    /// entry stays until the publication changes, even if its owner has returned.
    leased: BTreeMap<(EndpointHash, ClientNo, ServiceNo), Tick>,
    /// The services that have left an endpoint of `leased`. They are not new when they return, as
    /// that of a sidecar with a shorter lease does.
    former: BTreeMap<EndpointHash, BTreeSet<Arc<ServiceKey>>>,
    /// The local publications that have just brought a new service to an endpoint.
    recent: DelayedTasks<EndpointHash, PublicationId>,
    /// The keys of `leased` that must be compared with `recent`.
    pending: BTreeSet<(EndpointHash, ClientNo, ServiceNo)>,
}

impl AddressReuse {
    /// When [`Node::end_reused_leases`] must run next.
    pub(super) fn next_due(&self) -> Option<Tick> {
        (!self.pending.is_empty()).then_some(Tick(0))
    }

    /// Records the first registration of a local client for a service. Ignores it if the service
    /// already has the address, as it does when a program reconnects.
    pub(super) fn registered(
        &mut self,
        now: Tick,
        (service, client): Location,
        registry: &Registry,
    ) {
        let Some(publisher) = registry.publisher(service, client) else {
            return;
        };
        let Some(hash) = endpoint_hash(service, &publisher, registry) else {
            return;
        };

        // Imports and operators' registrations do not show which program listens at the address.
        let id = &publisher.client.id;
        let is_program = !id.is_address() || publisher.publication.beating;
        if !is_program
            || !registry
                .overlapping(service, id, publisher.instances())
                .is_empty()
        {
            return;
        }

        let publication = PublicationId {
            client: id.clone(),
            service: registry.service(service).key.clone(),
        };
        if let Some(former) = self.former.get(&hash)
            && (former.len() == MAX_FORMER || former.contains(&publication.service))
        {
            return;
        }

        self.recent.remove(hash);
        self.recent.add(hash, publication, now + UNNOTICED_MILLIS);
        // Dropping two old entries for each new one shrinks the table without a timer.
        for _ in 0..2 {
            self.recent.pop_due(now);
        }
        if self.recent.len() > MAX_RECENT {
            self.recent.pop_earliest();
        }

        let leased = self
            .leased
            .range((hash, ClientNo::FIRST, ServiceNo::FIRST)..);
        let keys = leased.map(|(key, _)| *key).take_while(|key| key.0 == hash);
        self.pending.extend(keys.take(MAX_ENDED));
    }

    /// Forgets a publication that was removed or overwritten.
    pub(super) fn forget(&mut self, service: ServiceNo, ended: &Publisher, registry: &Registry) {
        if !self.leased.is_empty()
            && let Some(hash) = endpoint_hash(service, ended, registry)
        {
            self.leased.remove(&(hash, ended.client.number, service));

            let mut rest = self
                .leased
                .range((hash, ClientNo::FIRST, ServiceNo::FIRST)..);
            if rest.next().is_some_and(|(key, _)| key.0 == hash) {
                let former = self.former.entry(hash).or_default();
                if former.len() < MAX_FORMER {
                    former.insert(registry.service(service).key.clone());
                }
            } else {
                self.former.remove(&hash);
            }
        }
    }
}

impl Node {
    /// Passes a new lease on to the rules that may cut it short: site failover, and the reuse of
    /// its address. `cause` is that with which the lease would end.
    pub(super) fn lease_began(&mut self, now: Tick, (service, client): Location, cause: &Cause) {
        // A connection that has outlasted its successor by so long was alive, and has its own end.
        if let Some((Some(ended_at), _)) = self.successor_ends.get(&(service, client))
            && now.since(*ended_at) > UNNOTICED_MILLIS
        {
            self.successor_ends.remove(&(service, client));
        }

        let mut earliest_death = now;
        if let Cause::ReconnectLeaseOver(reason) = *cause {
            self.registry.note_held(now, (service, client), reason);
            if matches!(reason, CloseReason::Silent | CloseReason::Stalled) {
                earliest_death = Tick(now.0.saturating_sub(UNNOTICED_MILLIS));
            }
        }

        if let Some(publisher) = self.registry.publisher(service, client)
            && let Some(hash) = endpoint_hash(service, &publisher, &self.registry)
        {
            let reuse = &mut self.address_reuse;
            reuse.leased.insert((hash, client, service), earliest_death);
            if reuse.recent.get(hash).is_some() {
                reuse.pending.insert((hash, client, service));
            }
        }
    }

    /// Removes one batch of the leased publications whose endpoints other programs have taken.
    pub(super) fn end_reused_leases(&mut self, now: Now) {
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((hash, client, service)) = self.address_reuse.pending.pop_first() else {
                return;
            };
            let location = (service, client);
            if let Some(newcomer) = self.find_other_program(hash, location)
                && self.distro.owns(newcomer)
                && let Some(id) = self
                    .distro
                    .end_reused(now.tick, location, &mut self.members)
            {
                self.remove_replica(now, &id, Cause::AddressReused);
            }
        }
    }

    /// The publication of another program that has taken the endpoint of a leased publication.
    fn find_other_program(
        &self,
        hash: EndpointHash,
        (service, client): Location,
    ) -> Option<Location> {
        let registry = &self.registry;
        let earliest_death = *self.address_reuse.leased.get(&(hash, client, service))?;
        let old = registry.publisher(service, client)?;
        let id = self.address_reuse.recent.get(hash)?;
        let (new_service, new_client) = registry.numbers(&id.service, &id.client)?;
        let new = registry.publisher(new_service, new_client)?;

        // Hashes may collide, and the new client may have changed its instance meanwhile.
        let is_same_endpoint = id.service.namespace == registry.service(service).key.namespace
            && endpoint(&old) == endpoint(&new);
        // Programs that were connected at the same time share the endpoint, as a sidecar does.
        let came_later = new.client.since >= earliest_death;
        let offers_old_service = registry.publisher(service, new_client).is_some();

        let is_taken = is_same_endpoint && came_later && !offers_old_service;
        (is_taken && is_other_program(&old, &new)).then_some((new_service, new_client))
    }
}

/// The IP address and port of a publication. `None` if it has no port, or several endpoints: the
/// others may still be right.
fn endpoint(publisher: &Publisher) -> Option<(&str, u16)> {
    let (first, rest) = publisher.instances().split_first()?;
    let is_single = rest
        .iter()
        .all(|other| other.ip == first.ip && other.port == first.port);
    (is_single && first.port != 0).then_some((first.ip.as_str(), first.port))
}

fn endpoint_hash(
    service: ServiceNo,
    publisher: &Publisher,
    registry: &Registry,
) -> Option<EndpointHash> {
    let (ip, port) = endpoint(publisher)?;
    let mut hash = Fingerprint::default();
    hash.text(&registry.service(service).key.namespace);
    hash.text(ip);
    hash.number(u64::from(port));
    Some(hash.finish())
}

/// Whether two publications of different services at one endpoint come from different programs,
/// of which only one can listen there.
fn is_other_program(old: &Publisher, new: &Publisher) -> bool {
    let (Some(old_instance), Some(new_instance)) =
        (old.instances().first(), new.instances().first())
    else {
        return false;
    };
    let old = old.client.attributes();
    let new = new.client.attributes();

    // A tool on another machine registers on behalf of the provider.
    if are_different_names(&old.host, &new.host) {
        return false;
    }

    old.agent != new.agent
        || are_different_names(&old.app, &new.app)
        || are_different_names(
            dubbo_application(old_instance),
            dubbo_application(new_instance),
        )
        // Spring Cloud names the service after the application.
        || (old_instance.is_from_spring_cloud() && new_instance.is_from_spring_cloud())
}

/// The name of the application in the metadata of a Dubbo interface. Empty for other instances.
fn dubbo_application(instance: &Instance) -> &str {
    instance.metadata.get("application").unwrap_or_default()
}
