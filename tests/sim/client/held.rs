//! The list of a service that a subscriber has. Like SDKs, it keeps the list with the newest
//! timestamp, also after it reconnects.

use bytes::Bytes;
use roster_model::Millis;
use serde::Deserialize;

use crate::{client::Subscribing, event::List};

#[derive(Clone, Debug)]
pub struct Held {
    /// The host that sent the list.
    pub host: usize,
    pub stamp: Millis,
    pub hosts: Bytes,
    /// Address and revision of each instance.
    pub entries: Vec<(String, u16, u32)>,
    /// Whether the last list that the client ignored for it came from a node that could not follow
    /// the clock of this one.
    pub is_out_of_reach: bool,
}

#[derive(Deserialize)]
struct Shown {
    ip: String,
    port: u16,
    weight: f64,
}

/// The addresses in an encoded list, with their revisions.
pub fn entries(hosts: &[u8]) -> Vec<(String, u16, u32)> {
    let shown: Vec<Shown> = serde_json::from_slice(hosts).expect("a list of hosts");
    shown
        .into_iter()
        .map(|one| (one.ip, one.port, one.weight as u32))
        .collect()
}

impl Subscribing {
    /// Replaces the list if this one is newer. Returns the old one.
    pub fn offer(&mut self, host: usize, list: &List) -> Offer {
        match &self.held {
            Some(held) if held.stamp > list.stamp => Offer::Older(held.host, held.stamp),
            Some(held) if held.stamp == list.stamp && held.hosts != list.hosts => {
                Offer::Equal(held.host, held.stamp)
            }
            _ => {
                let entries = entries(&list.hosts);
                let held = Held {
                    host,
                    stamp: list.stamp,
                    hosts: list.hosts.clone(),
                    entries,
                    is_out_of_reach: false,
                };
                Offer::Taken(self.held.replace(held))
            }
        }
    }
}

/// What the client did with a list.
#[derive(Debug)]
pub enum Offer {
    Taken(Option<Held>),
    /// It ignored the list, because it has a newer one.
    Older(usize, Millis),
    /// The timestamp is the same, but the list is another one. Some SDKs keep the old one, and some
    /// take the new one.
    Equal(usize, Millis),
}
