//! `GET /roster/v1/services/instances`: the instances of a service for operators, in pages: also
//! disabled ones, and where each comes from.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roster_api::http::{Api, ApiError, ApiResult, context::Context};
use roster_engine::{
    membership::Cluster,
    node::{Input, NodeError, Reply},
    registry::{ServiceView, address},
};
use roster_model::{
    Address, ClientId, Incarnation, Instance, PublicationId, ServiceKey, numeric_order,
};
use roster_ops::losses::Departure;
use roster_schema::{
    ErrorCode, Host, InstanceDetail, InstancePage, InstancePageParams, InstanceTotals,
    LostInstance, SortOrder,
};
use roster_wire::SelectorJson;

use crate::{resolve, transcode};

/// The most instances on a page, and the default.
const MAX_PAGE_SIZE: usize = 1_000;
const DEFAULT_PAGE_SIZE: usize = 100;

/// An instance on the page, with its publisher.
struct PagedInstance {
    client: ClientId,
    instance: Instance,
    address: Address,
}

/// Which instances a request asks for.
struct InstancePageFilter<'a> {
    /// Texts of which `ip:port` must contain one. Empty for all instances.
    address_parts: Vec<&'a str>,
    /// The number of the page, from 1.
    page: usize,
    page_size: usize,
    /// Without an order, unhealthy instances come first.
    order: Option<SortOrder>,
}

/// The instances of one page, and the numbers of those around it.
struct SelectedInstances {
    on_page: Vec<PagedInstance>,
    /// The number of instances that match the filter, on all pages.
    matching: usize,
    totals: InstanceTotals,
}

impl<'a> InstancePageFilter<'a> {
    fn parse(params: &'a InstancePageParams) -> ApiResult<Self> {
        let parts = params.address.split(',').map(str::trim);
        Ok(Self {
            address_parts: parts.filter(|part| !part.is_empty()).collect(),
            page: params.page.parse_positive_or(1)?,
            page_size: params
                .page_size
                .parse_positive_or(DEFAULT_PAGE_SIZE)?
                .min(MAX_PAGE_SIZE),
            order: params
                .sort
                .parse_order(&["address", "state", "weight", "registered"])?,
        })
    }

    fn matches(&self, ip: &str, port: u16) -> bool {
        if self.address_parts.is_empty() {
            return true;
        }
        let address = format!("{ip}:{port}");
        self.address_parts.iter().any(|part| address.contains(part))
    }

    /// Counts all instances of a service, and picks those of the page. Unhealthy ones come first.
    fn select(&self, view: &ServiceView) -> SelectedInstances {
        let mut instances = Vec::from_iter(view.visible());
        let mut totals = InstanceTotals::default();
        for (_, instance) in &instances {
            totals.instance_count += 1;
            totals.healthy_count += usize::from(instance.healthy);
            totals.enabled_count += usize::from(instance.enabled);
            totals.callable_count += usize::from(instance.is_callable());
        }

        instances.retain(|(_, instance)| self.matches(&instance.ip, instance.port));
        // Unhealthy instances come first, because `false` sorts before `true`.
        instances.sort_by_cached_key(|(_, instance)| {
            (instance.healthy, numeric_order(&instance.ip, instance.port))
        });
        if let Some(order) = &self.order {
            order.sort(&mut instances, |(_, instance)| {
                let value = sort_value(&order.column, view, instance);
                (
                    value,
                    numeric_order(&instance.ip, instance.port),
                    instance.ip.clone(),
                )
            });
        }
        let matching = instances.len();

        let skipped = (self.page - 1).saturating_mul(self.page_size);
        let mut on_page = Vec::new();
        for (client, instance) in instances.into_iter().skip(skipped).take(self.page_size) {
            on_page.push(PagedInstance {
                client: client.clone(),
                address: address(&instance),
                instance: instance.into_owned(),
            });
        }

        SelectedInstances {
            on_page,
            matching,
            totals,
        }
    }

    /// Picks the lost instances to show, each with its reason. Only the first page has them.
    fn select_lost(&self, lost: Vec<(Departure, String)>) -> Vec<LostInstance> {
        if self.page > 1 {
            return Vec::new();
        }

        let mut missing = Vec::new();
        for (Departure { address, wall, .. }, message) in lost {
            if self.matches(&address.ip, address.port) {
                missing.push(LostInstance {
                    ip: address.ip,
                    port: address.port,
                    cluster_name: address.cluster,
                    lost_at: wall,
                    message,
                });
            }
        }

        missing.sort_by_cached_key(|instance| numeric_order(&instance.ip, instance.port));
        missing.truncate(self.page_size);
        missing
    }
}

/// The value by which an instance is sorted in a column. Equal values are sorted by address.
fn sort_value(column: &str, view: &ServiceView, instance: &Instance) -> u64 {
    match column {
        "state" if instance.enabled => 1 + u64::from(instance.healthy),
        // The bits of numbers without a sign have the same order as the numbers.
        "weight" => instance.weight.abs().to_bits(),
        "registered" => view
            .publisher_at(&address(instance))
            .map_or(0, |publisher| publisher.publication.published.0),
        _ => 0,
    }
}

/// `GET /roster/v1/services/instances`: one page of a service's instances, including disabled ones,
/// the unhealthy ones first. `address` keeps those whose `ip:port` contains one of its
/// comma-separated texts, but the totals count all. On the first page, `missing` has the instances
/// that the service lost.
pub(crate) async fn list(context: &Context, params: InstancePageParams) -> ApiResult<InstancePage> {
    let api = &context.api;
    let service = resolve::known_service(context, &params.service).await?;
    let filter = InstancePageFilter::parse(&params)?;

    // A service that has vanished is still shown while it has lost instances.
    let mut lost = api.lost_instances(&service, context.language()).await?;
    let view = match api.service(&service)? {
        Some((_, view)) if view.listed => view,
        _ if !lost.is_empty() => ServiceView::empty(),
        _ => {
            return Err(ApiError::not_found(ErrorCode::ServiceNotFound)
                .with("service", service.full_name()));
        }
    };
    // Instances that are back are not missing.
    lost.retain(|(departure, _)| view.instance(&departure.address).is_none());

    let selected = filter.select(&view);
    let not_checked = api.not_checked(&view);
    let cluster = api.cluster();
    let owners = find_owners(api, &service, &selected.on_page)?;
    let mut instances = Vec::new();
    for paged in &selected.on_page {
        instances.push(instance_detail(
            &service,
            &view,
            &cluster,
            &owners,
            &not_checked,
            paged,
        ));
    }

    let detail = view.detail();
    Ok(InstancePage {
        namespace: service.namespace.clone(),
        group: service.group.clone(),
        service: service.name.clone(),
        ephemeral: detail.ephemeral,
        protect_threshold: detail.metadata.protect_threshold,
        metadata: detail.metadata.metadata.to_map(),
        selector: transcode(&SelectorJson(&detail.metadata.selector)),
        totals: InstanceTotals {
            lost_count: lost.len(),
            not_checked_count: not_checked.len(),
            ..selected.totals
        },
        count: selected.matching,
        page_no: filter.page,
        page_size: filter.page_size,
        instances,
        lost: filter.select_lost(lost),
    })
}

/// An instance with the details for operators: probe status, drain, client, registration time and
/// owning node.
fn instance_detail(
    service: &ServiceKey,
    view: &ServiceView,
    cluster: &Cluster,
    owners: &BTreeMap<&ClientId, Incarnation>,
    not_checked: &BTreeSet<Address>,
    paged: &PagedInstance,
) -> InstanceDetail {
    let PagedInstance {
        client,
        instance,
        address,
    } = paged;
    let is_ephemeral = !client.is_persistent();
    let status = view.status_at(address);
    let published_at = view
        .publisher_at(address)
        .map(|publisher| publisher.publication.published)
        .unwrap_or_default();

    InstanceDetail {
        host: Host::new(service, instance, is_ephemeral),
        health_message: status.map(|status| status.reason.clone()),
        health_changed_at: status.map(|status| status.since.millis()),
        not_checked: not_checked.contains(address),
        drained: view.is_drained(address),
        in_maintenance: view.maintenance_at(address).is_some(),
        client: client.as_str().into(),
        registered_at: is_ephemeral.then_some(published_at.millis()),
        node: owners
            .get(client)
            .and_then(|owner| main_address(cluster, *owner))
            .map(Into::into),
    }
}

/// The main address of a node. None if it is no member any more.
fn main_address(cluster: &Cluster, owner: Incarnation) -> Option<&str> {
    if owner.node == cluster.this.node {
        return Some(&cluster.address);
    }
    let is_owner = |peer: &&roster_engine::membership::Peer| {
        peer.incarnation
            .is_some_and(|incarnation| incarnation.node == owner.node)
    };
    cluster
        .peers
        .iter()
        .find(is_owner)
        .map(|peer| peer.address.as_str())
}

/// Asks the engine which node owns each client's publication of `service`, for the clients of
/// `instances`. Clients of persistent instances have no owner, and are left out.
fn find_owners<'a>(
    api: &Api,
    service: &ServiceKey,
    instances: &'a [PagedInstance],
) -> Result<BTreeMap<&'a ClientId, Incarnation>, NodeError> {
    let service = Arc::new(service.clone());
    let mut owners = BTreeMap::new();
    for PagedInstance { client, .. } in instances {
        if client.is_persistent() || owners.contains_key(client) {
            continue;
        }

        let request = Input::State(PublicationId {
            client: client.clone(),
            service: service.clone(),
        });
        if let Reply::State(Some(state)) = api.connections.runtime().handle(request)? {
            owners.insert(client, state.owner);
        }
    }
    Ok(owners)
}
