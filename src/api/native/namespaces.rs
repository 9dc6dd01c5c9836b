//! Lists, creates and removes namespaces.

use roster_model::{
    DEFAULT_NAMESPACE, Namespace, NamespaceOperation, ParamError, ParamName, Proposal, check_param,
    is_namespace, limits,
};
use roster_schema::{CHANGED, ChangeResponse, CreateNamespaceRequest, ErrorCode, NamespaceEntry};
use uuid::Uuid;

use crate::{
    http::{ApiError, ApiResult, context::Context},
    native::not_blank,
};

/// `GET /roster/v1/namespaces`: lists the namespaces in which the user may read something, the
/// default one first.
pub(super) async fn list(context: &Context) -> ApiResult<Vec<NamespaceEntry>> {
    let visible = context.api.visible_namespaces(&context.principal)?;
    let entries = visible.into_iter().map(|(id, created)| match created {
        Some(Namespace {
            name, description, ..
        }) => NamespaceEntry {
            id,
            name,
            description,
            created: true,
        },
        None => NamespaceEntry {
            name: id.clone(),
            id,
            description: None,
            created: false,
        },
    });
    let mut all: Vec<NamespaceEntry> = entries.collect();
    all.sort_by_key(|entry| entry.id != DEFAULT_NAMESPACE);
    Ok(all)
}

/// `POST /roster/v1/namespaces`: creates a namespace, with a random id unless one is given.
pub(super) async fn create(
    context: &Context,
    asked: CreateNamespaceRequest,
) -> ApiResult<ChangeResponse> {
    let CreateNamespaceRequest {
        id,
        name,
        description,
    } = asked;
    let id = if id.trim().is_empty() {
        Uuid::new_v4().to_string().into()
    } else {
        id
    };
    check_param(ParamName::Namespace, &id)?;
    if !is_namespace(&id) {
        return Err(ParamError::Characters("id").into());
    }
    check_param(ParamName::NamespaceName, not_blank("name", &name)?)?;
    if description.chars().count() > limits::NAMESPACE_DESCRIPTION {
        return Err(ParamError::Length("description", limits::NAMESPACE_DESCRIPTION).into());
    }
    change(
        context,
        NamespaceOperation::Create(Namespace {
            id,
            name,
            description: Some(description),
        }),
    )
    .await
}

/// `DELETE /roster/v1/namespaces?id=`: removes a namespace that somebody created. Its services and
/// configs stay.
pub(super) async fn remove(context: &Context) -> ApiResult<ChangeResponse> {
    let id = context.params.required("id")?;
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
