//! Each connected client watches which services exist. It knows nothing when it connects.

use std::{collections::BTreeSet, sync::Arc};

use roster_engine::{
    acl::Visibility,
    node::Input,
    push::{FuzzyUpdate, PushNo},
};
use roster_model::{ClientId, NamePattern, ResourceKind, WatchedName};

use crate::{event::AtHost, host::Host, world::World};

/// The names that the host shows.
pub fn shown(host: &Host) -> Option<BTreeSet<WatchedName>> {
    Some(host.reader()?.views().matching(&pattern()).collect())
}

fn pattern() -> NamePattern {
    NamePattern::new(ResourceKind::Services, "public>>*>>*")
}

impl World {
    /// A client that has just connected asks for all names.
    pub fn fuzzy_watch(&mut self, host: usize, client: &ClientId) {
        let pattern = Arc::new(pattern());
        let watch = Input::FuzzyWatch {
            client: client.clone(),
            pattern: pattern.clone(),
            visibility: Visibility::Everything,
            initial: true,
        };
        self.feed(host, watch);
        let names = shown(&self.hosts[host]).into_iter().flatten().collect();
        self.feed(
            host,
            Input::FuzzySync {
                client: client.clone(),
                pattern,
                names,
                last: true,
            },
        );
    }

    /// The client learns from a message, and answers it.
    pub fn tell_names(&mut self, host: usize, client: &ClientId, push: PushNo, news: &FuzzyUpdate) {
        let Some(process) = &mut self.hosts[host].process else {
            return;
        };
        let Some((connection, session)) = process
            .sessions
            .iter_mut()
            .find(|(_, one)| one.id == *client)
        else {
            return;
        };
        let client = &mut self.clients[session.client];
        if client.answering_since().is_none() {
            return;
        }
        match news {
            FuzzyUpdate::Exist { names, .. } => session.names.extend(names.iter().cloned()),
            FuzzyUpdate::Changed { name, exists: true } => drop(session.names.insert(name.clone())),
            FuzzyUpdate::Changed {
                name,
                exists: false,
            } => drop(session.names.remove(name)),
            FuzzyUpdate::Complete(_) => {}
        }
        let (after, connection) = (client.delay(), *connection);
        self.later_at_host(
            after,
            host,
            AtHost::Ack {
                connection,
                push,
                success: true,
            },
        );
    }
}
