//! Writes changes by people and tools to the audit trail.

use axum::http::StatusCode;
use roster_auth::audit::{AuditEntry, differences};
use roster_engine::acl::{AccessTarget, ResourcePath};
use roster_model::{
    Address, Audience, ConfigKey, HostPort, MetadataOperation, NamespaceOperation, OriginOperation,
    PersistentOperation, Proposal, ServiceKey, limits,
};
use serde_json::{Value, json};

use crate::{
    http::{context::Context, params::Params, router::routes},
    nacos::http::read_as_node,
};

/// Of a request with more parameters, only those of its operation are recorded. The others could
/// push them out of the entry.
const PARAMETERS: usize = 20;

/// A change that the node is about to make.
pub(crate) struct AuditedChange {
    target: AccessTarget,
    /// What changes, if the target does not name it.
    subject: Option<String>,
    request: Value,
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
        let mut request = context.params.without_secrets();
        let mut params = Params::default();
        hide_passwords(&mut request);
        if let Some(given) = request
            .as_object_mut()
            .filter(|given| given.len() > PARAMETERS)
        {
            let known = || {
                routes()
                    .filter(|route| route.operation == context.operation)
                    .flat_map(|route| route.params)
            };
            given.retain(|name, _| known().any(|param| param.name == name));
        }
        if let AccessTarget::Services(place) | AccessTarget::Configs(place) = target {
            let ResourcePath {
                namespace,
                group,
                name,
            } = place;
            for (param, value) in [
                ("namespaceId", namespace),
                ("groupName", group),
                ("serviceName", name),
                ("dataId", name),
            ] {
                params.add(param.into(), value.clone());
            }
        }
        let this = Self {
            target: target.clone(),
            subject: None,
            drain: None,
            request,
            before: Value::Null,
            params,
        };
        Self {
            before: this.state(context),
            ..this
        }
    }

    /// Makes the entry more precise once the proposal is known: names the instance, namespace,
    /// account or origin that changes, and reads the state before the change if that is still
    /// unknown. Of several instances, the first is read.
    pub(crate) fn narrow(&mut self, context: &Context, proposal: &Proposal) {
        let of = |Address { ip, port, cluster }: &Address| {
            vec![
                ("ip", ip.clone()),
                ("port", port.to_string().into()),
                ("clusterName", cluster.clone()),
            ]
        };
        self.subject = match proposal {
            // Of the several changes of a grant, the longest subject has both the role and the
            // user.
            Proposal::Access(operation) => self
                .subject
                .take()
                .into_iter()
                .chain(operation.subject())
                .max_by_key(String::len),
            Proposal::Namespace(
                NamespaceOperation::Create(one) | NamespaceOperation::Update(one),
            ) => Some(format!("namespace {}", one.id)),
            Proposal::Origin(OriginOperation::Start(origin)) => Some(format!(
                "origin {} at {}",
                origin.name,
                origin.urls().join(", ")
            )),
            Proposal::Namespace(NamespaceOperation::Delete(id)) => Some(format!("namespace {id}")),
            Proposal::Metadata(MetadataOperation::Override { amendments, .. }) => {
                match amendments.as_slice() {
                    [(address, _)] => Some(format!("{} {}", self.target, address.host_port())),
                    _ => None,
                }
            }
            Proposal::Metadata(MetadataOperation::Drain { address, .. }) => {
                Some(format!("{} {}", self.target, address.host_port()))
            }
            Proposal::Instance(
                PersistentOperation::Health { ip, port, .. }
                | PersistentOperation::Deregister { ip, port, .. },
            ) => Some(format!(
                "{} {}",
                self.target,
                HostPort {
                    host: ip.clone(),
                    port: *port
                }
            )),
            _ => None,
        };
        let part = match proposal {
            _ if !self.before.is_null() => return,
            Proposal::Metadata(MetadataOperation::Override { amendments, .. }) => amendments
                .first()
                .map(|(address, _)| of(address))
                .unwrap_or_default(),
            Proposal::Metadata(MetadataOperation::Drain {
                service, address, ..
            }) => {
                self.drain = Some((service.clone(), address.clone()));
                of(address)
            }
            Proposal::Instance(PersistentOperation::Health { ip, port, .. }) => of(&Address {
                ip: ip.clone(),
                port: *port,
                cluster: context.params.text("clusterName").into(),
            }),
            Proposal::Namespace(
                NamespaceOperation::Create(namespace) | NamespaceOperation::Update(namespace),
            ) => {
                vec![("namespaceId", namespace.id.clone())]
            }
            Proposal::Namespace(NamespaceOperation::Delete(id)) => {
                vec![("namespaceId", id.clone())]
            }
            _ => return,
        };
        for (name, value) in part {
            self.params.add(name.into(), value);
        }
        self.before = self.state(context);
    }

    /// The current state of the changed object as JSON: what the Nacos API shows, plus drains, and
    /// the revisions of a config and its gray releases.
    fn state(&self, context: &Context) -> Value {
        let mut state = current_state(context, self.params.clone());
        if let Some(((service, address), members)) = self.drain.as_ref().zip(state.as_object_mut())
            && let Some(service) = context
                .api
                .authorizer
                .node()
                .filter(context.operation, service)
            && let Ok(Some((_, view))) = context.api.service(&service)
        {
            members.insert("drained".into(), view.is_drained(address).into());
        }
        if let AccessTarget::Configs(ResourcePath {
            namespace,
            group,
            name,
        }) = &self.target
            && (state.is_object() || state.is_null())
            && let Ok(key) = ConfigKey::new(namespace, group, name)
            && let Some(key) = context.api.authorizer.node().filter(context.operation, key)
        {
            let running = context
                .api
                .versions(&key)
                .unwrap_or_default()
                .into_iter()
                .filter(|(_, end)| end.is_none());
            for (config, _) in running {
                let name = match config.audience {
                    Audience::All => "revision".to_owned(),
                    _ => format!("gray release {}", config.audience.gray_name()),
                };
                state[name] = json!(config.revision);
            }
        }
        state
    }

    /// Reads the state after the change, and returns the future that writes the audit entry with
    /// the differences and the HTTP `status`. Nothing is written unless that future is run.
    pub(crate) fn end(
        self,
        context: &Context,
        status: StatusCode,
    ) -> impl Future<Output = ()> + use<> {
        let after = self.state(context);
        let (before, after) = differences(self.before, after);
        let entry = context
            .principal
            .audit_entry(context.operation, &self.target);
        let entry = AuditEntry {
            target: self.subject.map_or(entry.target, Into::into),
            agent: context
                .caller
                .agent
                .chars()
                .take(limits::CLIENT_WORDS)
                .collect(),
            request: self.request,
            before,
            after,
            status: status.as_u16(),
            ..entry
        };
        let trail = context.api.authorizer.audit.clone();
        async move { trail.write(vec![entry]).await }
    }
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

/// Removes the members `pwd` and `headers` of health checks, at any depth. A `healthChecker` that
/// is JSON inside a string, as in Nacos requests, is first replaced by its parsed value, or by null
/// if it is malformed.
fn hide_passwords(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.remove("pwd");
            members.remove("headers");
            for (name, member) in members {
                if let (true, Some(text)) = (name == "healthChecker", member.as_str()) {
                    *member = serde_json::from_str(text).unwrap_or_default();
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
