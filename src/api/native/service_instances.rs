//! `GET /roster/v1/services/instances`: the instances of a service for operators, in pages: also disabled ones, and
//! where each comes from.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_engine::{
    membership::Cluster,
    node::{Input, NodeError, Reply},
    registry::{ServiceView, address},
};
use roster_model::{Address, ClientId, Incarnation, Instance, Millis, PublicationId, ServiceKey, numeric_order};
use roster_ops::losses::Departure;
use roster_wire::{HostJson, MetadataJson, SelectorJson};
use serde::Serialize;
use serde_json::{Value, json};

use crate::http::{Api, ApiError, ApiResult, bad_request, context::Context, json_response, params::Params};

/// The most instances on a page, and the default.
const MAX_PAGE_SIZE: usize = 1_000;
const DEFAULT_PAGE_SIZE: usize = 100;

/// An instance, and where it comes from.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InstanceDetailJson<'a> {
    #[serde(flatten)]
    host: HostJson<'a>,
    /// Its health status from probes.
    health_reason: Option<CompactString>,
    health_since: Option<Millis>,
    /// Whether it was drained.
    drained: bool,
    /// The client that registered it.
    client: &'a str,
    /// Milliseconds since 1970. Null for a persistent instance, because its registration has no time.
    registered_at: Option<Millis>,
    /// The main address of the node that owns it. Null for a persistent instance, which all nodes have.
    node: Option<&'a str>,
}

/// Numbers of all instances of a service.
#[derive(Default, Serialize)]
struct InstanceTotals {
    instances: usize,
    healthy: usize,
    enabled: usize,
    /// Those that are healthy, enabled and have a weight.
    callable: usize,
    /// Those that it lost.
    missing: usize,
}

impl InstanceTotals {
    /// Counts one instance in each total that it belongs to.
    fn add(&mut self, instance: &Instance) {
        self.instances += 1;
        self.healthy += usize::from(instance.healthy);
        self.enabled += usize::from(instance.enabled);
        self.callable += usize::from(instance.is_callable());
    }
}

/// An instance on the page, with its publisher.
struct PagedInstance {
    client: ClientId,
    instance: Instance,
    address: Address,
}

/// Parses the parameter `name`, with `default` if it is missing or empty. Fails unless it is a positive integer.
fn number(params: &Params, name: &str, default: usize) -> Result<usize, ApiError> {
    match params.text(name) {
        "" => Ok(default),
        text => match text.parse() {
            Ok(number) if number > 0 => Ok(number),
            _ => Err(bad_request(format!("{name} must be a number from 1, not '{text}'"))),
        },
    }
}

/// `GET /roster/v1/services/instances`: one page of a service's instances, including disabled ones, the unhealthy ones
/// first. `address` keeps those whose `ip:port` contains one of its comma-separated texts, but the totals count all. On
/// the first page, `missing` has the instances that the service lost.
pub(crate) async fn list(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let service = context.service()?;
    let wanted: Vec<&str> = params.text("address").split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    let is_wanted =
        |ip: &str, port| wanted.is_empty() || wanted.iter().any(|part| format!("{ip}:{port}").contains(part));
    let page = number(params, "pageNo", 1)?;
    let size = number(params, "pageSize", DEFAULT_PAGE_SIZE)?.min(MAX_PAGE_SIZE);
    let mut lost = api.lost_instances(&service, context.language()).await?;
    let found = api.service(&service)?.map(|(_, view)| view).filter(|view| view.listed);
    let Some(view) = found.or_else(|| (!lost.is_empty()).then(ServiceView::empty)) else {
        return Err(ApiError::not_found(format!("there is no service {service}")));
    };
    let mut totals = InstanceTotals::default();
    let mut all = Vec::from_iter(view.visible());
    for (_, instance) in &all {
        totals.add(instance);
    }
    all.retain(|(_, instance)| is_wanted(&instance.ip, instance.port));
    all.sort_by_cached_key(|(_, instance)| (instance.healthy, numeric_order(&instance.ip, instance.port)));
    let count = all.len();
    let on_page = all.into_iter().skip((page - 1).saturating_mul(size)).take(size);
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
    let missing = lost.iter().take(size).map(|(Departure { address, at, .. }, reason)| {
        json!({"ip": address.ip, "port": address.port, "clusterName": address.cluster, "since": at, "reason": reason})
    });
    let cluster = api.cluster();
    let owners = api.owners(&service, &listed)?;
    let shown: Vec<InstanceDetailJson<'_>> =
        listed.iter().map(|it| to_json(&service, &view, &cluster, &owners, it)).collect();
    let detail = view.detail();
    Ok(json_response(&json!({
        "namespace": service.namespace,
        "group": service.group,
        "service": service.name,
        "ephemeral": detail.ephemeral,
        "protectThreshold": detail.metadata.protect_threshold,
        "metadata": MetadataJson(&detail.metadata.metadata),
        "selector": SelectorJson(&detail.metadata.selector),
        "totals": totals,
        "count": count,
        "pageNo": page,
        "pageSize": size,
        "instances": shown,
        "missing": missing.collect::<Value>(),
    })))
}

/// An instance with the details for operators: probe status, drain, client, registration time and owning node.
fn to_json<'a>(
    service: &'a ServiceKey,
    view: &ServiceView,
    cluster: &'a Cluster,
    owners: &BTreeMap<&ClientId, Incarnation>,
    PagedInstance { client, instance, address }: &'a PagedInstance,
) -> InstanceDetailJson<'a> {
    let status = view.status_at(address);
    let published = view.publisher_at(address).map(|publisher| publisher.publication.published).unwrap_or_default();
    InstanceDetailJson {
        host: HostJson::new(service, instance, instance.healthy, !client.is_persistent()),
        health_reason: status.map(|status| status.reason.clone()),
        health_since: status.map(|status| status.since.millis()),
        drained: view.is_drained(address),
        client: client.as_str(),
        registered_at: (!client.is_persistent()).then_some(published.millis()),
        node: owners.get(client).and_then(|owner| main_address(cluster, *owner)),
    }
}

/// The main address of a node. None if it is no member any more.
fn main_address(cluster: &Cluster, owner: Incarnation) -> Option<&str> {
    if owner.node == cluster.this.node {
        return Some(&cluster.address);
    }
    let is_owner = |peer: &&roster_engine::membership::Peer| {
        peer.incarnation.is_some_and(|incarnation| incarnation.node == owner.node)
    };
    cluster.peers.iter().find(is_owner).map(|peer| peer.address.as_str())
}

impl Api {
    /// Asks the engine which node owns each client's publication of `service`, for the clients of the instances in
    /// `found`. Clients of persistent instances have no owner, and are left out.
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
            let asked = Input::State(PublicationId { client: client.clone(), service: service.clone() });
            if let Reply::State(Some(state)) = self.connections.runtime().handle(asked)? {
                owners.insert(client, state.owner);
            }
        }
        Ok(owners)
    }
}
