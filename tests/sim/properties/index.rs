//! Properties 1 and 9: the state of each node is consistent, and everything stays within its
//! limits.

use crate::{databases::DATABASES, origins::Origins, world::World};

pub fn check(world: &mut World) {
    let clients = world.oracle.connections.len()
        + world.clients.len()
        + usize::from(DATABASES)
        + world.origins.as_ref().map_or(0, Origins::clients);
    for host in 0..world.hosts.len() {
        let Some(process) = &world.hosts[host].process else {
            continue;
        };
        // A panic ends the run as a failure.
        process.node.assert_invariants();
        let stats = process.node.stats();
        let dirty_flags = stats.size.subscribers + world.plan.services as usize;
        if stats.pending_pushes > dirty_flags || stats.size.clients > clients {
            world.fail("limits", format!("host {host}: {stats:?}"));
        }
    }
}
