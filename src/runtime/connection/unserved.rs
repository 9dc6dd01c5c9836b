//! Remembers the clients that want a feature of Nacos that Roster does not have, so that
//! `roster doctor` can name them. Their own errors often blame the version or the network.

use std::{collections::VecDeque, net::IpAddr};

use parking_lot::Mutex;
use roster_model::{Attributes, ClientId, Tick};

use crate::Source;

/// The most clients that are remembered.
const MAX_CLIENTS: usize = 256;
/// The most of one source, so that one caller cannot push out the others.
const MAX_PER_SOURCE: usize = 8;

/// A feature of Nacos that Roster does not serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnservedFeature {
    /// Distributed locks.
    Locks,
    /// The AI features other than the MCP and A2A registries, such as prompts and skills.
    AiFeatures,
}

impl UnservedFeature {
    /// The feature for which an SDK opens a connection with this value of the label `module`.
    pub(super) fn of_module(module: &str) -> Option<Self> {
        (module == "lock").then_some(Self::Locks)
    }
}

/// A client that has asked for an [`UnservedFeature`].
#[derive(Clone, Debug)]
pub struct UnservedClient {
    /// What it has asked for.
    pub feature: UnservedFeature,
    /// The address from which it came.
    pub address: IpAddr,
    /// What it says about itself.
    pub attributes: Attributes,
    /// Its gRPC connection. `None` over HTTP.
    pub connection: Option<ClientId>,
    /// When it asked last.
    pub asked_at: Tick,
}

/// The clients that have asked last, the oldest first.
#[derive(Debug, Default)]
pub struct UnservedClients(Mutex<VecDeque<UnservedClient>>);

impl UnservedClients {
    /// Remembers a client, in place of an earlier record of the same program and feature.
    pub fn record(&self, client: UnservedClient) {
        let source = Source::from(client.address);
        let is_of_source = |known: &UnservedClient| Source::from(known.address) == source;

        let mut clients = self.0.lock();
        clients.retain(|known| {
            known.address != client.address
                || known.feature != client.feature
                || known.attributes != client.attributes
        });

        if clients.iter().filter(|known| is_of_source(known)).count() >= MAX_PER_SOURCE
            && let Some(oldest) = clients.iter().position(is_of_source)
        {
            clients.remove(oldest);
        } else if clients.len() >= MAX_CLIENTS {
            clients.pop_front();
        }
        clients.push_back(client);
    }

    /// All remembered clients, the newest first.
    pub fn all(&self) -> Vec<UnservedClient> {
        self.0.lock().iter().rev().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(host: u32, app: usize) -> UnservedClient {
        UnservedClient {
            feature: UnservedFeature::Locks,
            address: host.to_be_bytes().into(),
            attributes: Attributes::new("sdk", &app.to_string()),
            connection: None,
            asked_at: Tick(0),
        }
    }

    #[test]
    fn the_clients_are_bounded_and_one_caller_pushes_out_no_other() {
        let clients = UnservedClients::default();
        clients.record(client(1, 0));
        clients.record(client(1, 0));
        assert_eq!(clients.all().len(), 1);

        for app in 0..2 * MAX_CLIENTS {
            clients.record(client(2, app));
        }
        assert_eq!(clients.all().len(), 1 + MAX_PER_SOURCE);

        for host in 3..2 * MAX_CLIENTS as u32 {
            clients.record(client(host, 0));
        }
        assert_eq!(clients.all().len(), MAX_CLIENTS);
    }
}
