//! `GET /roster/v1/services/instances`: the instances of a service for operators, in pages: also
//! disabled ones, and where each comes from.

use std::{collections::BTreeMap, sync::Arc};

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
    ErrorCode, Host, InstanceDetail, InstancePage, InstanceTotals, MissingInstance,
};
use roster_wire::SelectorJson;

use crate::{
    http::{Api, ApiError, ApiResult, bad_request, context::Context, params::Params},
    native::transcode,
};

/// The most instances on a page, and the default.
const MAX_PAGE_SIZE: usize = 1_000;
const DEFAULT_PAGE_SIZE: usize = 100;

/// An instance on the page, with its publisher.
struct PagedInstance {
    client: ClientId,
    instance: Instance,
    address: Address,
}

/// Parses the parameter `name`, with `default` if it is missing or empty. Fails unless it is a
/// positive integer.
fn number(params: &Params, name: &str, default: usize) -> Result<usize, ApiError> {
    match params.text(name) {
        "" => Ok(default),
        text => match text.parse() {
            Ok(number) if number > 0 => Ok(number),
            _ => Err(bad_request(format!(
                "{name} must be a number from 1, not '{text}'"
            ))),
        },
    }
}

/// `GET /roster/v1/services/instances`: one page of a service's instances, including disabled ones,
/// the unhealthy ones first. `address` keeps those whose `ip:port` contains one of its
/// comma-separated texts, but the totals count all. On the first page, `missing` has the instances
/// that the service lost.
pub(crate) async fn list(context: &Context) -> ApiResult<InstancePage> {
    let Context { api, params, .. } = context;
    let service = context.service_in_query()?;
    let wanted: Vec<&str> = params
        .text("address")
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .collect();
    let is_wanted = |ip: &str, port| {
        wanted.is_empty()
            || wanted
                .iter()
                .any(|part| format!("{ip}:{port}").contains(part))
    };
    let page = number(params, "pageNo", 1)?;
    let size = number(params, "pageSize", DEFAULT_PAGE_SIZE)?.min(MAX_PAGE_SIZE);
    let mut lost = api.lost_instances(&service, context.language()).await?;
    let found = api
        .service(&service)?
        .map(|(_, view)| view)
        .filter(|view| view.listed);
    let Some(view) = found.or_else(|| (!lost.is_empty()).then(ServiceView::empty)) else {
        return Err(ApiError::not_found(ErrorCode::ServiceNotFound).with("service", service));
    };
    let mut totals = InstanceTotals::default();
    let mut all = Vec::from_iter(view.visible());
    for (_, instance) in &all {
        totals.instances += 1;
        totals.healthy += usize::from(instance.healthy);
        totals.enabled += usize::from(instance.enabled);
        totals.callable += usize::from(instance.is_callable());
    }
    all.retain(|(_, instance)| is_wanted(&instance.ip, instance.port));
    all.sort_by_cached_key(|(_, instance)| {
        (instance.healthy, numeric_order(&instance.ip, instance.port))
    });
    let count = all.len();
    let on_page = all
        .into_iter()
        .skip((page - 1).saturating_mul(size))
        .take(size);
    let listed = on_page.map(|(client, instance)| PagedInstance {
        client: client.clone(),
        address: address(&instance),
        instance: instance.into_owned(),
    });
    let listed: Vec<PagedInstance> = listed.collect();
    lost.retain(|(one, _)| view.instance(&one.address).is_none());
    totals.missing = lost.len();
    lost.retain(|(one, _)| page == 1 && is_wanted(&one.address.ip, one.address.port));
    lost.sort_by_cached_key(|(one, _)| numeric_order(&one.address.ip, one.address.port));
    let missing = lost
        .into_iter()
        .take(size)
        .map(|(Departure { address, at, .. }, reason)| MissingInstance {
            ip: address.ip,
            port: address.port,
            cluster_name: address.cluster,
            since: at,
            reason,
        });
    let cluster = api.cluster();
    let owners = api.owners(&service, &listed)?;
    let detail = view.detail();
    Ok(InstancePage {
        namespace: service.namespace.clone(),
        group: service.group.clone(),
        service: service.name.clone(),
        ephemeral: detail.ephemeral,
        protect_threshold: detail.metadata.protect_threshold,
        metadata: detail.metadata.metadata.to_map(),
        selector: transcode(&SelectorJson(&detail.metadata.selector)),
        totals,
        count,
        page_no: page,
        page_size: size,
        instances: listed
            .iter()
            .map(|one| instance_detail(&service, &view, &cluster, &owners, one))
            .collect(),
        missing: missing.collect(),
    })
}

/// An instance with the details for operators: probe status, drain, client, registration time and
/// owning node.
fn instance_detail(
    service: &ServiceKey,
    view: &ServiceView,
    cluster: &Cluster,
    owners: &BTreeMap<&ClientId, Incarnation>,
    PagedInstance {
        client,
        instance,
        address,
    }: &PagedInstance,
) -> InstanceDetail {
    let status = view.status_at(address);
    let published = view
        .publisher_at(address)
        .map(|publisher| publisher.publication.published)
        .unwrap_or_default();
    InstanceDetail {
        host: Host::new(service, instance, !client.is_persistent()),
        health_reason: status.map(|status| status.reason.clone()),
        health_since: status.map(|status| status.since.millis()),
        drained: view.is_drained(address),
        client: client.as_str().into(),
        registered_at: (!client.is_persistent()).then_some(published.millis()),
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

impl Api {
    /// Asks the engine which node owns each client's publication of `service`, for the clients of
    /// the instances in `found`. Clients of persistent instances have no owner, and are left out.
    fn owners<'a>(
        &self,
        service: &ServiceKey,
        found: &'a [PagedInstance],
    ) -> Result<BTreeMap<&'a ClientId, Incarnation>, NodeError> {
        let service = Arc::new(service.clone());
        let mut owners = BTreeMap::new();
        for PagedInstance { client, .. } in found.iter().filter(|it| !it.client.is_persistent()) {
            if owners.contains_key(client) {
                continue;
            }
            let asked = Input::State(PublicationId {
                client: client.clone(),
                service: service.clone(),
            });
            if let Reply::State(Some(state)) = self.connections.runtime().handle(asked)? {
                owners.insert(client, state.owner);
            }
        }
        Ok(owners)
    }
}
