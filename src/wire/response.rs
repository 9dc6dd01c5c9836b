//! The bodies of unary responses. Every body has `resultCode`, `errorCode` and `success`, and never
//! a null: the Rust and Go SDKs need the keys, the Python SDK rejects nulls.

use bytes::Bytes;
use roster_model::ClientId;
use serde::Serialize;

use crate::{BodyParts, ServiceInfo, service_info::ENVELOPE};

/// The JSON of a message, ready to be sent and shared.
pub type Body = Bytes;

/// Serializes a message of this crate as a JSON body. Panics if serde rejects the value, which
/// cannot happen with these types.
pub(super) fn json<T: Serialize>(value: &T) -> Body {
    serde_json::to_vec(value)
        .expect("own types have text keys and finite numbers")
        .into()
}

/// A plain success response, for example to a health check.
pub fn done() -> Body {
    Bytes::from_static(br#"{"resultCode":200,"errorCode":0,"success":true}"#)
}

/// The answer to a registration of an instance of either kind.
pub fn registered() -> Body {
    Bytes::from_static(
        br#"{"resultCode":200,"errorCode":0,"success":true,"type":"registerInstance"}"#,
    )
}

/// The answer to a deregistration.
pub fn deregistered() -> Body {
    Bytes::from_static(
        br#"{"resultCode":200,"errorCode":0,"success":true,"type":"deregisterInstance"}"#,
    )
}

/// The success response to the registration of a batch of instances.
pub fn batch_registered() -> Body {
    Bytes::from_static(
        br#"{"resultCode":200,"errorCode":0,"success":true,"type":"batchRegisterInstance"}"#,
    )
}

/// The response to a `ServerCheckRequest`: tells the client the id of its connection, and that it
/// may negotiate abilities.
pub fn server_check(connection: &ClientId) -> Body {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct ServerCheck<'a> {
        result_code: u16,
        error_code: u16,
        success: bool,
        connection_id: &'a str,
        support_ability_negotiation: bool,
    }
    json(&ServerCheck {
        result_code: 200,
        error_code: 0,
        success: true,
        connection_id: connection.as_str(),
        support_ability_negotiation: true,
    })
}

/// The response with one page of service `names`, and the `count` over all pages. If it does not
/// fit into a gRPC message of `limit` bytes, fails with its length in bytes.
pub fn service_list(count: usize, names: &[impl AsRef<str>], limit: usize) -> Result<Body, usize> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct ServiceList<'a> {
        result_code: u16,
        error_code: u16,
        success: bool,
        count: usize,
        service_names: Vec<&'a str>,
    }

    let service_names = names.iter().map(AsRef::as_ref).collect();
    let body = json(&ServiceList {
        result_code: 200,
        error_code: 0,
        success: true,
        count,
        service_names,
    });

    if fits_message(&body, limit) {
        Ok(body)
    } else {
        Err(body.len())
    }
}

/// Whether a response with this body fits into a gRPC message of `limit` bytes.
pub fn fits_message(body: &Body, limit: usize) -> bool {
    body.len() + ENVELOPE <= limit
}

/// The success response with the instance list of a service. `message` is `None` for a query, and
/// the text `success` for a subscription. The message must need no JSON escaping, because it is
/// copied as it is.
pub fn service_view(info: &ServiceInfo<'_>, message: Option<&str>) -> BodyParts {
    const SUCCESS: &str = r#"{"resultCode":200,"errorCode":0,"success":true,"#;
    match message {
        Some(message) => info.to_message(&[SUCCESS, r#""message":""#, message, r#"","#]),
        None => info.to_message(&[SUCCESS]),
    }
}
