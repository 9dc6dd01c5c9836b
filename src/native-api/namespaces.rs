//! Lists, creates and removes namespaces.

use roster_api::http::{ApiError, ApiResult, context::Context};
use roster_model::{
    DEFAULT_NAMESPACE, Namespace, NamespaceOperation, ParamError, ParamName, Proposal, check_param,
    limits,
};
use roster_ops::names::Presence;
use roster_schema::{
    CHANGED, ChangeResponse, CreateNamespaceRequest, DeleteNamespaceParams, ErrorCode,
    NamespaceEntry, NamespaceList, NoInput,
};
use uuid::Uuid;

use crate::{not_blank, plans::Prepared, resolve};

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
    check_param(ParamName::NamespaceName, not_blank("name", &name)?)?;
    if description.chars().count() > limits::NAMESPACE_DESCRIPTION {
        return Err(ParamError::Length("description", limits::NAMESPACE_DESCRIPTION).into());
    }
    resolve::new_namespace(context, &id, &name)?;

    let namespace = Namespace {
        id,
        name,
        description: Some(description),
    };
    let proposal = Proposal::Namespace(NamespaceOperation::Create(namespace));
    Ok(Prepared::proposing(context, vec![proposal], CHANGED))
}

/// `DELETE /roster/v1/namespaces?id=`: removes a namespace that is empty and unused. Any other
/// would go on to exist, without its name.
pub(crate) async fn remove(
    context: &Context,
    params: DeleteNamespaceParams,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let id = not_blank("id", params.id.required()?)?;
    context.api.group.catch_up().await?;
    let id = resolve::namespace(context, id).await?;
    if id == DEFAULT_NAMESPACE {
        return Err(ApiError::conflict(ErrorCode::Conflict)
            .because("the default namespace cannot be removed"));
    }

    check_empty(context, &id)?;
    if context.api.look_up_namespace_use(&id).await? == Presence::Found {
        return Err(ApiError::conflict(ErrorCode::NamespaceInUse).with("namespace", id));
    }
    if !context.reader()?.namespaces()?.contains_key(&id) {
        // Only a permission of the sender names it.
        return Err(ApiError::not_found(ErrorCode::NamespaceNotFound).with("namespace", id));
    }
    let proposal = Proposal::Namespace(NamespaceOperation::Delete(id));
    Ok(Prepared::proposing(context, vec![proposal], CHANGED))
}

/// Fails if a namespace has configs or services.
fn check_empty(context: &Context, id: &str) -> ApiResult<()> {
    let reader = context.reader()?;
    let configs = reader.committed_configs()?.count_with_gray(id);
    let services = reader
        .complete()?
        .services(Some(id))
        .filter(|service| service.view().listed)
        .count();
    if configs == 0 && services == 0 {
        return Ok(());
    }
    Err(ApiError::conflict(ErrorCode::NamespaceNotEmpty)
        .with("namespace", id)
        .with("configs", configs)
        .with("services", services))
}
