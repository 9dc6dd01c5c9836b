//! The names that an xDS client subscribes to, and the versions that it has. Both variants of the
//! protocol use this.

use std::collections::{BTreeMap, BTreeSet};

use compact_str::CompactString;
use roster_model::limits;

use crate::xds::resource::ResourceType;

/// The memory of a name beside its text: its entries in the maps of the stream and of its watches.
const NAME_OVERHEAD: usize = 256;
/// So many of these entries have a copy of the text.
const NAME_COPIES: usize = 4;

/// The subscription to resources of one type.
#[derive(Debug, Default)]
pub struct XdsSubscription {
    /// Each name, with the version that the client has. None if it must get an answer.
    names: BTreeMap<CompactString, Option<u64>>,
    /// The total length of `names`.
    name_bytes: usize,
    /// Names that may have changed since the last response.
    due: BTreeSet<CompactString>,
    /// Whether the client wants everything. Only Envoy asks for that, and only for clusters.
    pub(super) is_wildcard: bool,
    /// The number of the last response. 0 before the first one.
    pub(super) last_nonce: u64,
    /// Whether a response must follow, even an empty one.
    pub(super) needs_response: bool,
    /// The last change of each name for which the watches of the registry are not updated yet.
    name_changes: BTreeMap<CompactString, NameChange>,
}

/// How the subscription to one name has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameChange {
    Subscribed,
    Unsubscribed,
}

/// The client asks for too many names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "one stream may have {count} names of {bytes} bytes in all",
    count = limits::XDS_NAMES,
    bytes = limits::XDS_NAME_BYTES
)]
pub struct TooManyNamesError;

impl XdsSubscription {
    /// Replaces the subscribed names by those of a state-of-the-world request, and marks new ones
    /// as due. The request is ignored unless its `nonce` is that of the last response, or it is a
    /// first request. A first request without names subscribes to everything, except for
    /// endpoints.
    pub fn set(
        &mut self,
        kind: ResourceType,
        nonce: &str,
        names: Vec<String>,
    ) -> Result<(), TooManyNamesError> {
        // Some clients begin a new stream with the last nonce of their old one.
        let is_first = nonce.is_empty() || self.last_nonce == 0;
        let is_stale = !is_first && nonce != self.last_nonce.to_string();
        if is_stale {
            // The request crossed a newer response, which the client will answer too.
            return Ok(());
        }
        if is_first && names.is_empty() && kind != ResourceType::Endpoints {
            self.is_wildcard = true;
        }

        // A request with the same names is only an ack.
        let mut requested = BTreeSet::new();
        requested.extend(names.into_iter().map(CompactString::from));
        if !is_first && requested.iter().eq(self.names.keys()) {
            return Ok(());
        }

        // The node has added the names of a wildcard subscription, so the client does not repeat
        // them.
        if !self.is_wildcard {
            self.remove_all_except(&requested);
        }

        // A first request is always answered, with all its names. Later ones get only new names.
        for name in requested {
            if is_first {
                self.subscribe_anew(name)?;
            } else {
                self.subscribe(name)?;
            }
        }
        self.needs_response |= is_first;
        Ok(())
    }

    /// Unsubscribes from each name that is not in `requested`.
    fn remove_all_except(&mut self, requested: &BTreeSet<CompactString>) {
        let dropped = self.names.keys().filter(|name| !requested.contains(*name));
        for name in dropped.cloned().collect::<Vec<_>>() {
            self.remove(&name);
        }
    }

    /// Subscribes to a resource that the client does not have, unless it is subscribed already.
    pub(super) fn subscribe(&mut self, name: CompactString) -> Result<(), TooManyNamesError> {
        self.resume(name, None)
    }

    /// Subscribes to a resource and has it sent, even if it is subscribed already.
    pub(super) fn subscribe_anew(&mut self, name: CompactString) -> Result<(), TooManyNamesError> {
        self.insert(name, None)
    }

    /// Subscribes to a resource of which the client may have a version from an earlier stream,
    /// unless it is subscribed already.
    pub(super) fn resume(
        &mut self,
        name: CompactString,
        client_version: Option<u64>,
    ) -> Result<(), TooManyNamesError> {
        if self.has(&name) {
            return Ok(());
        }
        self.insert(name, client_version)
    }

    /// Stores a name with the version that the client has, and marks it as due. Fails if the limit
    /// on the number of names or on their total length is reached.
    fn insert(
        &mut self,
        name: CompactString,
        version: Option<u64>,
    ) -> Result<(), TooManyNamesError> {
        if !self.has(&name) {
            let name_bytes = self.name_bytes + name.len();
            if self.names.len() >= limits::XDS_NAMES || name_bytes > limits::XDS_NAME_BYTES {
                return Err(TooManyNamesError);
            }
            self.name_bytes = name_bytes;
        }

        self.names.insert(name.clone(), version);
        self.name_changes
            .insert(name.clone(), NameChange::Subscribed);
        self.due.insert(name);
        Ok(())
    }

    /// Unsubscribes from a name.
    pub(super) fn remove(&mut self, name: &str) {
        if self.names.remove(name).is_some() {
            self.name_bytes -= name.len();
        }
        self.due.remove(name);
        self.name_changes
            .insert(name.into(), NameChange::Unsubscribed);
    }

    /// Takes the names that were added or removed since the last call.
    pub(super) fn take_name_changes(&mut self) -> BTreeMap<CompactString, NameChange> {
        std::mem::take(&mut self.name_changes)
    }

    /// Marks a subscribed name as due, because its resource may have changed.
    pub(super) fn changed(&mut self, name: &str) {
        if self.names.contains_key(name) {
            self.due.insert(name.into());
        }
    }

    /// Clears the due names, because the caller sends a response with all resources.
    pub(super) fn answer_all(&mut self) {
        self.due.clear();
    }

    /// About the memory that the names take in the node.
    pub(super) fn memory_bytes(&self) -> usize {
        self.names.len() * NAME_OVERHEAD + self.name_bytes * NAME_COPIES
    }

    /// Whether the client subscribes to this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    /// The names that the client subscribes to.
    pub(super) fn names(&self) -> impl Iterator<Item = &CompactString> {
        self.names.keys()
    }

    /// Whether a response may be needed: a request still needs an answer, or a subscribed resource
    /// is new or may have changed.
    pub(super) fn is_due(&self) -> bool {
        self.needs_response || !self.due.is_empty()
    }

    /// Takes the next name that may have changed, with the version that the client has.
    pub fn take_due(&mut self) -> Option<(CompactString, Option<u64>)> {
        let name = self.due.pop_first()?;
        let version = *self.names.get(&name)?;
        Some((name, version))
    }

    /// Records that this version of a resource is sent to the client.
    pub(super) fn sent(&mut self, name: &str, version: u64) {
        if let Some(known) = self.names.get_mut(name) {
            *known = Some(version);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(asked: &mut XdsSubscription, nonce: &str, names: &[&str]) -> Vec<CompactString> {
        asked
            .set(
                ResourceType::Endpoints,
                nonce,
                names.iter().map(ToString::to_string).collect(),
            )
            .expect("few");
        std::iter::from_fn(|| asked.take_due())
            .map(|(name, _)| name)
            .collect()
    }

    #[test]
    fn only_new_names_get_an_answer() {
        let mut asked = XdsSubscription::default();
        assert_eq!(set(&mut asked, "", &["a"]), ["a"]);
        asked.last_nonce = 3;
        assert!(set(&mut asked, "3", &["a"]).is_empty(), "an ack");
        assert!(
            set(&mut asked, "2", &["a", "b"]).is_empty(),
            "a newer response is under way"
        );
        // grpc-js rejects a response and asks for another name in one request.
        assert_eq!(set(&mut asked, "3", &["a", "b"]), ["b"]);
        assert!(set(&mut asked, "3", &["b"]).is_empty());
        assert_eq!(
            set(&mut asked, "3", &["a", "b"]),
            ["a"],
            "also if it is the same as before"
        );
        assert_eq!(
            set(&mut asked, "", &["a", "b"]),
            ["a", "b"],
            "a new stream may repeat everything"
        );
    }

    #[test]
    fn a_full_subscription_may_repeat_its_names() {
        let mut asked = XdsSubscription::default();
        let name = CompactString::from("a".repeat(limits::XDS_NAME_BYTES));
        assert!(asked.subscribe_anew(name.clone()).is_ok() && asked.subscribe_anew(name).is_ok());
        assert!(asked.subscribe_anew("b".into()).is_err());
    }

    #[test]
    fn only_the_first_request_can_ask_for_everything() {
        let mut asked = XdsSubscription::default();
        asked
            .set(ResourceType::Cluster, "", Vec::new())
            .expect("few");
        assert!(asked.is_wildcard && asked.needs_response);
        let mut asked = XdsSubscription::default();
        asked
            .set(ResourceType::Cluster, "", vec!["a".into()])
            .expect("few");
        asked.last_nonce = 1;
        asked
            .set(ResourceType::Cluster, "1", Vec::new())
            .expect("few");
        assert!(
            !asked.is_wildcard && asked.names().next().is_none(),
            "none any more"
        );
    }

    #[test]
    fn an_ack_keeps_the_names_of_a_wildcard_subscription() {
        let mut asked = XdsSubscription::default();
        asked
            .set(ResourceType::Cluster, "", Vec::new())
            .expect("few");
        asked.subscribe("a".into()).expect("few");
        asked.last_nonce = 1;
        asked
            .set(ResourceType::Cluster, "1", Vec::new())
            .expect("few");
        assert!(asked.has("a"));
    }

    #[test]
    fn the_length_of_all_names_is_limited() {
        let mut asked = XdsSubscription::default();
        let long = CompactString::from("a".repeat(limits::XDS_NAME_BYTES));
        asked.subscribe(long.clone()).expect("fits");
        assert_eq!(asked.subscribe("b".into()), Err(TooManyNamesError));
        asked.remove(&long);
        assert_eq!(asked.subscribe("b".into()), Ok(()));
    }

    #[test]
    fn the_number_of_names_is_limited() {
        let mut asked = XdsSubscription::default();
        let names = (0..=limits::XDS_NAMES)
            .map(|number| number.to_string())
            .collect();
        assert_eq!(
            asked.set(ResourceType::Endpoints, "", names),
            Err(TooManyNamesError)
        );
    }
}
