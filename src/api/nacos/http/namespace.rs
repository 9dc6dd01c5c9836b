//! Creates, changes, deletes and lists namespaces.
//!
//! The default namespace always exists and cannot be changed. The v1 and v2 APIs return an empty id
//! for it.

use roster_engine::acl::AccessTarget;
use roster_model as model;
use roster_model::{
    DEFAULT_NAMESPACE, Namespace, NamespaceOperation, Proposal, check_param, limits,
};
use serde_json::{Value, json};
use uuid::Uuid;

use super::prelude::*;

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/console/namespaces", V1, &LIST_OR_ONE),
    Route::nacos(Post, "/v1/console/namespaces", V1, &CREATE_V1),
    Route::nacos(Put, "/v1/console/namespaces", V1, &UPDATE_V1),
    Route::nacos(Delete, "/v1/console/namespaces", V1, &DELETE),
    Route::nacos(Get, "/v2/console/namespace/list", V2, &LIST),
    Route::nacos(Get, "/v2/console/namespace", V2, &DETAIL),
    Route::nacos(Post, "/v2/console/namespace", V2, &CREATE),
    Route::nacos(Put, "/v2/console/namespace", V2, &UPDATE),
    Route::nacos(Delete, "/v2/console/namespace", V2, &DELETE),
    Route::nacos(Get, "/v3/admin/core/namespace/list", V3, &LIST),
    Route::nacos(Get, "/v3/admin/core/namespace/check", V3, &COUNT),
    Route::nacos(Get, "/v3/admin/core/namespace", V3, &DETAIL),
    Route::nacos(Post, "/v3/admin/core/namespace", V3, &CREATE),
    Route::nacos(Put, "/v3/admin/core/namespace", V3, &UPDATE),
    Route::nacos(Delete, "/v3/admin/core/namespace", V3, &DELETE),
    Route::nacos(Get, "/v3/console/core/namespace/list", V3, &LIST),
    Route::nacos(Get, "/v3/console/core/namespace/exist", V3, &EXISTS),
    Route::nacos(Get, "/v3/console/core/namespace", V3, &DETAIL),
    Route::nacos(Post, "/v3/console/core/namespace", V3, &CONSOLE_CREATE),
    Route::nacos(Put, "/v3/console/core/namespace", V3, &UPDATE),
    Route::nacos(Delete, "/v3/console/core/namespace", V3, &DELETE),
];

const ID: Param = Param::text("namespaceId", "dev", "Id of the namespace.").required();
const NEW_ID: Param = Param {
    about: "Id of the namespace. If it is blank, a random id is used.",
    ..ID
};
const CUSTOM_ID: Param = Param {
    name: "customNamespaceId",
    ..NEW_ID
};
const NAME: Param = Param::text(
    "namespaceName",
    "Development",
    "Display name, without the characters `@#$%^&*`.",
)
.required();
const DESCRIPTION: Param = Param::text("namespaceDesc", "For developers", "Description.");
/// Other names of these parameters, for changes in the v1 API.
const ID_V1: Param = Param {
    name: "namespace",
    ..ID
};
const NAME_V1: Param = Param {
    name: "namespaceShowName",
    ..NAME
};

const LIST: Operation = Operation::new(OperationId::ListNamespaces, list);

const LIST_OR_ONE: Operation = Operation::new(OperationId::ListNamespaces, list_or_one)
    .params(&[
        Param::text(
            "show",
            "all",
            "With `all`, the response is the namespace `namespaceId`.",
        )
        .reshaping(),
        Param {
            required: false,
            ..ID
        },
        Param::boolean(
            "checkNamespaceIdExist",
            "false",
            "With `true`, the response is whether the namespace `customNamespaceId` exists.",
        ),
        Param {
            required: false,
            ..CUSTOM_ID
        },
    ])
    .faults(&[404]);

const DETAIL: Operation = Operation::new(OperationId::GetNamespace, detail)
    .params(&[ID])
    .faults(&[404]);

const COUNT: Operation = Operation::new(OperationId::ExistsNamespace, |call| {
    Ok(NacosAnswer::json(&json!(u8::from(call.exists(ID.name)?))))
})
.params(&[ID]);

const EXISTS: Operation = Operation::new(OperationId::ExistsNamespace, |call| {
    Ok(NacosAnswer::json(&json!(call.exists(CUSTOM_ID.name)?)))
})
.params(&[CUSTOM_ID]);

const CREATE: Operation = Operation::new(OperationId::CreateNamespace, |call| {
    create(call, call.checked(ID.name, call.present(ID.name)?)?)
})
.params(&[NEW_ID, NAME, DESCRIPTION]);

const CREATE_V1: Operation = Operation {
    params: &[CUSTOM_ID, NAME, DESCRIPTION],
    run: |call| {
        create(
            call,
            call.checked(CUSTOM_ID.name, call.present(CUSTOM_ID.name)?)?,
        )
    },
    ..CREATE
};

const CONSOLE_CREATE: Operation = Operation {
    params: &[
        Param {
            required: false,
            ..CUSTOM_ID
        },
        NAME,
        DESCRIPTION,
    ],
    run: |call| {
        create(
            call,
            call.checked(CUSTOM_ID.name, call.params.text(CUSTOM_ID.name))?,
        )
    },
    ..CREATE
};

const UPDATE: Operation = Operation::new(OperationId::UpdateNamespace, |call| {
    update(call, &ID, &NAME)
})
.params(&[ID, NAME, DESCRIPTION]);

const UPDATE_V1: Operation = Operation {
    params: &[ID_V1, NAME_V1, DESCRIPTION],
    run: |call| update(call, &ID_V1, &NAME_V1),
    ..UPDATE
};

const DELETE: Operation = Operation::new(OperationId::DeleteNamespace, delete).params(&[ID]);

/// Answers with the default namespace and all that operators have created.
fn list(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let all = call.context.reader()?.namespaces()?;
    let default = shown_default(
        call,
        if call.version == V3 {
            DEFAULT_NAMESPACE
        } else {
            ""
        },
    );
    let all: Value = [default]
        .into_iter()
        .chain(all.values().map(|namespace| to_json(call, namespace)))
        .collect();
    Ok(NacosAnswer::wrapped(call.version, &all))
}

/// The v1 API has three reads at one path. By its parameters, answers with one namespace, whether
/// one exists, or all.
fn list_or_one(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    if call.params.text("show") == "all" {
        return detail(call);
    }
    if call.read_flag("checkNamespaceIdExist")? {
        return Ok(NacosAnswer::json(&json!(call.exists(CUSTOM_ID.name)?)));
    }
    list(call)
}

/// Answers with the namespace in `namespaceId`.
fn detail(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let id = call.checked(ID.name, call.single(ID.name, "String")?)?;
    if is_default(id) {
        return Ok(NacosAnswer::json(&shown_default(
            call,
            if call.version == V3 { id } else { "" },
        )));
    }
    let namespace = call
        .namespace(id)?
        .ok_or_else(|| NacosError::no_namespace(id))?;
    Ok(NacosAnswer::json(&to_json(call, &namespace)))
}

/// Creates a namespace with this id, or with a random UUID if the id is blank.
fn create(call: &NacosCall<'_>, id: &str) -> Result<NextStep, NacosError> {
    let name = legal_name(call.checked(NAME.name, call.present(NAME.name)?)?)?;
    let id = match id.trim() {
        "" => Uuid::new_v4().to_string(),
        id => legal_id(id)?.to_owned(),
    };
    let namespace = Namespace {
        id: id.into(),
        name: name.into(),
        description: description(call)?,
    };

    call.context.authorize(AccessTarget::Server)?;
    let (api, writer) = (call.context.api.clone(), call.context.writer().clone());
    Ok(NextStep::Wait(Box::pin(async move {
        writer
            .apply_all(api.leftover_removals(&namespace.id).await?)
            .await?;
        Ok(propose(NamespaceOperation::Create(namespace)))
    })))
}

/// Sets the display name and the description of a namespace. `id` and `name` are the parameters
/// that this API version uses.
fn update(call: &NacosCall<'_>, id: &Param, name: &Param) -> Result<NextStep, NacosError> {
    let id = call.checked(id.name, call.present(id.name)?)?;
    let name = legal_name(call.checked(name.name, call.present(name.name)?)?)?;
    let namespace = Namespace {
        id: id.into(),
        name: name.into(),
        description: description(call)?,
    };
    Ok(propose(NamespaceOperation::Update(namespace)))
}

/// Deletes the namespace in `namespaceId`. If it is unused, its empty services and the permissions
/// that name it go with it. Otherwise everything but its name stays.
fn delete(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let id = call.checked(ID.name, call.single(ID.name, "String")?)?;
    let deletion = propose(NamespaceOperation::Delete(id.into()));

    call.context.authorize(AccessTarget::Server)?;
    let (api, writer) = (call.context.api.clone(), call.context.writer().clone());
    let id = id.to_owned();
    Ok(NextStep::Wait(Box::pin(async move {
        api.group.catch_up().await?;
        if is_default(&id) {
            return Ok(deletion);
        }

        let removals = [api.service_removals(&id)?, api.permission_removals(&id)].concat();
        if !removals.is_empty() && !api.is_namespace_in_use(&id).await? {
            // A service that has expired meanwhile, or has got an instance, is no error.
            writer.apply_all(removals).await?;
        }
        Ok(deletion)
    })))
}

/// Builds the [`NextStep`] that proposes a change of a namespace to Raft, and then answers `true`.
fn propose(operation: NamespaceOperation) -> NextStep {
    NextStep::propose_for(
        Proposal::Namespace(operation),
        NacosAnswer::of(&json!(true)),
    )
}

impl NacosCall<'_> {
    /// Looks up a namespace that an operator has created. Fails if the sender is not authorized for
    /// the server as a whole. Also fails while this node may lack committed changes, so that no
    /// namespace is wrongly reported missing.
    fn namespace(&self, id: &str) -> Result<Option<Namespace>, NacosError> {
        Ok(self.context.reader()?.namespaces()?.get(id).cloned())
    }

    /// Validates `given`, the value of the parameter `name`, with the rules of Nacos' parameter
    /// filter for ids and names of namespaces, and returns it. Other parameters, and routes on
    /// which Nacos does not use that filter, pass unchecked.
    fn checked<'b>(&self, name: &str, given: &'b str) -> Result<&'b str, NacosError> {
        let rule = match name {
            "namespaceId" | "customNamespaceId" => Some(model::ParamName::Namespace),
            "namespaceName" => Some(model::ParamName::NamespaceName),
            _ => None,
        };
        if let Some(rule) = rule.filter(|_| self.is_checked) {
            check_param(rule, given)?;
        }
        Ok(given)
    }

    /// Whether the namespace whose id is in the parameter `name` is the default one or was created.
    fn exists(&self, name: &'static str) -> Result<bool, NacosError> {
        let id = self.checked(name, self.single(name, "String")?)?;
        Ok(id == DEFAULT_NAMESPACE || self.namespace(id)?.is_some())
    }
}

/// Whether `id` names the default namespace. The v1 and v2 APIs use an empty id for it.
fn is_default(id: &str) -> bool {
    id.is_empty() || id == DEFAULT_NAMESPACE
}

/// Checks the length and the characters of a new namespace's id, and returns the id. On most routes
/// [`NacosCall::checked`] has rejected invalid ids before, with another text.
fn legal_id(id: &str) -> Result<&str, NacosError> {
    if id.chars().count() > limits::NAMESPACE_V3 {
        return Err(NacosError::IllegalNamespace(format!(
            "too long namespaceId, over {}",
            limits::NAMESPACE_V3
        )));
    }
    let legal = model::is_namespace(id);
    if legal {
        Ok(id)
    } else {
        Err(NacosError::IllegalNamespace(format!(
            "namespaceId [{id}] mismatch the pattern"
        )))
    }
}

/// Checks that the display name of a namespace is not blank and follows the rules of Nacos.
fn legal_name(name: &str) -> Result<&str, NacosError> {
    if name.trim().is_empty() || check_param(model::ParamName::NamespaceName, name).is_err() {
        return Err(NacosError::IllegalNamespace(format!(
            "namespaceName [{name}] contains illegal char"
        )));
    }
    Ok(name)
}

/// The parameter `namespaceDesc`, if it is given. Fails if it is too long.
fn description(call: &NacosCall<'_>) -> Result<Option<compact_str::CompactString>, NacosError> {
    let given = call.params.get(DESCRIPTION.name);
    match given.filter(|given| given.chars().count() > limits::NAMESPACE_DESCRIPTION) {
        None => Ok(given.map(Into::into)),
        Some(_) => {
            let limit = limits::NAMESPACE_DESCRIPTION;
            Err(NacosError::IllegalNamespace(format!(
                "too long namespaceDesc, over {limit}"
            )))
        }
    }
}

/// The default namespace as JSON, under the id that the API version uses for it.
fn shown_default(call: &NacosCall<'_>, id: &str) -> Value {
    entry(call, id, DEFAULT_NAMESPACE, Some("Default Namespace"), 0)
}

/// A namespace that an operator has created, as JSON.
fn to_json(call: &NacosCall<'_>, namespace: &Namespace) -> Value {
    // Both numbers mean that an operator created the namespace.
    let kind = if call.version == V3 { 1 } else { 2 };
    entry(
        call,
        &namespace.id,
        &namespace.name,
        namespace.description.as_deref(),
        kind,
    )
}

/// A namespace as JSON, with its number of configs and a constant quota. `kind` is the `type` of
/// Nacos, 0 for the default namespace.
fn entry(call: &NacosCall<'_>, id: &str, name: &str, description: Option<&str>, kind: u8) -> Value {
    json!({
        "namespace": id,
        "namespaceShowName": name,
        "namespaceDesc": description,
        "quota": 200,
        "configCount": call.api
            .configs().count_configs(if is_default(id) { DEFAULT_NAMESPACE } else { id })
            .unwrap_or_default(),
        "type": kind,
    })
}
