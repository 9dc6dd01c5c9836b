//! After a client got the response to a write, the node that answered shows the change at once.

use roster_model::ClientId;

use crate::{
    event::Request, exemption::Exemption, forwarding::address_id,
    properties::continuity::are_concurrent, world::World,
};

pub fn check(world: &mut World, host: usize, id: &ClientId, request: &Request) {
    let Request::Publish {
        service,
        revision,
        shared,
        ..
    } = request
    else {
        return;
    };
    let view = world.hosts[host].view(*service);
    let mut own = view.iter().filter(|entry| entry.client == *id);
    // A client that gave up waiting may have written again.
    if own.clone().any(|entry| entry.revision >= *revision) {
        return;
    }

    let over_http = (0..world.clients.len()).find(|client| address_id(*client) == *id);
    let is_concurrent = over_http.is_some_and(|client| {
        own.any(|entry| are_concurrent(world, client, [entry.revision, *revision]))
    });
    if !world.try_exemptions(&[
        (Exemption::SharedAddress, *shared),
        (Exemption::ConcurrentWrites, is_concurrent),
    ]) {
        let what = format!(
            "host {host}, service {service}: {id} published revision {revision} and reads {view:?}"
        );
        world.fail("written", what);
    }
}
