//! Property 10: some time after all faults have ended, each client knows which services exist.

use crate::{exemption::Exemption, names::shown, world::World};

pub fn check(world: &mut World) {
    for host in 0..world.hosts.len() {
        let Some(names) = shown(&world.hosts[host]).filter(|_| world.hosts[host].paused == 0)
        else {
            continue;
        };
        let sessions = world.hosts[host]
            .process
            .iter()
            .flat_map(|process| process.sessions.values());
        // A client that did not answer for long has to ask again, which it does every 3 minutes.
        let answers = |client: usize| world.clients[client].answering_since() == Some(0);
        let late = sessions
            .filter(|session| session.names != names)
            .find(|session| {
                !world.try_exemptions(&[(Exemption::SubscriberMute, !answers(session.client))])
            });
        if let Some(session) = late {
            let what = format!(
                "client {} at host {host} knows {:?}, not {names:?}",
                session.client, session.names
            );
            world.fail("names", what);
            return;
        }
    }
}
