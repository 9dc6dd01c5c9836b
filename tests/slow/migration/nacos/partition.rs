//! A member that is cut off from its peers, but still answers its clients.

use std::collections::BTreeMap;

use super::{Key, Service, State, key};
use crate::support::{Ports, shown};

pub struct Partition {
    member: u16,
    /// Whether the lists of members show it.
    pub is_noticed: bool,
    /// Whether the member leaves reads of configs unanswered, because its storage needs a quorum.
    pub storage_hangs: bool,
    /// What each side had from the other when it began. Nacos drops that after three minutes.
    pub replicas: BTreeMap<Key, Service>,
    /// The connections that the member had then.
    connections: Vec<String>,
}

impl State {
    /// Cuts a member off. Clients over HTTP are on the side of its peers.
    pub fn cut_off(&mut self, member: u16) -> &mut Partition {
        let own = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.member == member);
        self.partition.insert(Partition {
            member,
            is_noticed: true,
            storage_hangs: false,
            replicas: self.services.clone(),
            connections: own.map(|(id, _)| id.clone()).collect(),
        })
    }

    /// Whether `member` lists `other` as `UP`.
    pub(super) fn sees(&self, member: u16, other: u16) -> bool {
        let is_separated = self.partition.as_ref().is_some_and(|partition| {
            partition.is_noticed && (member == partition.member) != (other == partition.member)
        });
        self.members[&other] && !is_separated
    }

    pub(super) fn storage_hangs(&self, member: u16) -> bool {
        self.partition
            .as_ref()
            .is_some_and(|partition| partition.storage_hangs && partition.member == member)
    }

    /// Whether the changes of a client reach a member.
    pub(super) fn hears(&self, member: u16, client: &str) -> bool {
        let Some(partition) = &self.partition else {
            return true;
        };
        let is_cut_off = match self.connections.get(client) {
            Some(connection) => connection.member == partition.member,
            None => partition.connections.iter().any(|id| id == client),
        };
        is_cut_off == (member == partition.member)
    }

    /// Calls `read` while the services are those that a member knows.
    pub(super) fn at_member<T>(&mut self, member: u16, read: impl FnOnce(&mut Self) -> T) -> T {
        let Some(partition) = &self.partition else {
            return read(self);
        };

        let mut known = self.services.clone();
        for (key, service) in &mut known {
            service.owners.retain(|id, _| self.hears(member, id));
            if let Some(replica) = partition.replicas.get(key) {
                let mut frozen = replica.owners.clone();
                frozen.retain(|id, _| !self.hears(member, id));
                service.owners.extend(frozen);
            }
            service.refresh(key);
        }

        let all = std::mem::replace(&mut self.services, known);
        let result = read(self);
        self.services = all;
        result
    }

    /// What the callers at a member get.
    pub fn ports_at(&mut self, member: u16, name: &str) -> Ports {
        self.at_member(member, |state| shown(&state.listed(name).into()))
    }

    /// The open connections that have registered in a service, each with its member.
    pub fn publishers(&self, name: &str) -> BTreeMap<String, u16> {
        let service = self.services.get(&key(name, "public"));
        self.connections
            .iter()
            .filter(|(id, _)| service.is_some_and(|service| service.owners.contains_key(*id)))
            .map(|(id, connection)| (id.clone(), connection.member))
            .collect()
    }

    /// The member of a connection that has subscribed to a service.
    pub fn member_of_subscriber(&self) -> Option<u16> {
        let subscriber = self
            .connections
            .values()
            .find(|connection| !connection.services.is_empty());
        subscriber.map(|connection| connection.member)
    }
}
