//! Resolves the names in a request. Handlers get their keys only from here, so each must say
//! whether it means something that exists, something that may have vanished, or something new.
//!
//! The permission is checked first, so an error never tells whether a forbidden name exists. Only a
//! name that this node lacks costs more than a lookup.
//!
//! Tools for people send `Prefer: handling=strict` (RFC 7240). They are also rejected what a
//! program may do on purpose: to create a name that resembles another, or to filter by an unknown
//! one.

use std::{collections::BTreeSet, net::IpAddr, slice, sync::Arc};

use axum::http::Method;
use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, context::Context};
use roster_auth::{AuthError, Authorized, Principal, audit::AuditFilter};
use roster_engine::{
    acl::{AccessRules, OperationId},
    node::NodeError,
};
use roster_model::{
    ADMIN_ROLE, Action, Address, ConfigKey, DEFAULT_CLUSTER, DEFAULT_NAMESPACE, HostKey, HostPort,
    Maintenance, Millis, ParamName, Resource, ResourceKind, ServiceKey, WatchedName, check_param,
    check_port, is_same_host,
};
use roster_ops::{
    configs::{pages::PageSpec, search::ConfigFilter},
    names::{Presence, is_typo, nearest},
    reads::AllServices,
};
use roster_schema::{
    ConfigReference, DeregistrationParams, DrainAllRequest, ErrorCode, STRICT_HANDLING,
    ServiceReference,
};

use crate::{not_blank, probes::cluster_name};

/// An instance has "just left" for so long. A hook that drains it may run after its program ended.
const JUST_LEFT: Millis = 10 * 60_000;

const KINDS: [ResourceKind; 2] = [ResourceKind::Services, ResourceKind::Configs];

/// Whether the sender has asked for strict handling.
pub(crate) fn is_strict(context: &Context) -> bool {
    let (header, wanted) = STRICT_HANDLING;
    let lines = context.head.headers.get_all(header).into_iter();
    lines
        .flat_map(|line| line.to_str().unwrap_or_default().split(','))
        .any(|preference| preference.trim() == wanted)
}

/// The router catches up only if it can, so that reads work without a quorum. That is too little
/// for a change, whose sender may take "does not exist" for "is removed".
async fn confirm_absence(context: &Context) -> ApiResult<()> {
    if context.head.method != Method::GET {
        context.api.group.catch_up().await?;
    }
    Ok(())
}

/// Runs a lookup. `None` if the name exists, and otherwise the nodes that did not answer.
async fn absence<F>(
    context: &Context,
    look_up: impl Fn() -> F,
) -> ApiResult<Option<Vec<CompactString>>>
where
    F: Future<Output = Result<Presence, NodeError>>,
{
    let mut presence = look_up().await?;
    if matches!(presence, Presence::Missing(_)) && context.head.method != Method::GET {
        confirm_absence(context).await?;
        presence = look_up().await?;
    }

    match presence {
        Presence::Found => Ok(None),
        Presence::Missing(silent) => Ok(Some(silent)),
        Presence::OnlyAt(node) => Err(ApiError::unavailable(format!(
            "the node {node} knows this name, and this node does not; try again, or ask that node"
        ))),
    }
}

/// Whether the sender may read or change anything in a namespace.
fn has_rights_in(context: &Context, id: &str) -> bool {
    KINDS.into_iter().any(|kind| {
        context.principal.may_read_some(kind, Some(id))
            || context.principal.may_some(Action::Write, kind, Some(id))
    })
}

/// Whether a permission of the sender names the namespace. For this user it then exists.
fn is_granted(context: &Context, id: &str) -> bool {
    let Some(session) = context.principal.session() else {
        return false;
    };
    let rules = context.api.authorizer.rules();
    rules
        .permissions_of(&session.user)
        .any(|permission| permission.resource.namespace() == Some(id))
}

fn nearest_namespace(context: &Context, id: &str) -> Option<String> {
    context
        .api
        .nearest_namespace(&context.principal, context.language(), id)
}

async fn nearest_name(context: &Context, name: WatchedName) -> Option<String> {
    context
        .api
        .nearest_name(&context.principal, context.language(), name)
        .await
}

/// Validates the id of a namespace. A display name often has characters that no id has.
fn namespace_id(context: &Context, id: &str) -> ApiResult<CompactString> {
    match ServiceKey::new(id, "", "") {
        Ok(key) => Ok(key.namespace),
        Err(error) if check_param(ParamName::NamespaceName, id).is_err() => Err(error.into()),
        Err(error) => Err(ApiError::from(error).suggesting(nearest_namespace(context, id))),
    }
}

/// The id of a namespace that was created or is in use. An empty id means the default one.
pub(crate) async fn namespace(context: &Context, id: &str) -> ApiResult<CompactString> {
    let id = namespace_id(context, id)?;
    if id == DEFAULT_NAMESPACE || is_granted(context, &id) || context.is_planned_namespace(&id) {
        return Ok(id);
    }
    if !has_rights_in(context, &id)
        && let Err(error) = context.authorize(AllServices(Some(id.clone())))
    {
        return Err(ApiError::from(error).suggesting(nearest_namespace(context, &id)));
    }

    let Some(silent) = absence(context, || context.api.look_up_namespace(&id)).await? else {
        return Ok(id);
    };
    Err(ApiError::not_found(ErrorCode::NamespaceNotFound)
        .with("namespace", &id)
        .suggesting(nearest_namespace(context, &id))
        .unconfirmed_by(&silent))
}

/// Like [`namespace`], but `*` stands for all namespaces, and gives `None`.
pub(crate) async fn namespace_or_all(
    context: &Context,
    id: &str,
) -> ApiResult<Option<CompactString>> {
    if id == "*" {
        return Ok(None);
    }
    namespace(context, id).await.map(Some)
}

/// With strict handling, fails if people could take a new namespace for an existing one.
pub(crate) fn new_namespace(context: &Context, id: &str, name: &str) -> ApiResult<()> {
    if !is_strict(context) {
        return Ok(());
    }
    for (other, details) in context.api.visible_namespaces(&context.principal)? {
        let other_name = details.as_ref().map_or(&other, |details| &details.name);
        for typed in [id, name] {
            let is_taken = [&other, other_name]
                .into_iter()
                .any(|existing| existing.as_str() == typed || is_typo(typed, existing));
            if is_taken && other != id {
                return reject_similar(typed, nearest_namespace(context, other_name));
            }
        }
    }
    Ok(())
}

fn reject_similar(name: &str, similar: Option<impl ToString>) -> ApiResult<()> {
    if similar.is_none() {
        return Ok(());
    }
    Err(ApiError::conflict(ErrorCode::SimilarName)
        .with("name", name)
        .suggesting(similar))
}

/// With strict handling, fails if a new service or config is probably a mistake for an existing
/// one.
async fn check_new_name(context: &Context, name: &str, typed: WatchedName) -> ApiResult<()> {
    if !is_strict(context) {
        return Ok(());
    }
    let similar = context
        .api
        .similar_name(&context.principal, context.language(), typed);
    reject_similar(name, similar.await)
}

/// With strict handling, fails if `name` is not among the `existing` ones, but a typo of one.
fn check_new_among(
    context: &Context,
    name: &str,
    existing: &BTreeSet<CompactString>,
) -> ApiResult<()> {
    if !is_strict(context) || existing.contains(name) {
        return Ok(());
    }
    reject_similar(name, existing.iter().find(|other| is_typo(name, other)))
}

/// The error for a missing permission. A person without any right in the namespace has probably
/// forgotten or misspelt it.
async fn denied(
    context: &Context,
    error: AuthError,
    namespace: &str,
    name: WatchedName,
) -> ApiError {
    if !is_strict(context) || has_rights_in(context, namespace) {
        return error.into();
    }
    let suggestion = nearest_name(context, name).await;
    ApiError::from(error).suggesting(suggestion.or_else(|| nearest_namespace(context, namespace)))
}

fn service_name(key: &ServiceKey) -> WatchedName {
    key.clone().into()
}

fn config_name(key: &ConfigKey) -> WatchedName {
    WatchedName::Config(key.clone().into())
}

async fn authorize_service(
    context: &Context,
    names: &ServiceReference,
) -> ApiResult<Authorized<ServiceKey>> {
    let name = not_blank("service", &names.service)?;
    let key = ServiceKey::new(
        &namespace_id(context, &names.namespace)?,
        &names.group,
        name,
    )?;
    match context.authorize(key.clone()) {
        Ok(key) => Ok(key),
        Err(error) => Err(denied(context, error, &key.namespace, service_name(&key)).await),
    }
}

fn is_registered_here(context: &Context, key: &Authorized<ServiceKey>) -> bool {
    matches!(context.api.service(key), Ok(Some((_, view))) if view.listed)
}

async fn require_service(context: &Context, key: &Authorized<ServiceKey>) -> ApiResult<()> {
    let Some(silent) = absence(context, || context.api.look_up_service(key, None)).await? else {
        return Ok(());
    };
    // After a restore, its providers may not have registered again yet.
    context.api.policy().check_registered(None)?;
    namespace(context, &key.namespace).await?;
    Err(service_not_found(context, key)
        .await
        .unconfirmed_by(&silent))
}

/// The error for a service that does not exist, with the nearest one that does.
async fn service_not_found(context: &Context, key: &ServiceKey) -> ApiError {
    let suggestion = nearest_name(context, service_name(key)).await;
    ApiError::not_found(ErrorCode::ServiceNotFound)
        .with("service", key.full_name())
        .suggesting(suggestion)
}

/// A service that exists.
pub(crate) async fn service(
    context: &Context,
    names: &ServiceReference,
) -> ApiResult<Authorized<ServiceKey>> {
    let key = authorize_service(context, names).await?;
    require_service(context, &key).await?;
    Ok(key)
}

/// The service of a query for instances. Programs ask before its first instance has started, so it
/// must exist only with strict handling.
pub(crate) async fn queried_service(
    context: &Context,
    names: &ServiceReference,
) -> ApiResult<Authorized<ServiceKey>> {
    if is_strict(context) {
        return service(context, names).await;
    }
    authorize_service(context, names).await
}

/// A service that exists, has subscribers, or has left events or denied registrations at a node.
pub(crate) async fn known_service(
    context: &Context,
    names: &ServiceReference,
) -> ApiResult<Authorized<ServiceKey>> {
    let api = &context.api;
    let key = authorize_service(context, names).await?;
    let has_subscribers = api
        .service(&key)?
        .is_some_and(|(_, view)| !view.subscribers.is_empty());

    // The other nodes come last, because one that hangs delays each question.
    let is_known = is_registered_here(context, &key)
        || has_subscribers
        || !api
            .losses()
            .lost_instances(&key, context.language())
            .await?
            .is_empty()
        || api.push_status(&key).await?.count > 0
        || api
            .has_events(&context.principal, &key, None, Millis::MAX)
            .await?;
    if !is_known {
        require_service(context, &key).await?;
    }
    Ok(key)
}

/// A service that the request may create. Its namespace must exist.
pub(crate) async fn new_service(
    context: &Context,
    names: &ServiceReference,
) -> ApiResult<Authorized<ServiceKey>> {
    let key = authorize_service(context, names).await?;
    if !is_registered_here(context, &key) {
        namespace(context, &key.namespace).await?;
        check_new_name(context, &key.name, service_name(&key)).await?;
    }
    Ok(key)
}

/// The clusters in which a service has instances.
fn clusters_of(context: &Context, key: &Authorized<ServiceKey>) -> BTreeSet<CompactString> {
    match context.api.service(key) {
        Ok(Some((_, view))) => view.detail().clusters.into_keys().collect(),
        _ => BTreeSet::new(),
    }
}

/// With strict handling, fails unless the service has instances in the cluster. A service without
/// any has the default cluster.
pub(crate) fn cluster(
    context: &Context,
    key: &Authorized<ServiceKey>,
    name: &str,
) -> ApiResult<()> {
    if !is_strict(context) {
        return Ok(());
    }
    let clusters = clusters_of(context, key);
    if clusters.contains(name) || (clusters.is_empty() && name == DEFAULT_CLUSTER) {
        return Ok(());
    }
    Err(cluster_not_found(context, key, name, &clusters))
}

fn cluster_not_found(
    context: &Context,
    key: &ServiceKey,
    name: &str,
    clusters: &BTreeSet<CompactString>,
) -> ApiError {
    let error = ApiError::not_found(ErrorCode::ClusterNotFound)
        .with("service", key.full_name())
        .with("cluster", name);
    if !context.principal.may_read(key) {
        return error;
    }
    error.suggesting(nearest(name, clusters).or(clusters.first()))
}

/// Whether callers can connect to `text`. `10.0.0`, `10.0.0.256` and `10.0.0.l` are mistyped IP
/// addresses, and no host names.
fn is_host(text: &str) -> bool {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return !ip.is_unspecified();
    }

    let labels = text.split('.').count();
    let numbers = text
        .split('.')
        .filter(|label| label.bytes().all(|byte| byte.is_ascii_digit()))
        .count();
    let is_mistyped_ip = numbers == labels || (labels == 4 && numbers == 3);
    !is_mistyped_ip && !text.contains(':') && format!("{text}:1").parse::<HostPort>().is_ok()
}

/// Fails if a connected client has registered this address. A second registration would hide the
/// client's metadata, and keep the address in the lists after the client has died.
fn check_unowned(
    context: &Context,
    key: &Authorized<ServiceKey>,
    ip: &str,
    port: u16,
) -> ApiResult<()> {
    let Ok(Some((_, view))) = context.api.service(key) else {
        return Ok(());
    };
    let is_owned = view
        .publications
        .values()
        .filter(|publisher| !publisher.client.id.is_address())
        .flat_map(|publisher| publisher.instances())
        .any(|instance| is_same_host(&instance.ip, ip) && instance.port == port);
    if !is_owned {
        return Ok(());
    }

    let host = ip.into();
    Err(ApiError::conflict(ErrorCode::InstanceHasOwner)
        .with("service", key.full_name())
        .with("address", HostPort { host, port }))
}

/// Fails if no caller could connect to a new instance, or if its cluster or its address is probably
/// a mistake.
pub(crate) fn new_instance(
    context: &Context,
    key: &Authorized<ServiceKey>,
    address: &Address,
) -> ApiResult<()> {
    let Address { ip, port, cluster } = address;
    if !is_host(ip) {
        return Err(ApiError::invalid(ErrorCode::InvalidHost).with("ip", ip));
    }
    if *port == 0 {
        return Err(ApiError::out_of_range("port", 1, u16::MAX));
    }

    if is_strict(context) && context.principal.may_read(key) {
        check_new_among(context, cluster, &clusters_of(context, key))?;
        check_unowned(context, key, ip, *port)?;
    }
    Ok(())
}

/// A service that has an instance at this address.
pub(crate) async fn instance(
    context: &Context,
    names: &ServiceReference,
    ip: &str,
    port: u16,
) -> ApiResult<Authorized<ServiceKey>> {
    let key = authorize_service(context, names).await?;
    require_instance(context, &key, ip, port).await?;
    Ok(key)
}

/// Like [`instance`], for an address in a query, which is parsed after the permission check.
pub(crate) async fn instance_in_query<'a>(
    context: &Context,
    params: &'a DeregistrationParams,
) -> ApiResult<(Authorized<ServiceKey>, &'a str, u16)> {
    let key = authorize_service(context, &params.service).await?;
    let ip = params.ip.required()?;
    let port = check_port(params.port.parse_required()?)?;
    require_instance(context, &key, ip, port).await?;
    Ok((key, ip, port))
}

/// Like [`instance`], but also accepts an instance that has just left, unless a service of almost
/// the same name has it now.
pub(crate) async fn recent_instance(
    context: &Context,
    names: &ServiceReference,
    ip: &str,
    port: u16,
) -> ApiResult<Authorized<ServiceKey>> {
    let api = &context.api;
    let key = authorize_service(context, names).await?;
    let address = Some((ip, port));
    if absence(context, || api.look_up_service(&key, address))
        .await?
        .is_none()
    {
        return Ok(key);
    }

    let has_just_left = api
        .has_events(&context.principal, &key, address, JUST_LEFT)
        .await?
        && api
            .service_with_address(&context.principal, context.language(), &key, (ip, port))
            .await
            .is_none();
    if !has_just_left {
        require_instance(context, &key, ip, port).await?;
    }
    Ok(key)
}

async fn require_instance(
    context: &Context,
    key: &Authorized<ServiceKey>,
    ip: &str,
    port: u16,
) -> ApiResult<()> {
    let Context { api, principal, .. } = context;
    check_param(ParamName::Ip, ip)?;
    let Some(silent) = absence(context, || api.look_up_service(key, Some((ip, port)))).await?
    else {
        return Ok(());
    };
    namespace(context, &key.namespace).await?;

    let address = HostPort {
        host: ip.into(),
        port,
    };
    let other = api
        .service_with_address(principal, context.language(), key, (ip, port))
        .await;
    let error = if other.is_some() {
        ApiError::not_found(ErrorCode::InstanceElsewhere)
            .with("service", key.full_name())
            .with("address", address)
            .suggesting(other)
    } else if is_registered_here(context, key) {
        instance_not_found(key, ip, port).suggesting(address_on_host(context, key, ip))
    } else {
        service_not_found(context, key).await
    };
    Err(error.unconfirmed_by(&silent))
}

/// The error for an instance that does not exist.
pub(crate) fn instance_not_found(key: &ServiceKey, ip: &str, port: u16) -> ApiError {
    ApiError::not_found(ErrorCode::InstanceNotFound)
        .with("service", key.full_name())
        .with(
            "address",
            HostPort {
                host: ip.into(),
                port,
            },
        )
}

/// An instance of the service on the same host. A similar IP address is not suggested, because it
/// belongs to another machine.
fn address_on_host(context: &Context, key: &Authorized<ServiceKey>, ip: &str) -> Option<HostPort> {
    if !context.principal.may_read(key) {
        return None;
    }
    let (_, view) = context.api.service(key).ok()??;
    let mut instances = view
        .publications
        .values()
        .flat_map(|publisher| publisher.instances());
    let instance = instances.find(|instance| instance.ip.eq_ignore_ascii_case(ip))?;
    Some(HostPort {
        host: instance.ip.clone(),
        port: instance.port,
    })
}

/// Adds the cluster to the address of an instance. The request need not name it if only one
/// instance has this IP address and port.
pub(crate) fn address_in_cluster(
    context: &Context,
    key: &Authorized<ServiceKey>,
    (ip, port): (&str, u16),
    cluster: &str,
) -> ApiResult<Address> {
    let addresses = context.api.drains().addresses_at(key, ip, port)?;
    if cluster.is_empty()
        && let [(only, _)] = addresses.as_slice()
    {
        return Ok(only.clone());
    }

    let cluster = cluster_name(cluster)?;
    let clusters: BTreeSet<_> = addresses
        .into_iter()
        .map(|(address, _)| address.cluster)
        .collect();
    if !clusters.contains(&cluster) {
        return Err(cluster_not_found(context, key, &cluster, &clusters));
    }
    Ok(Address {
        ip: ip.into(),
        port,
        cluster,
    })
}

/// Validates the address of a host. Clients may register any text, so it is not parsed.
fn check_ip(ip: &str) -> ApiResult<()> {
    Ok(check_param(ParamName::Ip, not_blank("ip", ip)?)?)
}

/// The sender, if it may change at least one service in `namespace`, or with `None` in any. The
/// caller must authorize each service that it changes.
fn service_writer(context: &Context, namespace: Option<&str>) -> ApiResult<Principal> {
    let principal = context.defer_authorization();
    let all_services = AllServices(namespace.map(Into::into));
    if !principal.may_some(Action::Write, ResourceKind::Services, namespace) {
        context.authorize(&all_services)?;
    }
    context.audit(&all_services);
    Ok(principal)
}

/// The host of an address at which a service of the namespace has an instance, or has just had one.
/// The caller must check the permission for each of these services.
pub(crate) async fn address(context: &Context, request: &DrainAllRequest) -> ApiResult<HostKey> {
    let DrainAllRequest { ip, port, .. } = request;
    let id = namespace(context, &request.namespace).await?;
    let principal = service_writer(context, Some(&id))?;

    check_ip(ip)?;
    if *port == 0 {
        return Err(ApiError::out_of_range("port", 1, u16::MAX));
    }
    let host = HostKey::new(&id, ip);
    let api = &context.api;
    let Some(silent) = absence(context, || api.look_up_host(&host, Some(*port))).await? else {
        return Ok(host);
    };

    let has_just_left = !request.undo
        && api
            .drains()
            .services_in_use(&principal, ip, Some(*port))?
            .is_empty()
        && api
            .has_ended_at(&principal, &host, *port, JUST_LEFT)
            .await?;
    if has_just_left {
        return Ok(host);
    }
    Err(address_not_found(context, &host, Some(*port)).unconfirmed_by(&silent))
}

/// The namespaces that have a readable instance at this address, or a maintenance of this host.
/// Fails for an unknown address. The caller must authorize its changes.
pub(crate) async fn namespaces_at(
    context: &Context,
    ip: &str,
    port: Option<u16>,
) -> ApiResult<BTreeSet<CompactString>> {
    let principal = service_writer(context, None)?;
    check_ip(ip)?;
    if port == Some(0) {
        return Err(ApiError::out_of_range("port", 1, u16::MAX));
    }

    context.api.group.catch_up().await?;
    let drains = context.api.drains();
    let services = drains.readable_services_at(&principal, ip, port)?;
    let mut namespaces: BTreeSet<_> = services
        .iter()
        .map(|service| service.key.namespace.clone())
        .collect();
    if port.is_none() {
        namespaces.extend(drains.namespaces_in_maintenance(&principal, ip)?);
    }
    if !namespaces.is_empty() {
        return Ok(namespaces);
    }

    let host = HostKey::new("*", ip);
    match port {
        Some(port)
            if context
                .api
                .has_ended_at(&principal, &host, port, JUST_LEFT)
                .await? =>
        {
            Ok(namespaces)
        }
        _ => Err(address_not_found(context, &host, port)),
    }
}

/// A host in a namespace that exists, or in which the host is in maintenance. The host need not
/// have instances.
pub(crate) async fn host(context: &Context, id: &str, ip: &str) -> ApiResult<Authorized<HostKey>> {
    let host = HostKey::new(&namespace_id(context, id)?, ip);

    // A namespace that nobody has created vanishes with its services, as when its only host is
    // down. The maintenance stays, and must still be extended or ended.
    let is_in_maintenance = match context
        .principal
        .filter(OperationId::DrainHost, host.clone())
    {
        Some(visible) => context.api.drains().maintenance(&visible)?.is_some(),
        None => false,
    };
    if !is_in_maintenance {
        namespace(context, id).await?;
    }

    let host = context.authorize(host)?;
    check_ip(ip)?;
    Ok(host)
}

/// Fails unless a host has an instance in its namespace.
pub(crate) async fn require_instances_on(
    context: &Context,
    host: &Authorized<HostKey>,
) -> ApiResult<()> {
    match absence(context, || context.api.look_up_host(host, None)).await? {
        None => Ok(()),
        Some(silent) => Err(address_not_found(context, host, None).unconfirmed_by(&silent)),
    }
}

/// The error for a host, or for its `port`, without instances in the namespace. It suggests another
/// namespace that has one there.
fn address_not_found(context: &Context, host: &HostKey, port: Option<u16>) -> ApiError {
    let in_use = context
        .api
        .drains()
        .services_in_use(&context.principal, &host.ip, port)
        .unwrap_or_default();
    let other_namespace = in_use.first().map(|service| &service.namespace);
    let code = match other_namespace {
        Some(_) => ErrorCode::AddressElsewhere,
        None => ErrorCode::AddressNotFound,
    };

    let address = match port {
        Some(port) => HostPort {
            host: host.ip.clone(),
            port,
        }
        .to_string(),
        None => host.ip.to_string(),
    };
    ApiError::not_found(code)
        .with("namespace", &host.namespace)
        .with("address", address)
        .suggesting(other_namespace)
}

/// The maintenance of a host. Fails if there is none.
pub(crate) async fn maintenance(
    context: &Context,
    host: &Authorized<HostKey>,
) -> ApiResult<Arc<Maintenance>> {
    if context.api.drains().maintenance(host)?.is_none() {
        confirm_absence(context).await?;
    }
    context.api.drains().maintenance(host)?.ok_or_else(|| {
        ApiError::not_found(ErrorCode::MaintenanceNotFound)
            .with("ip", &host.ip)
            .with("namespace", &host.namespace)
    })
}

fn config_key(context: &Context, names: &ConfigReference) -> ApiResult<ConfigKey> {
    let data_id = not_blank("dataId", &names.data_id)?;
    Ok(ConfigKey::new(
        &namespace_id(context, &names.namespace)?,
        &names.group,
        data_id,
    )?)
}

/// A config that the sender may use in this request, whether it exists or not.
pub(crate) async fn authorize_config(
    context: &Context,
    names: &ConfigReference,
) -> ApiResult<Authorized<ConfigKey>> {
    let key = config_key(context, names)?;
    match context.authorize(key.clone()) {
        Ok(key) => Ok(key),
        Err(error) => Err(denied(context, error, &key.namespace, config_name(&key)).await),
    }
}

async fn require_config(context: &Context, key: &Authorized<ConfigKey>) -> ApiResult<()> {
    let policy = context.api.policy();
    if context
        .api
        .configs()
        .has_versions(&context.principal, key)?
    {
        return Ok(());
    }
    confirm_absence(context).await?;
    if context
        .api
        .configs()
        .has_versions(&context.principal, key)?
    {
        return Ok(());
    }
    // Any other request has just caught up with the leader.
    if context.head.method == Method::GET {
        policy.check_missing_config()?;
    }
    namespace(context, &key.namespace).await?;
    Err(config_not_found(context, key).await)
}

async fn config_not_found(context: &Context, key: &ConfigKey) -> ApiError {
    let suggestion = nearest_name(context, config_name(key)).await;
    ApiError::not_found(ErrorCode::ConfigNotFound)
        .with("config", key)
        .suggesting(suggestion)
}

/// A config that exists, or that was removed and still has its history.
pub(crate) async fn config(
    context: &Context,
    names: &ConfigReference,
) -> ApiResult<Authorized<ConfigKey>> {
    let key = authorize_config(context, names).await?;
    require_config(context, &key).await?;
    Ok(key)
}

/// Like [`config`], for the source of a copy, which the sender need only be allowed to read.
pub(crate) async fn source_config(
    context: &Context,
    names: &ConfigReference,
) -> ApiResult<Authorized<ConfigKey>> {
    let key = context
        .principal
        .authorize(OperationId::GetConfig, config_key(context, names)?)?;
    require_config(context, &key).await?;
    Ok(key)
}

/// Like [`config`], but also accepts one for which listeners wait.
pub(crate) async fn known_config(
    context: &Context,
    names: &ConfigReference,
) -> ApiResult<Authorized<ConfigKey>> {
    let api = &context.api;
    let key = authorize_config(context, names).await?;
    if !api.configs().has_versions(&context.principal, &key)?
        && api
            .configs()
            .config_listeners(&key)
            .await?
            .listeners
            .is_empty()
    {
        require_config(context, &key).await?;
    }
    Ok(key)
}

/// A config that the request may create. Its namespace must exist.
pub(crate) async fn new_config(
    context: &Context,
    names: &ConfigReference,
) -> ApiResult<Authorized<ConfigKey>> {
    let key = authorize_config(context, names).await?;
    namespace(context, &key.namespace).await?;
    check_new_configs(context, slice::from_ref(&key)).await?;
    Ok(key)
}

/// With strict handling, fails if one of these configs of a namespace is new, and is probably a
/// mistake for an existing one.
pub(crate) async fn check_new_configs(
    context: &Context,
    keys: &[Authorized<ConfigKey>],
) -> ApiResult<()> {
    let Context { api, principal, .. } = context;
    let mut new = Vec::new();
    for key in keys {
        if !api.configs().has_versions(principal, key)? && is_strict(context) {
            new.push(ConfigKey::clone(key));
        }
    }

    let suggestions = api.similar_configs(principal, context.language(), &new);
    for (key, similar) in new.iter().zip(suggestions.await) {
        if similar.is_some() && !is_awaited(context, key).await? {
            return reject_similar(&key.id, similar);
        }
    }
    Ok(())
}

/// Whether the sender may read a config, and a client listens to it. Its name is then no mistake.
async fn is_awaited(context: &Context, key: &ConfigKey) -> ApiResult<bool> {
    let Ok(key) = context
        .principal
        .authorize(OperationId::GetConfig, key.clone())
    else {
        return Ok(false);
    };
    let list = context.api.configs().config_listeners(&key).await?;
    Ok(!list.listeners.is_empty())
}

/// Checks the group and the name of a copy, if somebody has typed others than those of its source.
pub(crate) async fn copy(context: &Context, source: &ConfigKey, copy: &ConfigKey) -> ApiResult<()> {
    if copy.group == source.group && copy.id == source.id {
        return Ok(());
    }
    check_new_name(context, &copy.id, config_name(copy)).await
}

/// Checks whether the namespace of an import was forgotten. Its first config stands for all.
pub(crate) async fn import(context: &Context, first: &ConfigKey) -> ApiResult<()> {
    if first.namespace != DEFAULT_NAMESPACE {
        return Ok(());
    }
    check_new_name(context, &first.id, config_name(first)).await
}

/// For a list of configs that is empty. With strict handling, fails if its filter has a group or a
/// name without a wildcard that does not exist.
pub(crate) async fn config_filter(
    context: &Context,
    namespace: &str,
    group: &str,
    id: &str,
) -> ApiResult<()> {
    let is_name = |text: &str| !text.is_empty() && !text.contains('*');
    if !is_strict(context) || namespace == "*" || !(is_name(group) || is_name(id)) {
        return Ok(());
    }

    // Usually the names exist, and another condition has emptied the list.
    let whole_namespace = ConfigFilter::all_of(namespace)?;
    let named = ConfigFilter {
        group: group.into(),
        id: id.into(),
        ..whole_namespace.clone()
    };
    let configs = context.api.configs();
    let first = configs.list_configs(&context.principal, named, PageSpec::first(1));
    if !first.await?.configs.is_empty() {
        return Ok(());
    }

    let (_, configs) = context
        .api
        .configs()
        .find_configs(&context.principal, whole_namespace, 0..usize::MAX)
        .await?;
    let groups: BTreeSet<&str> = configs
        .iter()
        .map(|config| config.key.group.as_str())
        .collect();
    if is_name(group) && !groups.contains(group) {
        check_param(ParamName::Group, group)?;
        return Err(ApiError::not_found(ErrorCode::GroupNotFound)
            .with("group", group)
            .suggesting(nearest(group, groups)));
    }

    let group = if is_name(group) { group } else { "" };
    let exists = configs
        .iter()
        .any(|config| config.key.id == id && (group.is_empty() || config.key.group == group));
    if is_name(id) && !exists {
        let key = ConfigKey::new(namespace, group, id)?;
        // A config that the sender may not read may well exist.
        if let Err(error) = context.principal.authorize(OperationId::GetConfig, &key) {
            let suggestion = nearest_name(context, config_name(&key)).await;
            return Err(ApiError::from(error).suggesting(suggestion));
        }
        return Err(config_not_found(context, &key).await);
    }
    Ok(())
}

/// The users, roles and permissions, including all changes that any node has acknowledged.
pub(crate) async fn current_rules(context: &Context) -> ApiResult<Arc<AccessRules>> {
    confirm_absence(context).await?;
    Ok(context.reader()?.committed_access()?)
}

/// Fails unless the user exists. Only for admins.
pub(crate) async fn user(context: &Context, name: &str) -> ApiResult<()> {
    let rules = current_rules(context).await?;
    if rules.password(name).is_some() {
        return Ok(());
    }
    Err(ApiError::not_found(ErrorCode::UserNotFound)
        .with("user", name)
        .suggesting(nearest(name, rules.users())))
}

/// Checks the name of a new user. Only for admins.
pub(crate) fn new_user(context: &Context, name: &str) -> ApiResult<()> {
    let users = context.api.authorizer.rules().users().cloned().collect();
    check_new_among(context, name, &users)
}

/// The roles that have a user or a permission, or that the settings give.
async fn roles(context: &Context) -> ApiResult<BTreeSet<CompactString>> {
    let rules = current_rules(context).await?;
    let mut roles = BTreeSet::from([CompactString::from(ADMIN_ROLE)]);
    roles.extend(rules.members().map(|member| member.role.clone()));
    roles.extend(
        rules
            .permissions()
            .map(|permission| permission.role.clone()),
    );
    let configured = context.api.authorizer.configured_roles();
    roles.extend(configured.map(CompactString::from));
    Ok(roles)
}

/// Fails unless the role exists. Only for admins.
pub(crate) async fn role(context: &Context, name: &str) -> ApiResult<()> {
    let roles = roles(context).await?;
    if roles.contains(name) {
        return Ok(());
    }
    Err(ApiError::not_found(ErrorCode::RoleNotFound)
        .with("role", name)
        .suggesting(nearest(name, &roles)))
}

/// Checks a role that the request may create. Only for admins.
pub(crate) async fn new_role(context: &Context, name: &str) -> ApiResult<()> {
    let roles = roles(context).await?;

    // Whoever types `admin` or `Administrators` expects the role that may do everything.
    let lowercase = name.to_lowercase();
    let word = lowercase.trim_start_matches("role_").trim_end_matches('s');
    if is_strict(context) && !roles.contains(name) && matches!(word, "admin" | "administrator") {
        return reject_similar(name, Some(ADMIN_ROLE));
    }
    check_new_among(context, name, &roles)
}

/// Checks the resource of a new permission. Its namespace must exist. Its services and configs
/// need not, because a client needs the permission to create them.
pub(crate) async fn resource(context: &Context, resource: &Resource) -> ApiResult<()> {
    if !KINDS.into_iter().any(|kind| resource.touches(kind, None))
        && !resource.covers_registries(None)
    {
        return Err(ApiError::invalid(ErrorCode::InvalidResource));
    }
    let Some(id) = resource.namespace() else {
        return Ok(());
    };
    namespace(context, id).await?;

    let (_, group, name) = resource.parts();
    for kind in KINDS {
        if !resource.touches(kind, None) {
            continue;
        }
        let (namespace, group) = (id.into(), group.into());
        let name = name.trim_start_matches(kind.prefix()).into();
        let typed = match kind {
            ResourceKind::Services => service_name(&ServiceKey {
                namespace,
                group,
                name,
            }),
            ResourceKind::Configs => config_name(&ConfigKey {
                namespace,
                group,
                id: name,
            }),
        };
        check_new_name(context, resource.as_str(), typed).await?;
    }
    Ok(())
}

/// Fails unless a site of this name is linked. Only for admins.
pub(crate) async fn site(context: &Context, name: &str) -> ApiResult<()> {
    confirm_absence(context).await?;
    let origins = context.api.bridges.origins().into_iter();
    let sites: BTreeSet<CompactString> = origins
        .filter(|origin| origin.link().is_some())
        .map(|origin| origin.name)
        .collect();
    if sites.contains(name) {
        return Ok(());
    }
    Err(ApiError::not_found(ErrorCode::SiteNotFound)
        .with("site", name)
        .suggesting(nearest(name, &sites)))
}

/// For a search in the audit log that has found nothing. With strict handling, fails if its
/// filter names something that does not exist. Only for admins.
pub(crate) async fn audit_filter(context: &Context, filter: &AuditFilter) -> ApiResult<()> {
    if !is_strict(context) {
        return Ok(());
    }

    let operations: BTreeSet<&str> = OperationId::ALL
        .iter()
        .map(|operation| operation.name())
        .collect();
    if !filter.operation.is_empty() && !operations.contains(filter.operation.as_str()) {
        return Err(ApiError::invalid(ErrorCode::InvalidRequest)
            .because(format!("there is no operation {}", filter.operation))
            .suggesting(nearest(&filter.operation, operations)));
    }
    // Only the names of external identities have a colon, and Roster has no list of those.
    if !filter.user.is_empty() && !filter.user.contains(':') {
        user(context, &filter.user).await?;
    }
    if !filter.namespace.is_empty() {
        namespace(context, &filter.namespace).await?;
    }

    let reader = context.reader()?;
    if let Some(prefix) = filter.target.strip_prefix(ResourceKind::Services.prefix()) {
        let key = ServiceKey::new("", "", prefix)?;
        let exists = reader
            .complete()?
            .services(None)
            .any(|service| service.key.name.starts_with(prefix));
        if !exists {
            return Err(service_not_found(context, &key).await);
        }
    }
    if let Some(prefix) = filter.target.strip_prefix(ResourceKind::Configs.prefix()) {
        let key = ConfigKey::new("", "", prefix)?;
        let exists = reader
            .committed_configs()?
            .keys()
            .any(|key| key.id.starts_with(prefix));
        if !exists {
            return Err(config_not_found(context, &key).await);
        }
    }
    Ok(())
}
