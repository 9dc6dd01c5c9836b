//! After a client got the response to a write, the node that answered shows the change at once.

use roster::model::ClientId;

use crate::{event::Request, world::World};

pub fn look(world: &mut World, host: usize, id: &ClientId, request: &Request) {
    let Request::Publish { service, revision, shared, .. } = request else { return };
    let view = world.hosts[host].view(*service);
    // If others publish the same address, the view may show their instance. A client that gave up waiting may have written again.
    if !shared && !view.iter().any(|entry| entry.client == *id && entry.revision >= *revision) {
        let what = format!("host {host}, service {service}: {id} published revision {revision} and reads {view:?}");
        world.fail("written", what);
    }
}
