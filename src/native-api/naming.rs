//! Lists services, and lists, registers and deregisters instances.
//!
//! An instance that is registered here needs no heartbeats and no connection. It stays until it is
//! deregistered.

use std::{collections::BTreeSet, marker::PhantomData};

use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_auth::Authorized;
use roster_engine::{
    node::{Input, Reply, Write, WriteOperation},
    registry::{Audience, Selection, ServiceView, address},
};
use roster_model::{
    Address, ClientId, ClusterFilter, HostPort, Instance, InstanceId, Metadata, MetadataOperation,
    ParamName, PersistentOperation, Proposal, Published, ServiceKey, check_param, limits,
};
use roster_ops::reads::AllServices;
use roster_schema::{
    CHANGED, ChangeResponse, DeregistrationParams, DeregistrationResponse, ErrorCode, InstanceList,
    InstanceListParams, ProtectionRequest, ProtectionResponse, RegistrationRequest,
    ServiceListEntry, ServiceListParams, endpoints,
};
use roster_wire::ServiceInfo;

use crate::{EncodedJson, not_blank, plans::Prepared, probes, resolve};

/// `GET /roster/v1/services?namespace=`: lists all services of a namespace.
pub(crate) async fn services(
    context: &Context,
    params: ServiceListParams,
) -> ApiResult<Vec<ServiceListEntry>> {
    let namespace = resolve::namespace(context, &params.namespace).await?;
    let namespace = context.authorize(AllServices(Some(namespace)))?;

    let (subscribers, missing) = context.api.subscriber_counts(&namespace).await?;

    let mut entries = Vec::new();
    for service in context.api.services(&namespace)? {
        let view = service.view();
        if view.listed {
            entries.push(ServiceListEntry {
                service: (&*service.key).into(),
                instance_count: view.local_instances(),
                subscriber_count: subscribers.get(&*service.key).copied().unwrap_or_default(),
                unresponsive_nodes: missing.silent.clone(),
                down_nodes: missing.down.clone(),
            });
        }
    }
    Ok(entries)
}

/// `GET /roster/v1/instances?service=&group=&namespace=&clusters=&healthyOnly=&consistency=`: lists
/// the instances of a service, as clients see them, and the suspected ones. An instance with a
/// health status from probes also has `healthMessage` and `healthChangedAt`.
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
    api.check_list(list.count)?;
    context.memory.add(list.hosts.len())?;
    let encoded = ServiceInfo {
        service: &service,
        clusters,
        list: &list,
    }
    .to_json();

    // `encoded` has the format of Nacos. It lacks only the health statuses from probes, if any.
    if let Some((_, view)) = api.service(&service)? {
        let not_checked = api.not_checked(&view);
        if view.has_statuses() || !not_checked.is_empty() {
            // The list is decoded, and encoded again.
            context.memory.add(2 * encoded.len())?;
            return Ok(add_health_statuses(&encoded, &view, &not_checked));
        }
    }
    Ok(EncodedJson(encoded, PhantomData))
}

/// Adds the results of probes to an encoded list of instances, and marks those without probes.
fn add_health_statuses(
    encoded: &[u8],
    view: &ServiceView,
    not_checked: &BTreeSet<Address>,
) -> EncodedJson<InstanceList> {
    let mut list = endpoints::LIST_INSTANCES
        .decode(encoded)
        .expect("both types describe the same JSON");

    for listed in &mut list.hosts {
        let address = Address {
            ip: listed.host.ip.clone(),
            port: listed.host.port,
            cluster: listed.host.cluster_name.clone(),
        };
        listed.not_checked = not_checked.contains(&address);
        if let Some(status) = view.status_at(&address) {
            listed.health_message = Some(status.reason.clone());
            listed.health_changed_at = Some(status.since.millis());
        }
    }
    EncodedJson::of(&list)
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
            by: None,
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
    instance.check_legal().map_err(bad_request)?;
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
        let reply = context.propose(context.authorize(proposal)?).await?;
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

/// `POST /roster/v1/services/protection`: sets the protection threshold of a service, or removes it
/// if the threshold is null.
pub(crate) async fn protect(
    context: &Context,
    ProtectionRequest { service, threshold }: ProtectionRequest,
) -> ApiResult<Prepared<'_, ProtectionResponse>> {
    let service = resolve::service(context, &service).await?;
    if threshold.is_some_and(|threshold| !(0.0..=1.0).contains(&threshold)) {
        return Err(ApiError::out_of_range("threshold", 0, 1));
    }

    let service = service.into_inner();
    let proposal = Proposal::Metadata(MetadataOperation::Protect { service, threshold });
    let response = ProtectionResponse {
        protected: threshold.is_some(),
    };
    Ok(Prepared::proposing(context, vec![proposal], response))
}
