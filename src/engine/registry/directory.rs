//! Finds services by name.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::ServiceKey;

use crate::registry::Service;

/// The services of a group.
#[derive(Debug, Default)]
pub(super) struct GroupEntry {
    pub(super) names: BTreeMap<CompactString, Arc<Service>>,
    /// How many of them lists show.
    pub(super) listed: usize,
}

type NamespaceGroups = BTreeMap<CompactString, GroupEntry>;

/// Services by namespace, group and name, in order.
#[derive(Debug, Default)]
pub(super) struct Directory {
    namespaces: BTreeMap<CompactString, NamespaceGroups>,
}

impl Directory {
    pub(super) fn find(&self, key: &ServiceKey) -> Option<&Arc<Service>> {
        self.namespaces
            .get(&key.namespace)?
            .get(&key.group)?
            .names
            .get(&key.name)
    }

    pub(super) fn insert(&mut self, key: &ServiceKey, service: Arc<Service>) {
        let namespace = self.namespaces.entry(key.namespace.clone()).or_default();
        namespace
            .entry(key.group.clone())
            .or_default()
            .names
            .insert(key.name.clone(), service);
    }

    /// Removes a service. An empty group or namespace is removed, too.
    pub(super) fn remove(&mut self, key: &ServiceKey) {
        let Some(namespace) = self.namespaces.get_mut(&key.namespace) else {
            return;
        };
        let Some(group) = namespace.get_mut(&key.group) else {
            return;
        };
        group.names.remove(&key.name);
        if group.names.is_empty() {
            namespace.remove(&key.group);
        }
        if namespace.is_empty() {
            self.namespaces.remove(&key.namespace);
        }
    }

    /// Updates a group's count of listed services, after the service `key` became listed or
    /// unlisted.
    pub(super) fn count_listed(&mut self, key: &ServiceKey, listed: bool) {
        let group = self
            .namespaces
            .get_mut(&key.namespace)
            .and_then(|namespace| namespace.get_mut(&key.group));
        let group = group.expect("the service is in its group");
        group.listed = if listed {
            group.listed + 1
        } else {
            group.listed - 1
        };
    }

    /// The number of listed services in the namespace and group of this key. Its service name is
    /// ignored.
    pub(super) fn listed(&self, group: &ServiceKey) -> usize {
        let groups = self.namespaces.get(&group.namespace);
        groups
            .and_then(|groups| groups.get(&group.group))
            .map_or(0, |group| group.listed)
    }

    /// All services, listed or not, that sort after `key` by namespace, group and name. A scan uses
    /// this to continue after its last service, which need not exist any more.
    pub(super) fn services_after<'a>(
        &'a self,
        key: &'a ServiceKey,
    ) -> impl Iterator<Item = &'a Arc<Service>> + 'a {
        let namespaces = self
            .namespaces
            .range::<str, _>((Included(&*key.namespace), Unbounded));

        // Only the namespace and the group of the key are entered in the middle.
        namespaces.flat_map(move |(namespace, groups)| {
            let is_same_namespace = *namespace == key.namespace;
            let start = if is_same_namespace {
                Included(&*key.group)
            } else {
                Unbounded
            };
            let groups = groups.range::<str, _>((start, Unbounded));

            groups.flat_map(move |(name, group)| {
                let start = if is_same_namespace && *name == key.group {
                    Excluded(&*key.name)
                } else {
                    Unbounded
                };
                let services = group.names.range::<str, _>((start, Unbounded));
                services.map(|(_, service)| service)
            })
        })
    }

    /// The services with this name in any namespace and group. Searches at most `groups` groups in
    /// total.
    pub(super) fn named<'a>(
        &'a self,
        name: &'a str,
        groups: usize,
    ) -> impl Iterator<Item = &'a Arc<Service>> + 'a {
        let groups = self
            .namespaces
            .values()
            .flat_map(BTreeMap::values)
            .take(groups);
        groups.filter_map(|group| group.names.get(name))
    }

    /// The namespaces in which lists show a service.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &CompactString> {
        self.namespaces
            .iter()
            .filter(|(_, groups)| groups.values().any(|group| group.listed > 0))
            .map(|(id, _)| id)
    }

    /// The groups of a namespace, by name.
    pub(super) fn groups(&self, namespace: &str) -> Option<&NamespaceGroups> {
        self.namespaces.get(namespace)
    }

    /// The number of all services, including unlisted ones. Visits every group.
    pub(super) fn len(&self) -> usize {
        self.namespaces
            .values()
            .flat_map(BTreeMap::values)
            .map(|group| group.names.len())
            .sum()
    }
}
