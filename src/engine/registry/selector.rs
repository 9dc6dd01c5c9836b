//! Selectors of services: a subscriber gets the instances with the same labels, for example in the
//! same zone (Nacos `LabelSelector`). `docs/design/pushes.md` says where the labels come from.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_model::{ClientId, Instance, Selector};

use crate::registry::{
    ClientNo, Registry, Selection, ServiceNo, ServiceView, SharedPublisher, Views,
};

/// The most clients, services and instances that are searched for the labels of one consumer.
const SEARCHED: usize = 100;

/// Labels that instances shall have, with their values. Empty if any will do.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequiredLabels(Box<[(CompactString, CompactString)]>);

impl RequiredLabels {
    /// Looks up the value of each of `labels` in the first of `instances` that has the label. If
    /// any label has no value, the result is empty and requires nothing.
    pub(super) fn new<'a>(
        labels: &[CompactString],
        instances: impl IntoIterator<Item = &'a Instance>,
    ) -> Self {
        if labels.is_empty() {
            return Self::default();
        }
        let mut values = BTreeMap::new();
        for label in labels {
            values.insert(label.as_str(), None);
        }

        // One pass, because each search in metadata reads all of it.
        for instance in instances {
            for (key, value) in instance.metadata.iter() {
                if let Some(first_value) = values.get_mut(key) {
                    first_value.get_or_insert(value);
                }
            }
        }

        let mut pairs = Vec::with_capacity(values.len());
        for (label, value) in values {
            let Some(value) = value else {
                return Self::default();
            };
            pairs.push((label.into(), value.into()));
        }
        Self(pairs.into())
    }

    /// The approximate heap memory of the labels, for the budget of the cache of encoded lists.
    pub(super) fn bytes(&self) -> usize {
        self.0
            .iter()
            .map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len())
            .sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl ServiceView {
    /// The metadata keys that the service's selector compares between a consumer and the instances.
    /// Empty without a label selector.
    pub(super) fn common_labels(&self) -> &[CompactString] {
        match self.record.as_ref().map(|record| &record.metadata.selector) {
            Some(Selector::Label { labels, .. }) => labels,
            Some(Selector::None) | None => &[],
        }
    }
}

impl Views {
    /// Sets the labels of `selection` to the consumer's own values of those that the service's
    /// selector compares. They come from the instances that the consumer publishes in
    /// `namespace`, which is that of the service. If a label is missing, none is required. Without a
    /// selector, returns `selection` unchanged.
    pub(crate) fn select_for(
        &self,
        consumer: &ClientId,
        namespace: &str,
        service: &ServiceView,
        selection: Selection,
    ) -> Selection {
        let label_names = service.common_labels();
        if label_names.is_empty() {
            return selection;
        }

        let published = self.publications_of(consumer, namespace);
        let instances = published
            .iter()
            .flat_map(|publisher| publisher.instances())
            .take(SEARCHED);
        // If the consumer lacks one of the labels, none is required, so it gets all instances.
        let labels = RequiredLabels::new(label_names, instances);
        Selection {
            labels,
            ..selection
        }
    }

    /// The publications from which a consumer's labels are read: its own, and then those of HTTP
    /// and persistent clients with its IP. At most [`SEARCHED`]. Only those in `namespace` count,
    /// because the writers of any namespace can register any IP.
    fn publications_of(&self, consumer: &ClientId, namespace: &str) -> Vec<SharedPublisher> {
        let index = self.index.read();
        let own = index.clients.get(consumer);

        // Clients are sorted by id, and the ids of HTTP and persistent clients begin with `ip:`.
        let (ip, _) = consumer.host_port();
        let prefix = ClientId::from(format!("{ip}:").as_str());
        let neighbours = index
            .clients
            .range(prefix.clone()..)
            .take_while(|(id, _)| id.as_str().starts_with(prefix.as_str()))
            // The prefix also matches longer IPv6 addresses.
            .filter(|(id, _)| id.host_port().0 == ip)
            .map(|(_, client)| client);

        let mut publications = Vec::new();
        for client in own.into_iter().chain(neighbours).take(SEARCHED) {
            let services: Vec<ServiceNo> = client.lock().publishes.iter().take(SEARCHED).collect();
            for service_no in services {
                if let Some(service) = index.service(service_no)
                    && service.key.namespace == namespace
                    && let Some(publisher) = service.lock().publications.get(&client.number)
                {
                    publications.push(publisher.clone());
                }
                if publications.len() == SEARCHED {
                    return publications;
                }
            }
        }
        publications
    }
}

impl Registry {
    /// Updates the set of services with a selector, after a setting of `service` changed.
    pub(super) fn update_selector_index(&mut self, service: ServiceNo) {
        if self.service(service).lock().common_labels().is_empty() {
            self.selecting.remove(&service);
        } else {
            self.selecting.insert(service);
        }
    }

    /// The services with a selector that a client subscribes to. It gets other instances there if
    /// its own labels change. Empty once the client has disconnected, so that removing its
    /// publications does not scan its subscriptions for each of them.
    pub(crate) fn subscriptions_with_selector(&self, client: ClientNo) -> Vec<ServiceNo> {
        if self.selecting.is_empty() {
            return Vec::new();
        }
        let Some(client) = self.clients.get(client.0 as usize) else {
            return Vec::new();
        };
        if self.connected(&client.id) != Ok(client.number) {
            return Vec::new();
        }

        // Intersect the two sets by going through the smaller one.
        let subscribes = client.lock().subscribes.clone();
        if subscribes.len() < self.selecting.len() {
            subscribes
                .iter()
                .filter(|service| self.selecting.contains(service))
                .collect()
        } else {
            self.selecting
                .iter()
                .copied()
                .filter(|service| subscribes.contains(*service))
                .collect()
        }
    }
}
