//! The OpenAPI 3.1 description of the API. It is generated from the operations.
//!
//! The schemas of Roster's own API are derived from the types of its bodies.
//!
//! For the Nacos API, the example requests consist of the examples of the parameters, and the
//! example responses are in `examples.json`. A test sends the requests to a node and compares the
//! responses. The schema of such a response is derived from its example, unless a parameter changes
//! the schema.

use std::{collections::BTreeMap, sync::LazyLock};

use roster_api::http::{
    ApiResult, ApiVersion,
    context::Context,
    json_bytes,
    route::{Method, Param, ParamKind, Route, RouteHandler},
};
use roster_schema::{EXPECTED_PLAN, ErrorResponse, NoInput, split_list};
use schemars::{Schema, SchemaGenerator, generate::SchemaSettings, json_schema};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{ROUTES, RawResponse, plans::preparer_of};

/// The response to the example request of an operation.
#[derive(Deserialize)]
struct Example {
    content_type: String,
    body: Value,
}

/// The example responses, by `METHOD /path` with the default context path.
static EXAMPLES: LazyLock<BTreeMap<String, Example>> = LazyLock::new(|| {
    serde_json::from_str(include_str!("examples.json"))
        .expect("written by the test that compares it")
});

/// `GET /roster/v1/openapi.json`: returns the OpenAPI description, which is built at the first
/// request.
pub(crate) async fn serve(context: &Context, _: NoInput) -> ApiResult<RawResponse> {
    let Context { api, .. } = context;
    let description = api.description.get_or_init(|| {
        description(api.routes.iter(), api.settings.context.prefix())
            .to_string()
            .into()
    });
    Ok(RawResponse(json_bytes(description.clone())))
}

/// Turns a choice between documented constants into one `enum`, and lists their meanings in its
/// description. Generators make one type of that; the client of openapi-python-client 0.29 would
/// accept only the first constant.
fn merge_constants(schema: &mut Schema) {
    let Some(choices) = schema.get("oneOf").and_then(Value::as_array) else {
        return;
    };

    let mut names = Vec::new();
    let mut meanings = Vec::new();
    for choice in choices {
        let Some(name) = choice["const"].as_str() else {
            return;
        };
        let Some(meaning) = choice["description"].as_str() else {
            return;
        };
        names.push(name);
        meanings.push(format!("- `{name}`: {meaning}"));
    }

    let summary = schema
        .get("description")
        .and_then(Value::as_str)
        .unwrap_or_default();
    *schema = json_schema!({
        "type": "string",
        "enum": names,
        "description": format!("{summary}\n\n{}", meanings.join("\n")),
    });
}

/// Lets each member of a response whose type is an enum have other values too, so that a generated
/// client accepts the values of later releases. The enum itself stays, for its constants. Requests
/// have their schemas inline, and so accept only known values.
fn open_enums(schemas: &mut Map<String, Value>) {
    let mut later_types = BTreeMap::new();
    for (name, schema) in &*schemas {
        let reference = format!("#/components/schemas/{name}");
        if schema.get("enum").is_some() {
            later_types.insert(reference, "string");
        } else if schema.get("oneOf").is_some() {
            // The variants of this enum have fields.
            later_types.insert(reference, "object");
        }
    }

    for schema in schemas.values_mut() {
        allow_later_values(schema, &later_types);
    }
}

/// Turns each reference in `schema` that is a key of `later_types` into a choice between its target
/// and any value of that type.
fn allow_later_values(schema: &mut Value, later_types: &BTreeMap<String, &str>) {
    match schema {
        Value::Array(items) => {
            for item in items {
                allow_later_values(item, later_types);
            }
        }
        Value::Object(members) => {
            for member in members.values_mut() {
                allow_later_values(member, later_types);
            }

            let reference = members.get("$ref").and_then(Value::as_str);
            if let Some((reference, kind)) = reference.and_then(|it| later_types.get_key_value(it))
            {
                members.remove("$ref");
                members.insert("anyOf".into(), json!([{"$ref": reference}, {"type": kind}]));
            }
        }
        _ => {}
    }
}

/// The whole OpenAPI document, as a node serves it. `prefix` is the context path of the Nacos API.
fn description(routes: impl Iterator<Item = &'static Route>, prefix: &str) -> Value {
    let info = json!({
        "title": "Roster over HTTP",
        "version": env!("CARGO_PKG_VERSION"),
        "description": "In the Nacos API, parameters may be in the query or in a form. \
                        Console paths are also served at the root.",
    });
    let mut document = document(&info, routes, prefix);
    document["components"]["schemas"]["Fault"] = fault();
    document
}

/// The OpenAPI document of the native API alone. It does not name the release, so it changes only
/// when the API does.
pub fn native_description() -> Value {
    let info = json!({"title": "The native API of Roster", "version": "1"});
    document(&info, ROUTES.iter(), "")
}

/// Builds an OpenAPI document that has the operations of `routes`.
fn document(info: &Value, routes: impl Iterator<Item = &'static Route>, prefix: &str) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut generator = settings
        .with_transform(merge_constants)
        .for_serialize()
        .into_generator();

    let mut paths = Map::new();
    for route in routes {
        let (path, operation) = match route.handler {
            RouteHandler::Nacos(version, operation) => (
                format!("{prefix}{}", route.path),
                nacos_operation(route, version, operation.error_statuses()),
            ),
            RouteHandler::Native(_) => (
                route.path.to_owned(),
                native_operation(route, &mut generator),
            ),
            RouteHandler::Public(_) => continue,
        };
        let path_item = paths.entry(path).or_insert_with(|| json!({}));
        path_item[method(route.method)] = operation;
    }

    let mut schemas = generator.take_definitions(true);
    open_enums(&mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": info,
        "paths": paths,
        "components": {"schemas": schemas},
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

/// The `operationId` of a route, from which generators name their functions. A native route has the
/// name of its operation, such as `registerInstance`. The routes of Nacos add their methods and
/// paths, because they share their operations with each other and with the native API.
fn unique_name(route: &Route) -> String {
    let name = route.operation.name();
    if let RouteHandler::Native(_) = route.handler {
        return name.to_owned();
    }
    let path = route.path.replace(['/', '{', '}', '-', '.'], "_");
    format!("{name}_{}{path}", method(route.method))
}

/// An OpenAPI operation object with the members that Nacos routes and native routes share.
fn base_operation(route: &Route, tag: &str, params: &[Value], responses: &Value) -> Value {
    json!({
        "operationId": unique_name(route),
        "summary": route.operation.summary(),
        "tags": [tag],
        "x-needs": route.operation.need().text(),
        "parameters": params,
        "responses": responses,
    })
}

/// The OpenAPI operation object of a Nacos route. A file parameter becomes a multipart body.
fn nacos_operation(route: &Route, version: ApiVersion, error_statuses: &[u16]) -> Value {
    let (files, others): (Vec<&Param>, Vec<&Param>) =
        params(route, version).partition(|param| param.kind == ParamKind::File);
    let parameter_objects: Vec<Value> = others
        .into_iter()
        .map(|param| parameter(route.path, param))
        .collect();
    let mut operation = base_operation(
        route,
        &tag(route, version),
        &parameter_objects,
        &responses(route, version, error_statuses),
    );

    // A route has at most one file: the zip of a config import.
    for Param { name, about, .. } in files {
        let file =
            json!({"type": "string", "contentMediaType": "application/zip", "description": about});
        let schema = json!({"type": "object", "properties": {*name: file}, "required": [name]});
        operation["requestBody"] = json!({"content": {"multipart/form-data": {"schema": schema}}});
    }
    operation
}

/// The OpenAPI operation object of a native route. A POST has its parameters in a JSON body, others
/// in the query. The types in responses are added to `schemas`.
fn native_operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let error = schemas.subschema_for::<ErrorResponse>();
    let responses = json!({
        "200": {
            "description": "Done.",
            "content": {route.content_type: {"schema": (route.response)(schemas)}},
        },
        "default": {
            "description": "Rejected, with the reason.",
            "content": {"application/json": {"schema": error}},
        },
    });

    let mut params: Vec<Value> = route
        .params
        .iter()
        .map(|param| parameter(route.path, param))
        .collect();
    if preparer_of(route).is_some() {
        // It has no example, because only a plan can give a valid value.
        params.push(json!({
            "name": EXPECTED_PLAN,
            "in": "query",
            "required": false,
            "description": "Only if the change does what the step with this fingerprint has shown.",
            "schema": {"type": "string"},
        }));
    }
    let mut operation = base_operation(route, "roster", &params, &responses);

    if let Some(schema) = route.request_schema() {
        operation["requestBody"] = request_body(schema);
    }
    operation
}

/// The OpenAPI object for a JSON body. Its example consists of the first example of each member.
fn request_body(mut schema: Schema) -> Value {
    // `check_names` rejects other members. serde cannot, because requests have flattened parts.
    schema.insert("additionalProperties".into(), false.into());

    let mut example = Map::new();
    if let Some(Value::Object(members)) = schema.get("properties") {
        for (name, member) in members {
            if let Some(value) = member.pointer("/examples/0") {
                example.insert(name.clone(), value.clone());
            }
        }
    }

    json!({
        "required": schema.get("required").is_some(),
        "content": {"application/json": {"schema": schema, "example": example}},
    })
}

/// The parameters of the operation in the API version of this route.
fn params(route: &Route, version: ApiVersion) -> impl Iterator<Item = &'static Param> {
    route
        .params
        .iter()
        .filter(move |param| param.only.is_empty() || param.only.contains(&version))
}

/// The tag of a route: its API version, and for v3 also the part of the API, such as `v3/admin`.
/// The MCP and A2A registries have their own.
fn tag(route: &Route, version: ApiVersion) -> String {
    if route.path.starts_with("/v3/admin/ai/") {
        return "v3/admin/ai".to_owned();
    }
    let parts = if version == ApiVersion::V3 { 2 } else { 1 };
    route
        .path
        .trim_start_matches('/')
        .split('/')
        .take(parts)
        .collect::<Vec<_>>()
        .join("/")
}

/// The JSON type for the declared kind of a parameter, and its example as a value of that type.
fn typed(param: &Param) -> (&'static str, Value) {
    match param.kind {
        ParamKind::Text | ParamKind::Json | ParamKind::File => ("string", json!(param.example)),
        ParamKind::Integer => ("integer", read(param.example)),
        ParamKind::Number => ("number", read(param.example)),
        ParamKind::Boolean => ("boolean", read(param.example)),
        ParamKind::List => ("array", json!(split_list(param.example))),
    }
}

/// The OpenAPI object of a parameter. It is in the path if `path` has a placeholder for it,
/// otherwise in the query.
fn parameter(path: &str, param: &Param) -> Value {
    let in_path = path.contains(&format!("{{{}}}", param.name));
    let (kind, example) = typed(param);
    let mut object = json!({
        "name": param.name,
        "in": if in_path { "path" } else { "query" },
        "required": param.required,
        "description": param.about,
        "schema": {"type": kind},
        "example": example,
    });
    if param.kind == ParamKind::List {
        object["schema"]["items"] = json!({"type": "string"});
        // The entries are in one parameter, with commas between them.
        object["explode"] = json!(false);
    }
    object
}

/// Parses the example of a parameter as JSON. Panics if it is malformed, which is a mistake in a
/// route table.
fn read(example: &str) -> Value {
    serde_json::from_str(example).expect("examples of numbers and booleans read")
}

/// The OpenAPI responses of a Nacos route: status 200 with its recorded example, and each error
/// status.
fn responses(route: &Route, version: ApiVersion, faults: &[u16]) -> Value {
    let mut responses = Map::new();
    responses.insert("200".into(), success(route, version));
    if !route.params.is_empty() {
        responses.insert("400".into(), rejection(route, version));
    }
    for status in faults {
        responses.insert(status.to_string(), rejection(route, version));
    }
    Value::Object(responses)
}

/// The OpenAPI response object for status 200 of a Nacos route.
fn success(route: &Route, version: ApiVersion) -> Value {
    let method = method(route.method).to_uppercase();
    let Some(example) = EXAMPLES.get(&format!("{method} /nacos{}", route.path)) else {
        return json!({"description": "Done."});
    };

    let mut content = json!({});
    let schema = if params(route, version).any(|param| param.reshapes) {
        // With other parameters, the response may be JSON, a text or a file.
        content["*/*"] = json!({});
        json!({})
    } else {
        shape(&example.body)
    };
    content[&example.content_type] = json!({"schema": schema, "example": example.body});
    json!({"description": "Done.", "content": content})
}

/// The OpenAPI response object for an error status of a Nacos route. The v1 API returns errors as
/// plain text, except for batches of configs. The others return JSON, or plain text if the
/// parameter check fails.
fn rejection(route: &Route, version: ApiVersion) -> Value {
    let words = json!({"schema": {"type": "string"}});
    let fault = json!({"schema": {"$ref": "#/components/schemas/Fault"}});
    let content = match version {
        ApiVersion::V1 if route.path != "/v1/cs/configs" => json!({"text/plain": words}),
        _ => json!({"application/json": fault, "text/plain": words}),
    };
    json!({"description": "Rejected, with the reason.", "content": content})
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

/// Derives the schema of an object member from its example, and allows null for the names in
/// [`MAYBE_NULL`].
fn member_shape(name: &str, example: &Value) -> Value {
    let mut schema = shape(example);
    if let Some(kind) = schema
        .get_mut("type")
        .filter(|_| MAYBE_NULL.contains(&name))
    {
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
        Value::Array(items) => {
            json!({"type": "array", "items": items.first().map_or(json!({}), shape)})
        }
        Value::Object(members) => {
            let members: Map<String, Value> = members
                .iter()
                .map(|(name, value)| (name.clone(), member_shape(name, value)))
                .collect();
            json!({"type": "object", "properties": members})
        }
    }
}
