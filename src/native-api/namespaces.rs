//! Lists, creates and removes namespaces.

use roster_api::http::{ApiError, ApiResult, context::Context};
use roster_model::{
    DEFAULT_NAMESPACE, Namespace, NamespaceOperation, ParamError, ParamName, Proposal, check_param,
    limits,
};
use roster_schema::{
    CHANGED, ChangeResponse, CreateNamespaceRequest, DeleteNamespaceParams, ErrorCode,
    NamespaceEntry, NoInput,
};
use uuid::Uuid;

use crate::not_blank;

/// `GET /roster/v1/namespaces`: lists the namespaces in which the user may read something, the
/// default one first.
pub(crate) async fn list(context: &Context, _: NoInput) -> ApiResult<Vec<NamespaceEntry>> {
    let mut entries = Vec::new();
    for (id, details) in context.api.visible_namespaces(&context.principal)? {
        let entry = match details {
            Some(namespace) => NamespaceEntry {
                id,
                name: namespace.name,
                description: namespace.description,
                created: true,
            },
            // Nobody created it: it is the default one, used by clients, or named in a permission.
            None => NamespaceEntry {
                name: id.clone(),
                id,
                description: None,
                created: false,
            },
        };

        if entry.id == DEFAULT_NAMESPACE {
            entries.insert(0, entry);
        } else {
            entries.push(entry);
        }
    }
    Ok(entries)
}

/// `POST /roster/v1/namespaces`: creates a namespace, with a random id unless one is given.
pub(crate) async fn create(
    context: &Context,
    request: CreateNamespaceRequest,
) -> ApiResult<ChangeResponse> {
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

    let namespace = Namespace {
        id,
        name,
        description: Some(description),
    };
    change(context, NamespaceOperation::Create(namespace)).await
}

/// `DELETE /roster/v1/namespaces?id=`: removes a namespace that somebody created. Its services and
/// configs stay.
pub(crate) async fn remove(
    context: &Context,
    params: DeleteNamespaceParams,
) -> ApiResult<ChangeResponse> {
    let id = params.id.required()?;
    context.api.group.catch_up().await?;
    if !context.reader()?.namespaces()?.contains_key(id) {
        return Err(ApiError::not_found(ErrorCode::NamespaceNotFound).with("namespace", id));
    }
    change(context, NamespaceOperation::Delete(id.into())).await
}

/// Authorizes a change of a namespace, proposes it to Raft, and waits until it is applied.
async fn change(context: &Context, operation: NamespaceOperation) -> ApiResult<ChangeResponse> {
    context
        .propose(context.authorize(Proposal::Namespace(operation))?)
        .await?;
    Ok(CHANGED)
}
