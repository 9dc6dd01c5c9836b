//! Lists services, and lists, registers and deregisters instances.
//!
//! An instance that is registered here needs no heartbeats and no connection. It stays until it is
//! deregistered.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_auth::Authorized;
use roster_engine::{
    node::{Input, Reply, Write, WriteOperation},
    registry::{Audience, Selection, ServiceView, address},
};
use roster_model::{
    Address, ClientId, ClusterFilter, HostPort, Instance, InstanceError, InstanceId, Metadata,
    MetadataOperation, ParamError, ParamName, PersistentOperation, Proposal, Published, ServiceKey,
    check_param, limits,
};
use roster_ops::{disabled::availability, reads::AllServices};
use roster_schema::{
    CHANGED, ChangeResponse, DeregistrationParams, DeregistrationResponse, ErrorCode, InstanceList,
    InstanceListParams, ProtectionRequest, ProtectionResponse, RegistrationRequest,
    ServiceInstance, ServiceList, ServiceListEntry, ServiceListParams, ServiceParams,
};
use roster_wire::EncodedList;
use serde::Deserialize;

use crate::{
    EncodedJson, not_blank,
    paging::{decode_cursor, encode_cursor},
    plans::Prepared,
    probes, resolve,
    service_instances::with_health_details,
};

/// A longer list of instances takes too long to convert on a worker of the runtime.
const SMALL_LIST_BYTES: usize = 256 * 1024;

/// An instance in a list that the engine has encoded for Nacos clients.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NacosHost {
    ip: CompactString,
    port: u16,
    cluster_name: CompactString,
    weight: f64,
    healthy: bool,
    enabled: bool,
    ephemeral: bool,
    metadata: BTreeMap<CompactString, CompactString>,
}

/// `GET /roster/v1/services?namespace=&limit=&after=`: lists the services of a namespace. Without
/// `limit` the first page has all.
pub(crate) async fn services(
    context: &Context,
    params: ServiceListParams,
) -> ApiResult<ServiceList> {
    let namespace = resolve::namespace(context, &params.namespace).await?;
    let namespace = context.authorize(AllServices(Some(namespace)))?;
    let limit = params.limit.parse_positive_or(usize::MAX)?;
    let after: Option<(CompactString, CompactString)> = decode_cursor(&params.after)?;

    let (subscribers, missing) = context.api.subscriber_counts(&namespace).await?;

    // Counting visits each instance, which takes too long for a worker of the runtime.
    let api = context.api.clone();
    let build_page = move || {
        let mut list = ServiceList {
            unresponsive_nodes: missing.silent,
            down_nodes: missing.down,
            ..ServiceList::default()
        };
        let mut previous = None;
        for service in api.services(&namespace)? {
            let position = Some((service.key.group.clone(), service.key.name.clone()));
            if position <= after {
                continue;
            }
            let view = service.view();
            if !view.listed {
                continue;
            }
            if list.services.len() == limit {
                list.next = previous.as_ref().map(encode_cursor);
                break;
            }

            list.services.push(ServiceListEntry {
                service: (&*service.key).into(),
                instance_count: view.local_instances(),
                availability: availability(&view),
                subscriber_count: subscribers.get(&*service.key).copied().unwrap_or_default(),
            });
            previous = position;
        }
        Ok(list)
    };
    context
        .api
        .work_on_configs(&context.principal, build_page)
        .await?
}

/// `GET /roster/v1/instances?service=&group=&namespace=&clusters=&healthyOnly=&consistency=`: lists
/// the instances of a service, as clients see them, and the suspected ones.
pub(crate) async fn instances(
    context: &Context,
    params: InstanceListParams,
) -> ApiResult<EncodedJson<InstanceList>> {
    let api = &context.api;
    let service = resolve::queried_service(context, &params.service).await?;
    let clusters = params.clusters.as_str();
    for cluster in BTreeSet::from_iter(clusters.split(',')) {
        check_param(ParamName::Cluster, cluster)?;
        if !cluster.is_empty() {
            resolve::cluster(context, &service, cluster)?;
        }
    }
    let healthy_only = params.healthy_only.parse_or(false)?;
    let consistency = params.consistency.parse().map_err(bad_request)?;

    api.catch_up(consistency).await?;
    let selection = Selection {
        filter: ClusterFilter::parse(clusters),
        healthy_only,
        audience: Audience::Operators,
        ..Selection::default()
    };
    // Without a consumer, the service's selector does not filter the list.
    let consumer = None;
    let list = api.query(&service, consumer, selection)?;
    api.check_instances(&service, list.count)?;

    // The list exists three times: as the engine has encoded it, decoded, and encoded again.
    context.memory.add(3 * list.hosts.len())?;
    let view = match api.service(&service)? {
        Some((_, view)) => view,
        None => ServiceView::empty(),
    };
    let not_checked = api.not_checked(&view);

    let is_small = list.hosts.len() <= SMALL_LIST_BYTES;
    let service = service.into_inner();
    let convert = move || encode_list(service, &list, &view, &not_checked);
    if is_small {
        return convert();
    }
    api.work_on_configs(&context.principal, convert).await?
}

/// Converts a list from the format of Nacos, and adds the reasons for the health of its instances.
/// So the filters and the protection threshold have one implementation for all protocols.
fn encode_list(
    service: ServiceKey,
    list: &EncodedList,
    view: &ServiceView,
    not_checked: &BTreeSet<Address>,
) -> ApiResult<EncodedJson<InstanceList>> {
    let hosts: Vec<NacosHost> = serde_json::from_slice(&list.hosts).map_err(|error| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Internal).because(error)
    })?;

    let mut instances = Vec::with_capacity(hosts.len());
    for host in hosts {
        let instance = ServiceInstance {
            ip: host.ip,
            port: host.port,
            cluster: host.cluster_name,
            weight: host.weight,
            healthy: host.healthy,
            enabled: host.enabled,
            ephemeral: host.ephemeral,
            metadata: host.metadata,
            ..ServiceInstance::default()
        };
        instances.push(with_health_details(instance, view, not_checked));
    }

    Ok(EncodedJson::of(&InstanceList {
        namespace: service.namespace,
        group: service.group,
        service: service.name,
        reach_protection_threshold: list.protected,
        instances,
    }))
}

/// Fails unless an instance may have this weight.
pub(crate) fn check_weight(weight: f64) -> ApiResult<()> {
    let range = limits::WEIGHTS;
    if range.contains(&weight) {
        Ok(())
    } else {
        Err(ApiError::out_of_range("weight", range.start(), range.end()))
    }
}

/// `POST /roster/v1/instances`: registers an instance that needs no heartbeats, and stays until it
/// is deregistered. With `ephemeral: false` it is stored through Raft.
pub(crate) async fn register(
    context: &Context,
    request: RegistrationRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let service = resolve::new_service(context, &request.service).await?;
    let is_ephemeral = request.ephemeral.unwrap_or(true);
    let instance = build_instance(context, request)?;
    resolve::new_instance(context, &service, &address(&instance))?;

    let service = service.into_inner();
    if is_ephemeral {
        let write = Write {
            client: ClientId::address(&instance.ip, instance.port),
            service,
            what: WriteOperation::Register(Published::One(instance)),
            by: Some(Box::new(context.principal.requester())),
        };
        return Ok(Prepared::new(write.clone(), move |_| async move {
            let input = context.authorize(Input::Write(write))?;
            context.api.write(input).await?;
            Ok(CHANGED)
        }));
    }

    // Registrations are not audited by default, because applications make them all the time. But
    // those use the Nacos API: this lasting change comes from a person or a tool.
    context.audit(&service);
    let instance = Box::new(instance);
    let proposal = Proposal::Instance(PersistentOperation::Register { service, instance });
    Ok(Prepared::proposing(context, vec![proposal], CHANGED))
}

/// Validates the instance in a registration, and fills in the defaults.
fn build_instance(context: &Context, request: RegistrationRequest) -> ApiResult<Instance> {
    check_param(ParamName::Ip, not_blank("ip", &request.ip)?)?;
    let weight = request.weight.unwrap_or(1.0);
    check_weight(weight)?;
    let metadata = Metadata::from_iter(request.metadata);
    metadata.check_length(context.api.connections.settings().metadata)?;

    let instance = Instance {
        ip: request.ip,
        port: request.port,
        cluster: probes::cluster_name(&request.cluster)?,
        weight,
        healthy: request.healthy.unwrap_or(true),
        enabled: request.enabled.unwrap_or(true),
        id: InstanceId::generated(&metadata).map_err(bad_request)?,
        metadata,
    };
    instance.check_legal().map_err(|error| match error {
        InstanceError::ClusterName(_) => ParamError::Characters("cluster").into(),
        InstanceError::HeartBeat => bad_request(error),
    })?;
    Ok(instance)
}

/// `DELETE /roster/v1/instances?service=&group=&namespace=&ip=&port=&ephemeral=`: deregisters an
/// instance that was registered with this API, or any persistent instance. The instances of
/// connected clients cannot be deregistered here.
pub(crate) async fn deregister(
    context: &Context,
    params: DeregistrationParams,
) -> ApiResult<Prepared<'_, DeregistrationResponse>> {
    let (service, ip, port) = resolve::instance_in_query(context, &params).await?;
    let is_ephemeral = params.ephemeral.parse_or(true)?;
    check_owner(context, &service, (ip, port), is_ephemeral)?;

    let service = service.into_inner();
    if is_ephemeral {
        let write = Write {
            client: ClientId::address(ip, port),
            service,
            what: WriteOperation::Deregister,
            by: Some(Box::new(context.principal.requester())),
        };
        return Ok(Prepared::new(write.clone(), move |_| async move {
            let input = context.authorize(Input::Write(write))?;
            Ok(deregistration_response(&context.api.write(input).await?))
        }));
    }

    let ip = ip.into();
    let proposal = Proposal::Instance(PersistentOperation::Deregister { service, ip, port });
    Ok(Prepared::new(vec![proposal.clone()], move |_| async move {
        let reply = context.apply(proposal).await?;
        Ok(deregistration_response(&reply))
    }))
}

fn deregistration_response(reply: &Reply) -> DeregistrationResponse {
    DeregistrationResponse {
        deregistered: matches!(reply, Reply::Deregistered(true)),
    }
}

/// Fails if the instance at an address would stay after a deregistration of this kind.
fn check_owner(
    context: &Context,
    service: &Authorized<ServiceKey>,
    (ip, port): (&str, u16),
    is_ephemeral: bool,
) -> ApiResult<()> {
    let Some((_, view)) = context.api.service(service)? else {
        return Err(resolve::instance_not_found(service, ip, port));
    };
    let publishes = |client: ClientId| {
        view.publications
            .values()
            .any(|publisher| publisher.client.id == client)
    };
    let has_ephemeral = publishes(ClientId::address(ip, port));
    let has_persistent = publishes(ClientId::persistent(ip, port));
    if (is_ephemeral && has_ephemeral) || (!is_ephemeral && has_persistent) {
        return Ok(());
    }

    let code = if has_persistent {
        ErrorCode::ServiceIsPersistent
    } else if has_ephemeral {
        ErrorCode::ServiceIsEphemeral
    } else {
        ErrorCode::InstanceHasOwner
    };
    Err(ApiError::conflict(code)
        .with("service", service.full_name())
        .with(
            "address",
            HostPort {
                host: ip.into(),
                port,
            },
        ))
}

/// `DELETE /roster/v1/services`: removes a service that has no instances, with its settings.
pub(crate) async fn remove_service(
    context: &Context,
    params: ServiceParams,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let service = resolve::service(context, &params.service).await?;
    let service = service.into_inner();
    context.api.policy().check_registered(None)?;
    let proposal = Proposal::Metadata(MetadataOperation::Remove { service });
    Ok(Prepared::proposing(context, vec![proposal], CHANGED))
}

/// `POST /roster/v1/services/protection`: sets the protection threshold of a service, or removes it
/// if the threshold is null.
pub(crate) async fn protect(
    context: &Context,
    request: ProtectionRequest,
) -> ApiResult<Prepared<'_, ProtectionResponse>> {
    let service = resolve::service(context, &request.service).await?;
    let threshold = request.protect_threshold;
    if threshold.is_some_and(|threshold| !(0.0..=1.0).contains(&threshold)) {
        return Err(ApiError::out_of_range("protectThreshold", 0, 1));
    }

    let service = service.into_inner();
    let proposal = Proposal::Metadata(MetadataOperation::Protect { service, threshold });
    let response = ProtectionResponse {
        protected: threshold.is_some(),
    };
    Ok(Prepared::proposing(context, vec![proposal], response))
}
