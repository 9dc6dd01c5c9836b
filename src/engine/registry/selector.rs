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
        let mut values: BTreeMap<&str, Option<&str>> =
            labels.iter().map(|label| (label.as_str(), None)).collect();
        // One pass, because each search in metadata reads all of it.
        for (key, value) in instances
            .into_iter()
            .take_while(|_| !labels.is_empty())
            .flat_map(|instance| instance.metadata.iter())
        {
            if let Some(found) = values.get_mut(key) {
                found.get_or_insert(value);
            }
        }
        let pairs: Option<_> = values
            .into_iter()
            .map(|(label, value)| Some((label.into(), value?.into())))
            .collect();
        Self(pairs.unwrap_or_default())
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
    /// selector compares. They come from the instances that the consumer publishes; if one is
    /// missing, no label is required. Without a selector, returns `selection` unchanged.
    pub(crate) fn select_for(
        &self,
        consumer: &ClientId,
        service: &ServiceView,
        selection: Selection,
    ) -> Selection {
        let labels = service.common_labels();
        if labels.is_empty() {
            return selection;
        }
        let published = self.publications_of(consumer);
        let instances = published
            .iter()
            .flat_map(|publisher| publisher.instances())
            .take(SEARCHED);
        // No instance has a label in common with a consumer without labels, so it gets all of them.
        let labels = RequiredLabels::new(labels, instances);
        Selection {
            labels,
            ..selection
        }
    }

    /// The publications from which a consumer's labels are read: its own, and then those of HTTP
    /// and persistent clients with its IP. At most [`SEARCHED`].
    fn publications_of(&self, consumer: &ClientId) -> Vec<SharedPublisher> {
        let index = self.index.read();
        let (ip, _) = consumer.host_port();
        let first = ClientId::from(format!("{ip}:").as_str());
        let neighbours = index
            .clients
            .range(first.clone()..)
            .take_while(|(id, _)| id.as_str().starts_with(first.as_str()));
        let neighbours = neighbours
            .filter(|(id, _)| id.host_port().0 == ip)
            .map(|(_, client)| client);
        let clients = index
            .clients
            .get(consumer)
            .into_iter()
            .chain(neighbours)
            .take(SEARCHED);
        let published = clients.flat_map(|client| {
            let services: Vec<ServiceNo> = client.lock().publishes.iter().take(SEARCHED).collect();
            let services = services
                .into_iter()
                .filter_map(|service| index.service(service));
            services.filter_map(|service| service.lock().publications.get(&client.number).cloned())
        });
        published.take(SEARCHED).collect()
    }
}

impl Registry {
    /// Updates the set of services with a selector, after a setting of `service` changed.
    pub(super) fn note_selector(&mut self, service: ServiceNo) {
        if self.service(service).lock().common_labels().is_empty() {
            self.selecting.remove(&service);
        } else {
            self.selecting.insert(service);
        }
    }

    /// The services with a selector that a client subscribes to. It gets other instances there if
    /// its own labels change. Empty once the client has disconnected, so that removing its
    /// publications does not scan its subscriptions for each of them.
    pub(crate) fn selecting(&self, client: ClientNo) -> Vec<ServiceNo> {
        let Some(client) = self
            .clients
            .get(client.0 as usize)
            .filter(|_| !self.selecting.is_empty())
        else {
            return Vec::new();
        };
        if self.connected(&client.id) != Ok(client.number) {
            return Vec::new();
        }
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
