//! Reads values from JSON bodies. Operations that take JSON also take forms, because one SDK sends
//! these.

use serde_json::Value;

use crate::nacos::http::{NacosCall, NacosError};

/// The JSON body. `None` if the body is empty or has another content type, and an error if it is
/// malformed.
pub(super) fn read(call: &NacosCall<'_>) -> Result<Option<Value>, NacosError> {
    Ok(call.params.json().map_err(NacosError::validation)?.cloned())
}

/// The JSON body, or else the JSON in the parameter `name`. `None` if the request has neither, and
/// an error if the JSON is malformed.
pub(super) fn value(call: &NacosCall<'_>, name: &str) -> Result<Option<Value>, NacosError> {
    let given = || call.params.get(name).map(serde_json::from_str).transpose();
    read(call)?.map_or_else(
        || given().map_err(NacosError::validation),
        |body| Ok(Some(body)),
    )
}

/// The string `name` in the JSON `body`. Only a request without such a body falls back to its
/// parameters.
pub(super) fn text<'a>(
    call: &'a NacosCall<'_>,
    body: Option<&'a Value>,
    name: &str,
) -> Option<&'a str> {
    match body {
        Some(body) => body.get(name)?.as_str(),
        None => call.params.get(name),
    }
}

/// The error for a missing body.
pub(super) fn missing() -> NacosError {
    NacosError::parameter_missing("Required request body is missing")
}
