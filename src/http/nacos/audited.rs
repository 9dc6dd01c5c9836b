//! Writes changes by people and tools to the audit trail.

use axum::http::{Request, StatusCode};
use serde_json::Value;

use crate::{
    access::{Place, Target},
    audit::{AuditEntry, differences},
    http::{
        caller::Caller,
        context::Context,
        nacos::{Answer, Call, Generation, Step, routes},
        params::Params,
    },
};

/// Parameters that say which part of the target changes, and their names in the operation that shows it.
const PARTS: [(&str, &str); 7] = [
    ("ip", "ip"),
    ("port", "port"),
    ("clusterName", "clusterName"),
    ("cluster", "clusterName"),
    ("customNamespaceId", "namespaceId"),
    ("namespaceId", "namespaceId"),
    ("namespace", "namespaceId"),
];

/// A change that the node is about to make.
pub(in crate::http) struct AuditedChange {
    target: String,
    request: Value,
    /// For the operation that shows what changes.
    params: Params,
    before: Value,
}

impl AuditedChange {
    /// Notes what is there before the change.
    pub(in crate::http) fn begin(context: &Context, target: &Target) -> Self {
        let (mut request, mut params) = (context.params.without_secrets(), Params::default());
        hide_passwords(&mut request);
        if let Target::Services(place) | Target::Documents(place) = target {
            let Place { namespace, group, name } = place;
            for (param, value) in
                [("namespaceId", namespace), ("groupName", group), ("serviceName", name), ("dataId", name)]
            {
                params.add(param.into(), value.clone());
            }
        }
        for (given, name) in PARTS {
            match &request[given] {
                Value::String(text) => params.add(name.into(), text.into()),
                Value::Number(number) => params.add(name.into(), number.to_string().into()),
                _ => {}
            }
        }
        Self { target: target.to_string(), request, before: shown(context, params.clone()), params }
    }

    /// Writes the change to the audit trail.
    pub(in crate::http) fn end(self, context: &Context, status: StatusCode) -> impl Future<Output = ()> + use<> {
        let (before, after) = differences(self.before, shown(context, self.params));
        let entry = AuditEntry {
            at: context.api.connections.runtime().clock().now().wall,
            user: context.principal.user(),
            from: context.principal.address(),
            agent: context.caller.agent.clone(),
            operation: context.operation.name().into(),
            target: self.target.into(),
            request: self.request,
            before,
            after,
            status: status.as_u16(),
            count: 1,
        };
        let trail = context.api.authorizer.audit.clone();
        async move { trail.write(vec![entry]).await }
    }
}

/// What the operation that shows the changed thing answers now. Null if there is no such operation, or nothing to show.
fn shown(Context { api, operation: id, .. }: &Context, params: Params) -> Value {
    let shown_by =
        |generation| routes().find(|route| Some(route.operation.id) == id.shown_by() && route.generation == generation);
    let Some(route) = [Generation::V3, Generation::V2, Generation::V1].into_iter().find_map(shown_by) else {
        return Value::Null;
    };
    let head = (Request::new(()).into_parts().0, Caller::default());
    let context = Context::new(api.clone(), route.operation.id, head, params, api.authorizer.node());
    let mut shown: Value = match (route.operation.run)(&Call::new(&context, route)) {
        Ok(Step::Answer(Answer::Data(body) | Answer::Bare(body))) => serde_json::from_slice(&body).unwrap_or_default(),
        _ => return Value::Null,
    };
    hide_passwords(&mut shown);
    // The text of a document may contain passwords. Its history has the text.
    if let Some(shown) = shown.as_object_mut() {
        shown.remove("content");
    }
    shown
}

/// Removes the passwords and headers of health checks, at any depth. In requests to the API of Nacos a checker is a text.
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
        Value::Array(elements) => elements.iter_mut().for_each(hide_passwords),
        _ => {}
    }
}
