//! The parameters of a request as the audit trail records them.

use roster_wire::JsonSize;
use serde_json::Value;

use crate::http::context::Context;

/// The parameters of a request as the audit trail records them: those that its operation declares,
/// without the secret ones. Any other parameter may be a token, under a name that a client chose.
pub(crate) fn recorded_params(context: &Context) -> Value {
    let names = context.api.routes.recorded_names(context.operation);
    let mut request = context.params.select(names);
    hide_passwords(&mut request);
    request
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
