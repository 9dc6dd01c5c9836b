//! Lists services, and lists, registers and deregisters instances.
//!
//! An instance that is registered here needs no heartbeats and no connection. It stays until it is
//! deregistered.

use std::marker::PhantomData;

use roster_engine::{
    node::{Input, Reply, WriteOperation},
    registry::Selection,
};
use roster_model::{
    Address, CONSISTENCY, ClientId, ClusterFilter, Instance, InstanceId, Metadata,
    MetadataOperation, ParamName, PersistentOperation, Proposal, Published, ServiceKey,
    check_param, check_port, limits,
};
use roster_ops::reads::AllServices;
use roster_schema::{
    DeregistrationResponse, InstanceList, ListedHost, ProtectionRequest, ProtectionResponse,
    RegistrationRequest, RegistrationResponse, ServiceListEntry,
};
use roster_wire::ServiceInfo;

use crate::{
    http::{ApiError, ApiResult, bad_request, context::Context},
    native::{EncodedJson, not_blank, probes},
};

/// `GET /roster/v1/services?namespace=`: lists all services of a namespace.
pub(crate) async fn services(context: &Context) -> ApiResult<Vec<ServiceListEntry>> {
    let Context { api, params, .. } = context;
    let namespace = ServiceKey::new(params.text("namespace"), "", "")?;
    let namespace = context.authorize(AllServices(Some(namespace.namespace)))?;
    let entries = api.services(&namespace)?.filter_map(|service| {
        let view = service.view();
        view.listed.then(|| ServiceListEntry {
            service: (&*service.key).into(),
            instances: view.local_instances(),
            subscribers: view.subscribers.len(),
        })
    });
    Ok(entries.collect())
}

/// `GET /roster/v1/instances?service=&group=&namespace=&clusters=&healthyOnly=&consistency=`: lists
/// the instances of a service, as clients see them. An instance with a health status from probes
/// also has `healthReason` and `healthSince`.
pub(crate) async fn instances(context: &Context) -> ApiResult<EncodedJson<InstanceList>> {
    let Context { api, params, .. } = context;
    let service = context.service_in_query()?;
    let clusters = params.text("clusters");
    clusters
        .split(',')
        .try_for_each(|name| check_param(ParamName::Cluster, name))?;
    let healthy_only = params.flag("healthyOnly", false)?;
    api.catch_up(params.text(CONSISTENCY).parse().map_err(bad_request)?)
        .await?;
    let selection = Selection {
        filter: ClusterFilter::parse(clusters),
        healthy_only,
        ..Selection::default()
    };
    let list = api.query(&service, None, selection)?;
    let encoded = ServiceInfo {
        service: &service,
        clusters,
        list: &list,
    }
    .to_json();
    let Some((_, view)) = api
        .service(&service)?
        .filter(|(_, view)| view.has_statuses())
    else {
        return Ok(EncodedJson(encoded, PhantomData));
    };
    let mut list: InstanceList =
        serde_json::from_slice(&encoded).expect("both types describe the same JSON");
    for ListedHost {
        host,
        health_reason,
        health_since,
    } in &mut list.hosts
    {
        let address = Address {
            ip: host.ip.clone(),
            port: host.port,
            cluster: host.cluster_name.clone(),
        };
        if let Some(status) = view.status_at(&address) {
            *health_reason = Some(status.reason.clone());
            *health_since = Some(status.since.millis());
        }
    }
    Ok(EncodedJson::of(&list))
}

/// Fails unless an instance may have this weight.
pub(super) fn check_weight(weight: f64) -> ApiResult<()> {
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
    asked: RegistrationRequest,
) -> ApiResult<RegistrationResponse> {
    let RegistrationRequest {
        service,
        ip,
        port,
        cluster,
        weight,
        healthy,
        enabled,
        ephemeral,
        metadata,
    } = asked;
    let service = context.service(&service)?;
    check_param(ParamName::Ip, not_blank("ip", &ip)?)?;
    let weight = weight.unwrap_or(1.0);
    check_weight(weight)?;
    let healthy = healthy != Some(false);
    let enabled = enabled != Some(false);
    let metadata = Metadata::from_iter(metadata);
    metadata.check_length(context.api.connections.settings().metadata)?;
    let cluster = probes::cluster_name(&cluster)?;
    let id = InstanceId::generated(&metadata).map_err(bad_request)?;
    let instance = Box::new(Instance {
        ip,
        port,
        cluster,
        weight,
        healthy,
        enabled,
        metadata,
        id,
    });
    instance.check_legal().map_err(bad_request)?;
    if ephemeral != Some(false) {
        let client = ClientId::address(&instance.ip, instance.port);
        let register = WriteOperation::Register(Published::One(*instance));
        context
            .api
            .write(service.map(|service| Input::write(client, service, register)))
            .await?;
    } else {
        // Applications register over the Nacos API, so this comes from a person or a tool.
        context.audit(&*service);
        let register =
            |service| Proposal::Instance(PersistentOperation::Register { service, instance });
        context.propose(service.map(register)).await?;
    }
    Ok(RegistrationResponse { registered: true })
}

/// `DELETE /roster/v1/instances?service=&group=&namespace=&ip=&port=&ephemeral=`: deregisters an
/// instance that was registered with this API, or any persistent instance. The instances of
/// connected clients cannot be deregistered here.
pub(crate) async fn deregister(context: &Context) -> ApiResult<DeregistrationResponse> {
    let params = &context.params;
    let service = context.service_in_query()?;
    let ip = params.required("ip")?;
    check_param(ParamName::Ip, ip)?;
    let port = params
        .required("port")?
        .parse()
        .map_err(|_| bad_request("port must be a number"))?;
    let port = check_port(port)?;
    let reply = if params.flag("ephemeral", true)? {
        let by = context.principal.requester();
        context
            .api
            .write(
                service.map(|service| Input::deregister(ClientId::address(ip, port), service, by)),
            )
            .await?
    } else {
        let deregister = |service| {
            Proposal::Instance(PersistentOperation::Deregister {
                service,
                ip: ip.into(),
                port,
            })
        };
        context.propose(service.map(deregister)).await?
    };
    Ok(DeregistrationResponse {
        deregistered: matches!(reply, Reply::Deregistered(true)),
    })
}

/// `POST /roster/v1/services/protection`: sets the protection threshold of a service, or removes it
/// if the threshold is null.
pub(crate) async fn protect(
    context: &Context,
    ProtectionRequest { service, threshold }: ProtectionRequest,
) -> ApiResult<ProtectionResponse> {
    let service = context.service(&service)?;
    if threshold.is_some_and(|threshold| !(0.0..=1.0).contains(&threshold)) {
        return Err(ApiError::out_of_range("threshold", 0, 1));
    }
    context
        .propose(
            service.map(|service| {
                Proposal::Metadata(MetadataOperation::Protect { service, threshold })
            }),
        )
        .await?;
    Ok(ProtectionResponse {
        protected: threshold.is_some(),
    })
}
