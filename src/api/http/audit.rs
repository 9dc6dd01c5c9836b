//! Writes changes by people and tools to the audit trail.

use std::sync::Arc;

use axum::{
    body::Bytes,
    http::{Request, StatusCode},
};
use compact_str::CompactString;
use roster_auth::audit::{AuditEntry, differences};
use roster_engine::acl::{AccessTarget, OperationId, Protected, ResourcePath};
use roster_model::{
    AccessOperation, Address, Audience, AuditedRequest, ConfigKey, DEFAULT_NAMESPACE, HostPort,
    MetadataOperation, NamespaceOperation, OriginOperation, PersistentOperation, Proposal,
    ServiceKey, limits,
};
use roster_wire::JsonSize;
use serde_json::{Value, json};

use crate::http::{
    Api, ApiVersion, caller::CallerHeaders, context::Context, params::Params, route::RouteHandler,
};

/// A change that the node is about to make.
pub(crate) struct AuditedChange {
    /// Has the id and the sender, which the entry shares with its replicated records.
    entry: AuditEntry,
    target: AccessTarget,
    /// What changes, if the target does not name it.
    subject: Option<String>,
    /// For the operation that shows what changes.
    params: Params,
    before: Value,
    /// For a drain: its instance. The Nacos API does not show whether that is drained.
    drain: Option<(ServiceKey, Address)>,
}

impl AuditedChange {
    /// Starts the audit entry of a request: records its parameters without secrets, and the
    /// target's state before the change.
    pub(crate) fn begin(context: &Context, target: &AccessTarget) -> Self {
        let mut params = Params::default();
        if let AccessTarget::Services(path) | AccessTarget::Configs(path) = target {
            params.add("namespaceId".into(), path.namespace.clone());
            params.add("groupName".into(), path.group.clone());
            params.add("serviceName".into(), path.name.clone());
            params.add("dataId".into(), path.name.clone());
        }

        let mut entry = context.principal.audit_entry(context.operation, target);
        entry.request = recorded_params(context);
        if entry.namespace.is_none() {
            // A grant or a restore needs an admin, so only its parameters name the namespace.
            entry.namespace = entry.request["namespace"].as_str().map(Into::into);
        }

        let mut change = Self {
            entry,
            target: target.clone(),
            subject: None,
            drain: None,
            before: Value::Null,
            params,
        };
        change.before = change.read_state(context);
        change
    }

    /// Makes the entry more precise once the proposal is known: names the instance, namespace,
    /// account or origin that changes, and reads the state before the change if that is still
    /// unknown. Of several instances, the first is read.
    pub(crate) fn refine_subject(&mut self, context: &Context, proposal: &Proposal) {
        self.subject = self.subject_of(proposal);
        if let Some(namespace) = namespace_of(proposal) {
            self.entry.namespace = Some(namespace);
        }

        let knows_state_before = !self.before.is_null();
        if knows_state_before {
            return;
        }

        // `read_state` finds the object by `self.params`, so add the parameters that name it.
        match proposal {
            Proposal::Metadata(MetadataOperation::Override { amendments, .. }) => {
                if let Some((address, _)) = amendments.first() {
                    self.select_instance(address);
                }
            }
            Proposal::Metadata(MetadataOperation::Drain {
                service, address, ..
            }) => {
                // This makes `read_state` also report whether the instance is drained.
                self.drain = Some((service.clone(), address.clone()));
                self.select_instance(address);
            }
            Proposal::Instance(PersistentOperation::Health { ip, port, .. }) => {
                self.select_instance(&Address {
                    ip: ip.clone(),
                    port: *port,
                    cluster: context.params.text("clusterName").into(),
                });
            }
            Proposal::Namespace(
                NamespaceOperation::Create(namespace) | NamespaceOperation::Update(namespace),
            ) => {
                self.params.add("namespaceId".into(), namespace.id.clone());
            }
            Proposal::Namespace(NamespaceOperation::Delete(id)) => {
                self.params.add("namespaceId".into(), id.clone());
            }
            // No parameter is added, so there is nothing new to read.
            _ => return,
        }

        self.before = self.read_state(context);
    }

    /// What makes all nodes keep a record of a proposal of this request. Call
    /// [`Self::refine_subject`] first.
    pub(crate) fn replicated(&self, context: &Context, proposal: &Proposal) -> AuditedRequest {
        // Each proposal of a grant gets its own record, which names only what that one changes.
        let subject = match proposal {
            Proposal::Access(operation) => operation.subject(),
            _ => self.subject.clone(),
        };
        let target = subject.unwrap_or_else(|| proposal.target().to_string());
        self.replicated_about(context, target)
    }

    /// Names what changes, and returns what makes all nodes keep a record of that.
    pub(crate) fn set_subject(&mut self, context: &Context, subject: String) -> AuditedRequest {
        self.subject = Some(subject.clone());
        self.replicated_about(context, subject)
    }

    fn replicated_about(&self, context: &Context, target: String) -> AuditedRequest {
        let runtime = context.api.connections.runtime();
        AuditedRequest {
            at: runtime.clock().now().wall,
            target: target.into(),
            ..self.entry.to_replicated(&runtime.cluster())
        }
    }

    /// Makes [`Self::read_state`] read this instance.
    fn select_instance(&mut self, Address { ip, port, cluster }: &Address) {
        self.params.add("ip".into(), ip.clone());
        self.params.add("port".into(), port.to_string().into());
        self.params.add("clusterName".into(), cluster.clone());
    }

    /// Names what a proposal changes. `None` if the target says enough.
    fn subject_of(&self, proposal: &Proposal) -> Option<String> {
        let target = &self.target;
        match proposal {
            Proposal::Access(operation) => {
                // One request can make several proposals: a grant creates a user, assigns a role
                // and adds a permission. Keep the longest subject, which names role and user.
                let subjects = [self.subject.clone(), operation.subject()];
                subjects.into_iter().flatten().max_by_key(String::len)
            }
            Proposal::Origin(OriginOperation::Start(origin)) => {
                let urls = origin.urls().join(", ");
                Some(format!("origin {} at {urls}", origin.name))
            }

            Proposal::Namespace(
                NamespaceOperation::Create(namespace) | NamespaceOperation::Update(namespace),
            ) => Some(format!("namespace {}", namespace.id)),
            Proposal::Namespace(NamespaceOperation::Delete(id)) => Some(format!("namespace {id}")),

            Proposal::Metadata(MetadataOperation::Override { amendments, .. }) => {
                match amendments.as_slice() {
                    [(address, _)] => Some(format!("{target} {}", address.host_port())),
                    _ => None,
                }
            }
            Proposal::Metadata(MetadataOperation::Drain { address, .. }) => {
                Some(format!("{target} {}", address.host_port()))
            }
            Proposal::Maintenance(operation) => Some(format!("{target} {}", operation.host().ip)),
            Proposal::Instance(
                PersistentOperation::Health { ip, port, .. }
                | PersistentOperation::Deregister { ip, port, .. },
            ) => {
                let address = HostPort {
                    host: ip.clone(),
                    port: *port,
                };
                Some(format!("{target} {address}"))
            }
            _ => None,
        }
    }

    /// The current state of the changed object as JSON: what the Nacos API shows, plus drains, and
    /// the revisions of a config and its gray releases.
    fn read_state(&self, context: &Context) -> Value {
        let mut state = current_state(context, self.params.clone());
        if state.is_object()
            && let Some(is_drained) = self.is_drained(context)
        {
            state["drained"] = is_drained.into();
        }
        if let AccessTarget::Configs(path) = &self.target
            && (state.is_object() || state.is_null())
        {
            add_revisions(&mut state, context, path);
        }
        state
    }

    /// For a drain, whether its instance is drained now. `None` for other changes, and if the
    /// service cannot be read.
    fn is_drained(&self, Context { api, operation, .. }: &Context) -> Option<bool> {
        let (service, address) = self.drain.as_ref()?;
        let service = api.authorizer.node().filter(*operation, service)?;
        let (_, view) = api.service(&service).ok().flatten()?;
        Some(view.is_drained(address))
    }

    /// Reads the state after the change, and queues the audit entry with the differences and the
    /// HTTP `status`. The returned future waits until it is written.
    pub(crate) fn end(
        self,
        context: &Context,
        status: StatusCode,
    ) -> impl Future<Output = ()> + use<> {
        let after = self.read_state(context);
        let (before, after) = differences(self.before, after);

        let Context { api, caller, .. } = context;
        let mut entry = AuditEntry {
            at: api.connections.runtime().clock().now().wall,
            agent: caller.agent.chars().take(limits::CLIENT_WORDS).collect(),
            before,
            after,
            status: status.as_u16(),
            ..self.entry
        };
        if let Some(subject) = self.subject {
            entry.target = subject.into();
        }

        api.authorizer.audit.write(vec![entry])
    }
}

/// The namespace that a proposal changes, or for which it changes a permission.
fn namespace_of(proposal: &Proposal) -> Option<CompactString> {
    match proposal {
        Proposal::Namespace(NamespaceOperation::Delete(id)) => Some(id.clone()),
        Proposal::Access(
            AccessOperation::AddPermission(permission)
            | AccessOperation::AddExternalPermission(permission)
            | AccessOperation::RemovePermission(permission),
        ) => {
            // Nacos tools leave the id of the default namespace out.
            let resource = &permission.resource;
            if resource.as_str().starts_with(':') {
                Some(DEFAULT_NAMESPACE.into())
            } else {
                resource.namespace().map(Into::into)
            }
        }
        _ => proposal.namespace().map(Into::into),
    }
}

/// The parameters of a request as the audit trail records them: those that its operation declares,
/// without the secret ones. Any other parameter may be a token, under a name that a client chose.
fn recorded_params(context: &Context) -> Value {
    let names = context.api.routes.recorded_names(context.operation);
    let mut request = context.params.select(names);
    hide_passwords(&mut request);
    request
}

/// Adds the current revisions of a config and of its gray releases to `state`.
fn add_revisions(state: &mut Value, Context { api, operation, .. }: &Context, path: &ResourcePath) {
    let Ok(key) = ConfigKey::new(&path.namespace, &path.group, &path.name) else {
        return;
    };
    let Some(key) = api.authorizer.node().filter(*operation, key) else {
        return;
    };

    for (config, end) in api.versions(&key).unwrap_or_default() {
        if end.is_some() {
            continue;
        }
        let name = match config.audience {
            Audience::All => "revision".to_owned(),
            _ => format!("gray release {}", config.audience.gray_name()),
        };
        state[name] = json!(config.revision);
    }
}

/// Runs a read operation with the rights of the node, in the newest version of the Nacos API that
/// has it, and returns its JSON. `None` if the operation fails or does not answer with JSON at
/// once.
fn read_as_node(api: &Arc<Api>, id: OperationId, params: Params) -> Option<Bytes> {
    let (head, ()) = Request::new(()).into_parts();
    let caller = CallerHeaders::default();
    let context = Context::new(api.clone(), id, head, caller, params, api.authorizer.node());

    for wanted in [ApiVersion::V3, ApiVersion::V2, ApiVersion::V1] {
        for route in api.routes.of_operation(id) {
            if let RouteHandler::Nacos(version, operation) = route.handler
                && version == wanted
            {
                return operation.read_json(&context, route, version);
            }
        }
    }
    None
}

/// Runs the read operation that belongs to this change, and returns its JSON without secrets and
/// times. Null if there is no such operation, or nothing to show.
fn current_state(Context { api, operation, .. }: &Context, params: Params) -> Value {
    let body = operation
        .shown_by()
        .and_then(|shown_by| read_as_node(api, shown_by, params));
    let mut shown: Value = body
        .and_then(|body| serde_json::from_slice(&body).ok())
        .unwrap_or_default();
    hide_passwords(&mut shown);
    // The text of a config may contain passwords, and the audit trail is not encrypted. Even the
    // MD5 would let somebody test guesses. The history of the config has both.
    if let Some(shown) = shown.as_object_mut() {
        shown.remove("content");
        shown.remove("md5");
        shown.remove("encryptedDataKey");
        // The entry has the time.
        shown.remove("createTime");
        shown.remove("modifyTime");
    }
    shown
}

/// Parses a health check that is JSON inside a string. Null if it is malformed, or if it has more
/// objects and arrays than any check, because no memory is reserved for them.
fn parse_checker(text: &str) -> Value {
    const MAX_CONTAINERS: usize = 2;

    if JsonSize::of(text.as_bytes()).containers() > MAX_CONTAINERS {
        return Value::Null;
    }
    serde_json::from_str(text).unwrap_or_default()
}

/// Removes the members `pwd`, `password` and `headers` of health checks, at any depth. A
/// `healthChecker` that is JSON inside a string, as in Nacos requests, is first replaced by its
/// parsed value, or by null if it is malformed.
fn hide_passwords(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.remove("pwd");
            members.remove("password");
            members.remove("headers");
            for (name, member) in members {
                // A checker may be JSON inside a string. Parse it to reach its secrets.
                if name == "healthChecker"
                    && let Some(text) = member.as_str()
                {
                    *member = parse_checker(text);
                }
                hide_passwords(member);
            }
        }
        Value::Array(elements) => {
            for element in elements {
                hide_passwords(element);
            }
        }
        _ => {}
    }
}
