//! The hosts in maintenance, and the page of all that callers do not get.

use askama::Template;
use roster_engine::acl::OperationId;
use roster_model::HostKey;
use roster_schema::{
    DisabledInstance, DisabledListParams, HostMaintenance, ServiceName, endpoints,
};

use crate::{
    frame::{Frame, Section},
    links,
    page_context::{PageContext, PageError, PageResult},
    widgets::{Badge, Texts},
};

/// A row of `templates/maintenance.html`.
pub(super) struct MaintenanceRow {
    pub(super) host: HostMaintenance,
    pub(super) may_end: bool,
}

/// Whether the visitor may begin and end the maintenance of hosts in a namespace.
pub(super) fn may_drain_hosts(context: &PageContext, namespace: &str) -> bool {
    let any_host = HostKey::new(namespace, "");
    context
        .principal
        .filter(OperationId::DrainHost, any_host)
        .is_some()
}

fn maintenance_rows(context: &PageContext, hosts: Vec<HostMaintenance>) -> Vec<MaintenanceRow> {
    let mut rows = Vec::new();
    for host in hosts {
        let may_end = may_drain_hosts(context, &host.namespace);
        rows.push(MaintenanceRow { host, may_end });
    }
    rows
}

/// Reads the maintenance of one host, in all namespaces that the visitor may see.
pub(super) async fn read_maintenance(
    context: &PageContext,
    ip: &str,
) -> Result<Vec<MaintenanceRow>, PageError> {
    let params = DisabledListParams {
        ip: ip.into(),
        ..Default::default()
    };
    let list = context
        .ask(endpoints::LIST_DISABLED_INSTANCES, &params)
        .await?;
    Ok(maintenance_rows(context, list.hosts))
}

/// An instance that callers do not get, and why.
struct DisabledRow {
    service: ServiceName,
    /// Its IP address and port.
    address: String,
    /// The page with its history.
    href: String,
    cluster: String,
    state: Badge,
}

impl DisabledRow {
    fn new(context: &PageContext, instance: DisabledInstance) -> Self {
        let state = if instance.in_maintenance {
            context.t("in-maintenance")
        } else if instance.drained {
            context.t("drained")
        } else {
            context.t("disabled")
        };
        let service = ServiceName {
            namespace: instance.namespace,
            group: instance.group,
            name: instance.service,
        };

        Self {
            address: links::address(&instance.ip, instance.port),
            href: links::instance(&service, &instance.ip, instance.port),
            cluster: instance.cluster.into(),
            state: Badge::idle(state),
            service,
        }
    }
}

#[derive(Template)]
#[template(path = "disabled.html")]
struct DisabledPage<'a> {
    frame: Frame<'a>,
    maintenance: Vec<MaintenanceRow>,
    instances: Vec<DisabledRow>,
    is_truncated: bool,
}

/// `GET /console/disabled?namespace=&page=`: the hosts in maintenance, and the instances that are
/// disabled, drained or in maintenance.
pub(super) async fn show(context: &PageContext) -> PageResult {
    let params = DisabledListParams {
        namespace: context.namespace().into(),
        ..Default::default()
    };
    let list = context
        .ask(endpoints::LIST_DISABLED_INSTANCES, &params)
        .await?;

    let instances = list.instances.into_iter();
    let page = DisabledPage {
        frame: context.frame(Section::Services, context.t("disabled-instances")),
        maintenance: maintenance_rows(context, list.hosts),
        instances: instances
            .map(|instance| DisabledRow::new(context, instance))
            .collect(),
        is_truncated: list.truncated,
    };
    Ok(page.render()?)
}
