//! After a client got the response to a write, the node that answered shows the change at once.

use roster_model::ClientId;

use crate::{
    event::Request, forwarding::address_id, properties::continuity::are_concurrent, world::World,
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
    // If others publish the same address, the view may show their instance. A client that gave up
    // waiting may have written again.
    let over_http = (0..world.clients.len()).find(|client| address_id(*client) == *id);
    let counts = |shown| {
        shown >= *revision
            || over_http.is_some_and(|client| are_concurrent(world, client, [shown, *revision]))
    };
    if !shared
        && !view
            .iter()
            .any(|entry| entry.client == *id && counts(entry.revision))
    {
        let what = format!(
            "host {host}, service {service}: {id} published revision {revision} and reads {view:?}"
        );
        world.fail("written", what);
    }
}
