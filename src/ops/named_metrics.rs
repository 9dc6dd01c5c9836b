//! The gauges whose labels name namespaces and services.
//!
//! A scrape needs no login, so it gets only the names that its sender may read. All that is left
//! out, for that reason or because of a limit, is counted in a series without these labels. So the
//! sum of a gauge is the same for each sender.

use roster_auth::Principal;
use roster_engine::{
    NamespaceCounts,
    acl::{AccessTarget, OperationId, ResourcePath},
};
use roster_model::{ServiceKey, limits};
use roster_runtime::metrics::{GaugeText, names};

use crate::Ops;

/// Decides which names a scrape shows. Without a principal it shows none.
#[derive(Clone, Copy)]
pub(crate) struct NameFilter<'a>(Option<&'a Principal>);

impl NameFilter<'_> {
    pub(crate) fn shows_service(self, service: &ServiceKey) -> bool {
        self.0.is_some_and(|reader| reader.may_read(service))
    }

    /// A number about a whole namespace needs the permission to read all its services.
    pub(crate) fn shows_services_of(self, namespace: &str) -> bool {
        let services = AccessTarget::Services(ResourcePath::namespace(namespace));
        self.allows(OperationId::ListServices, services)
    }

    fn shows_configs_of(self, namespace: &str) -> bool {
        let configs = AccessTarget::Configs(ResourcePath::namespace(namespace));
        self.allows(OperationId::ListConfigs, configs)
    }

    fn allows(self, operation: OperationId, target: AccessTarget) -> bool {
        self.0
            .is_some_and(|reader| reader.filter(operation, target).is_some())
    }
}

/// A gauge with a series for each of the first namespaces that `shows` accepts, and one for the rest.
fn render_by_namespace(
    name: &'static str,
    counts: &NamespaceCounts,
    shows: impl Fn(&str) -> bool,
) -> String {
    let mut gauge = GaugeText::new(name);
    let mut rest = counts.total();
    for (namespace, count) in counts.iter().take(limits::LISTED_NAMESPACES) {
        if shows(namespace.as_str()) {
            gauge.sample(&[("namespace", namespace.as_str())], count);
            rest -= count;
        }
    }

    gauge.sample(&[], rest);
    gauge.into_text()
}

impl Ops {
    /// Renders the gauges of limits, namespaces and losses in the text format of Prometheus, with
    /// the names that `reader` may read. `None` gets no names.
    pub fn render_named_metrics(&self, reader: Option<&Principal>) -> String {
        let filter = NameFilter(reader);
        let stats = self.connections.runtime().namespace_stats();

        let mut page = self.render_limit_usage();
        for (name, counts) in [
            (names::SERVICES, &stats.sizes.services),
            (names::INSTANCES, &stats.sizes.distinct_instances),
            (names::SUBSCRIPTIONS, &stats.sizes.subscribers),
        ] {
            page.push_str(&render_by_namespace(name, counts, |namespace| {
                filter.shows_services_of(namespace)
            }));
        }
        page.push_str(&render_by_namespace(
            names::CONFIGS,
            &stats.configs,
            |namespace| filter.shows_configs_of(namespace),
        ));

        if self.recorder.is_some() {
            let losses = self.sampled_losses.lock().clone();
            page.push_str(&losses.render(filter));
        }
        page
    }
}
