//! The OpenAPI 3.1 description of the API. It is generated from the operations.
//!
//! The example requests consist of the examples of the parameters. The example responses are in `examples.json`. A test
//! sends the requests to a node and compares the responses. The schema of a response is derived from its example,
//! unless a parameter changes the schema.

use std::{collections::BTreeMap, sync::LazyLock};

use roster_engine::acl::OperationId;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{
    http::{
        ApiResult,
        context::Context,
        json_bytes,
        route::{Method, Param, ParamKind, Route, RouteHandler},
        router::routes,
    },
    nacos::http::ApiVersion,
};

/// The response to the example request of an operation.
#[derive(Deserialize)]
struct Example {
    content_type: String,
    body: Value,
}

/// The example responses, by `METHOD /path` with the default context path.
static EXAMPLES: LazyLock<BTreeMap<String, Example>> = LazyLock::new(|| {
    serde_json::from_str(include_str!("examples.json")).expect("written by the test that compares it")
});

/// `GET /roster/v1/openapi.json`: returns the OpenAPI description, which is built at the first request.
pub(crate) async fn serve(context: &Context) -> ApiResult {
    let Context { api, .. } = context;
    let description = api.description.get_or_init(|| description(api.settings.context.prefix()).to_string().into());
    Ok(json_bytes(description.clone()))
}

/// Builds the OpenAPI document from the route tables. `prefix` is the context path of the Nacos API.
fn description(prefix: &str) -> Value {
    let mut paths = Map::new();
    for route in routes() {
        let (path, operation) = match route.handler {
            RouteHandler::Nacos(version, operation) => {
                (format!("{prefix}{}", route.path), nacos_operation(route, version, operation.faults))
            }
            RouteHandler::Native(_) => (route.path.to_owned(), native_operation(route)),
            RouteHandler::Public(_) => continue,
        };
        paths.entry(path).or_insert_with(|| json!({}))[method(route.method)] = operation;
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Roster over HTTP",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "In the Nacos API, parameters may be in the query or in a form. Console paths are also served at the root.",
        },
        "paths": paths,
        "components": {"schemas": {"Fault": fault()}},
    })
}

/// Schema of errors in the v2 and v3 APIs.
fn fault() -> Value {
    json!({
        "type": "object",
        "required": ["code", "message", "data"],
        "properties": {
            "code": {"type": "integer"},
            "message": {"type": "string"},
            "data": {"type": ["string", "null"]},
        },
    })
}

/// The key of an HTTP method in an OpenAPI path item.
fn method(method: Method) -> &'static str {
    match method {
        Method::Get | Method::Any => "get",
        Method::Post => "post",
        Method::Put => "put",
        Method::Patch => "patch",
        Method::Delete => "delete",
    }
}

/// An OpenAPI operation object with the members that Nacos routes and native routes share.
fn common(id: OperationId, path: &str, tag: &str, params: &[Value], responses: &Value) -> Value {
    json!({
        "operationId": format!("{}{}", id.name(), path.replace(['/', '{', '}', '-', '.'], "_")),
        "summary": id.summary(),
        "tags": [tag],
        "x-needs": id.need().text(),
        "parameters": params,
        "responses": responses,
    })
}

/// The OpenAPI operation object of a Nacos route. A file parameter becomes a multipart body.
fn nacos_operation(route: &Route, version: ApiVersion, faults: &[u16]) -> Value {
    let (files, others): (Vec<&Param>, Vec<&Param>) =
        params(route, version).partition(|param| param.kind == ParamKind::File);
    let params: Vec<Value> = others.into_iter().map(|param| parameter(route.path, param)).collect();
    let mut operation =
        common(route.operation, route.path, &tag(route, version), &params, &responses(route, version, faults));
    for Param { name, about, .. } in files {
        let file = json!({"type": "string", "contentMediaType": "application/zip", "description": about});
        let schema = json!({"type": "object", "properties": {*name: file}, "required": [name]});
        operation["requestBody"] = json!({"content": {"multipart/form-data": {"schema": schema}}});
    }
    operation
}

/// The OpenAPI operation object of a native route. A POST has its parameters in a JSON body, others in the query.
fn native_operation(route: &Route) -> Value {
    let error = json!({"type": "object", "required": ["message"], "properties": {"message": {"type": "string"}}});
    let responses = json!({
        "200": {"description": "Done.", "content": {route.content_type: {}}},
        "default": {"description": "Refused, with the reason.", "content": {"application/json": {"schema": error}}},
    });
    if route.method != Method::Post {
        let params: Vec<Value> = route.params.iter().map(|param| parameter(route.path, param)).collect();
        return common(route.operation, route.path, "roster", &params, &responses);
    }
    let mut properties = json!({});
    let mut examples = json!({});
    for param in route.params {
        let (kind, example) =
            if param.kind == ParamKind::Json { ("object", read(param.example)) } else { typed(param) };
        properties[param.name] = json!({"type": kind, "description": param.about});
        examples[param.name] = example;
    }
    let required: Vec<&str> = route.params.iter().filter(|param| param.required).map(|param| param.name).collect();
    let schema =
        json!({"type": "object", "properties": properties, "required": required, "additionalProperties": false});
    let mut operation = common(route.operation, route.path, "roster", &[], &responses);
    operation["requestBody"] = json!({"content": {"application/json": {"schema": schema, "example": examples}}});
    operation
}

/// The parameters of the operation in the API version of this route.
fn params(route: &Route, version: ApiVersion) -> impl Iterator<Item = &'static Param> {
    route.params.iter().filter(move |param| param.only.is_empty() || param.only.contains(&version))
}

/// The tag of a route: its API version, and for v3 also the part of the API, such as `v3/admin`.
fn tag(route: &Route, version: ApiVersion) -> String {
    let parts = if version == ApiVersion::V3 { 2 } else { 1 };
    route.path.trim_start_matches('/').split('/').take(parts).collect::<Vec<_>>().join("/")
}

/// The JSON type for the declared kind of a parameter, and its example as a value of that type.
fn typed(param: &Param) -> (&'static str, Value) {
    match param.kind {
        ParamKind::Text | ParamKind::Json | ParamKind::File => ("string", json!(param.example)),
        ParamKind::Integer => ("integer", read(param.example)),
        ParamKind::Number => ("number", read(param.example)),
        ParamKind::Boolean => ("boolean", read(param.example)),
    }
}

/// The OpenAPI object of a parameter. It is in the path if `path` has a placeholder for it, otherwise in the query.
fn parameter(path: &str, param: &Param) -> Value {
    let in_path = path.contains(&format!("{{{}}}", param.name));
    let (kind, example) = typed(param);
    json!({
        "name": param.name,
        "in": if in_path { "path" } else { "query" },
        "required": param.required,
        "description": param.about,
        "schema": {"type": kind},
        "example": example,
    })
}

/// Parses the example of a parameter as JSON. Panics if it is malformed, which is a mistake in a route table.
fn read(example: &str) -> Value {
    serde_json::from_str(example).expect("examples of numbers and booleans read")
}

/// The OpenAPI responses of a Nacos route: status 200 with its recorded example, and each error status.
fn responses(route: &Route, version: ApiVersion, faults: &[u16]) -> Value {
    let mut responses = Map::new();
    let key = format!("{} /nacos{}", method(route.method).to_uppercase(), route.path);
    let done = match EXAMPLES.get(&key) {
        Some(example) => {
            let varies = params(route, version).any(|param| param.reshapes);
            let schema = if varies { json!({}) } else { shape(&example.body) };
            let body = json!({"schema": schema, "example": example.body});
            // With other parameters, the response may be JSON, a text or a file.
            let mut content = if varies { json!({"*/*": {}}) } else { json!({}) };
            content[&example.content_type] = body;
            json!({"description": "Done.", "content": content})
        }
        None => json!({"description": "Done."}),
    };
    responses.insert("200".into(), done);
    let refused = if route.params.is_empty() { &[][..] } else { &[400][..] };
    for status in refused.iter().chain(faults) {
        responses.insert(status.to_string(), refusal(version));
    }
    Value::Object(responses)
}

/// The OpenAPI response object for an error status of a Nacos route. The v1 API returns errors as plain text. The
/// others return JSON, or plain text if the parameter check fails.
fn refusal(version: ApiVersion) -> Value {
    let words = json!({"schema": {"type": "string"}});
    let fault = json!({"schema": {"$ref": "#/components/schemas/Fault"}});
    let content = match version {
        ApiVersion::V1 => json!({"text/plain": words}),
        _ => json!({"application/json": fault, "text/plain": words}),
    };
    json!({"description": "Refused, with the reason.", "content": content})
}

/// Members that may be null although their example is not.
const MAYBE_NULL: [&str; 11] = [
    "appName",
    "configTags",
    "createUser",
    "data",
    "desc",
    "effect",
    "encryptedDataKey",
    "namespaceDesc",
    "schema",
    "srcUser",
    "use",
];

/// Derives the schema of an object member from its example, and allows null for the names in [`MAYBE_NULL`].
fn member_shape(name: &str, example: &Value) -> Value {
    let mut schema = shape(example);
    if let Some(kind) = schema.get_mut("type").filter(|_| MAYBE_NULL.contains(&name)) {
        *kind = json!([kind, "null"]);
    }
    schema
}

/// Derives a JSON schema from an example.
fn shape(example: &Value) -> Value {
    match example {
        Value::Null => json!({}),
        Value::Bool(_) => json!({"type": "boolean"}),
        Value::Number(number) if number.is_f64() => json!({"type": "number"}),
        Value::Number(_) => json!({"type": "integer"}),
        Value::String(_) => json!({"type": "string"}),
        Value::Array(items) => json!({"type": "array", "items": items.first().map_or(json!({}), shape)}),
        Value::Object(members) => {
            let members: Map<String, Value> =
                members.iter().map(|(name, value)| (name.clone(), member_shape(name, value))).collect();
            json!({"type": "object", "properties": members})
        }
    }
}
