//! Lists, creates, renames and removes namespaces.

use roster_api::http::{ApiError, ApiResult, context::Context};
use roster_cluster::raft::GroupError;
use roster_engine::node::NodeError;
use roster_model::{
    DEFAULT_NAMESPACE, Namespace, NamespaceOperation, ParamError, ParamName, Proposal,
    RegistryError, check_param, limits,
};
use roster_schema::{
    CHANGED, ChangeResponse, CreateNamespaceRequest, DeleteNamespaceParams, ErrorCode,
    NamespaceEntry, NamespaceList, NoInput, UpdateNamespaceRequest,
};
use uuid::Uuid;

use crate::{
    not_blank,
    plans::{Prepared, propose_all},
    resolve,
};

/// `GET /roster/v1/namespaces`: lists the namespaces in which the user may read something, the
/// default one first.
pub(crate) async fn list(context: &Context, _: NoInput) -> ApiResult<NamespaceList> {
    let mut namespaces = Vec::new();
    for (id, details) in context.api.visible_namespaces(&context.principal)? {
        let anonymous_access = context.api.authorizer.allows_anonymous_access(&id);
        let entry = match details {
            Some(namespace) => NamespaceEntry {
                id,
                name: namespace.name,
                description: namespace.description,
                created: true,
                anonymous_access,
            },
            // Nobody created it: it is the default one, used by clients, or named in a permission.
            None => NamespaceEntry {
                name: id.clone(),
                id,
                description: None,
                created: false,
                anonymous_access,
            },
        };

        if entry.id == DEFAULT_NAMESPACE {
            namespaces.insert(0, entry);
        } else {
            namespaces.push(entry);
        }
    }
    Ok(NamespaceList { namespaces })
}

/// Validates the name and the description of a namespace.
fn check_labels(name: &str, description: &str) -> ApiResult<()> {
    check_param(ParamName::NamespaceName, not_blank("name", name)?)?;
    if description.chars().count() > limits::NAMESPACE_DESCRIPTION {
        return Err(ParamError::Length("description", limits::NAMESPACE_DESCRIPTION).into());
    }
    Ok(())
}

/// `POST /roster/v1/namespaces/update`: changes the name or the description of a namespace that
/// somebody has created.
pub(crate) async fn update(
    context: &Context,
    request: UpdateNamespaceRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    context.api.group.catch_up().await?;
    let id = resolve::namespace(context, not_blank("id", &request.id)?).await?;
    let Some(stored) = context.reader()?.namespaces()?.get(&id).cloned() else {
        return Err(ApiError::conflict(ErrorCode::Conflict)
            .because("only a namespace that was created has a name and a description"));
    };

    let is_renamed = request.name.as_ref().is_some_and(|new| *new != stored.name);
    let name = request.name.unwrap_or(stored.name);
    let description = request.description.or(stored.description);
    check_labels(&name, description.as_deref().unwrap_or_default())?;
    if is_renamed {
        resolve::new_namespace(context, &id, &name)?;
    }

    let namespace = Namespace {
        id,
        name,
        description,
    };
    let proposal = Proposal::Namespace(NamespaceOperation::Update(namespace));
    Ok(Prepared::proposing(context, vec![proposal], CHANGED))
}

/// `POST /roster/v1/namespaces`: creates a namespace, with a random id unless one is given.
pub(crate) async fn create(
    context: &Context,
    request: CreateNamespaceRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let CreateNamespaceRequest {
        id,
        name,
        description,
    } = request;
    let id = if id.trim().is_empty() {
        Uuid::new_v4().to_string().into()
    } else {
        id
    };

    check_param(ParamName::Namespace, &id)?;
    check_labels(&name, &description)?;
    resolve::new_namespace(context, &id, &name)?;

    let namespace = Namespace {
        id,
        name,
        description: Some(description),
    };
    let mut proposals = context.api.leftover_removals(&namespace.id).await?;
    proposals.push(Proposal::Namespace(NamespaceOperation::Create(namespace)));
    Ok(Prepared::proposing(context, proposals, CHANGED))
}

/// `DELETE /roster/v1/namespaces?id=`: removes an unused namespace without configs and instances,
/// together with its empty services and the permissions that name it. Any other would go on to
/// exist, without its name.
pub(crate) async fn remove(
    context: &Context,
    params: DeleteNamespaceParams,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let id = not_blank("id", params.id.required()?)?;
    context.api.group.catch_up().await?;

    // Permissions may be all that is left of a namespace.
    let permission_removals = context.api.permission_removals(id);
    let id = if permission_removals.is_empty() {
        resolve::namespace(context, id).await?
    } else {
        id.into()
    };
    if id == DEFAULT_NAMESPACE {
        return Err(ApiError::conflict(ErrorCode::Conflict)
            .because("the default namespace cannot be removed"));
    }

    require_empty(context, &id)?;
    let mut proposals = context.api.service_removals(&id)?;
    if context.api.is_namespace_in_use(&id).await? {
        return Err(ApiError::conflict(ErrorCode::NamespaceInUse).with("namespace", id));
    }
    let is_created = context.reader()?.namespaces()?.contains_key(&id);
    if !is_created && proposals.is_empty() && permission_removals.is_empty() {
        // Only the settings of single sign-on name it.
        return Err(ApiError::not_found(ErrorCode::NamespaceNotFound).with("namespace", id));
    }

    // Each service and each permission is a change of its own, so the plan and the audit log show
    // it.
    let service_count = proposals.len();
    proposals.extend(permission_removals);
    proposals.push(Proposal::Namespace(NamespaceOperation::Delete(id)));
    Ok(Prepared::new(proposals, move |mut proposals| async move {
        // The services go first, so that the rest stays if an instance has registered meanwhile.
        let rest = proposals.split_off(service_count);
        remove_services(context, proposals).await?;
        propose_all(context, rest).await?;
        Ok(CHANGED)
    }))
}

/// Fails if a namespace has configs, or a service with instances.
fn require_empty(context: &Context, id: &str) -> ApiResult<()> {
    let reader = context.reader()?;
    let configs = reader.committed_configs()?.count_with_gray(id);
    let services = reader.registered()?.services(Some(id));
    let services_with_instances = services
        .filter(|service| service.view().instances > 0)
        .count();

    if configs > 0 || services_with_instances > 0 {
        return Err(ApiError::conflict(ErrorCode::NamespaceNotEmpty)
            .with("namespace", id)
            .with("configs", configs)
            .with("services", services_with_instances));
    }
    Ok(())
}

/// Makes the `removals` of services. A service that has expired meanwhile is no error.
async fn remove_services(context: &Context, removals: Vec<Proposal>) -> ApiResult<()> {
    for result in context.writer().apply_all(removals).await? {
        match result {
            Ok(_) | Err(NodeError::Registry(RegistryError::NoService(_))) => {}
            Err(rejection) => return Err(GroupError::Rejected(rejection).into()),
        }
    }
    Ok(())
}
