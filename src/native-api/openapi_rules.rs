//! Checks the names and the shapes in the OpenAPI description of the native API:
//!
//! 1. One thing has one word, and all lists are paged in the same way.
//! 2. A duration ends in `Millis`, a point in time in `At`, and a position in the Raft log in
//!    `Index`. A name has one type everywhere.
//! 3. Each response is an object. A list in a body is an array, and not a text with separators.
//! 4. The values of enums are in kebab-case. An enum in a response is open, so that a generated
//!    client accepts the values of later releases.
//!
//! A type does not say what a number or a text means, so some rules read its description.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::native_description;

/// Names that the API must not have, each with the one that it has instead.
const SYNONYMS: [(&str, &str); 15] = [
    ("clusterName", "cluster"),
    ("groupName", "group"),
    ("serviceName", "service"),
    ("namespaceId", "namespace"),
    ("tenant", "namespace"),
    ("username", "user"),
    ("pwd", "password"),
    ("size", "limit"),
    ("pageSize", "limit"),
    ("pageNo", "offset"),
    ("cursor", "after"),
    ("cut", "truncated"),
    ("silentNodes", "unresponsiveNodes"),
    ("why", "message"),
    ("problem", "message"),
];

/// The durations that OAuth defines, in seconds.
const OAUTH_DURATIONS: [&str; 2] = ["expiresIn", "interval"];

/// A number where all other ids are texts. The files of the audit log store it under this name.
const STORED_ID: (&str, &str) = ("NodeAuditEntry", "id");

/// Where a name is used.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Query,
    Request,
    Response,
}

/// A parameter, or a member of an object.
struct Field<'a> {
    /// The id of its operation, or the name of its schema.
    owner: &'a str,
    name: &'a str,
    usage: Usage,
    description: &'a str,
    schema: &'a Value,
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The schemas of which a value must match one or all.
fn choices(schema: &Value) -> impl Iterator<Item = &Value> {
    ["anyOf", "oneOf", "allOf"]
        .into_iter()
        .flat_map(move |keyword| items(&schema[keyword]))
}

/// The choices of a schema, and the schemas of the entries of an array or a map.
fn parts(schema: &Value) -> impl Iterator<Item = &Value> {
    let entries = ["items", "additionalProperties"]
        .into_iter()
        .filter_map(move |keyword| schema.get(keyword));
    choices(schema).chain(entries)
}

fn is_camel_case(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_alphanumeric())
}

fn is_kebab_case(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.split('-')
        .all(|word| !word.is_empty() && word.chars().all(is_allowed))
}

/// Collects the members of all objects in a schema. It follows no references.
fn collect_fields<'a>(
    owner: &'a str,
    usage: Usage,
    schema: &'a Value,
    fields: &mut Vec<Field<'a>>,
) {
    for (name, member) in members(&schema["properties"]) {
        fields.push(Field {
            owner,
            name,
            usage,
            description: text(&member["description"]),
            schema: member,
        });
        collect_fields(owner, usage, member, fields);
    }
    for part in parts(schema) {
        collect_fields(owner, usage, part, fields);
    }
}

/// An OpenAPI document.
#[derive(Clone, Copy)]
struct Document<'a>(&'a Value);

impl<'a> Document<'a> {
    /// All that breaks a rule, as sentences.
    fn violations(self) -> BTreeSet<String> {
        let mut violations = BTreeSet::new();
        let mut ids = BTreeSet::new();
        for operation in self.operations() {
            let id = text(&operation["operationId"]);
            if !ids.insert(id) {
                violations.insert(format!("{id}: two operations have this name"));
            }
            for fault in self.check_operation(operation) {
                violations.insert(format!("{id}: {fault}"));
            }
        }

        let fields = self.fields();
        for field in &fields {
            let mut faults = Vec::new();
            faults.extend(check_name(field.name));
            faults.extend(self.check_unit(field));
            faults.extend(self.check_list(field));
            faults.extend(self.check_enum(field));
            for fault in faults {
                violations.insert(format!("{}.{}: {fault}", field.owner, field.name));
            }
        }

        violations.extend(self.check_types(&fields));
        violations
    }

    fn operations(self) -> impl Iterator<Item = &'a Value> {
        members(&self.0["paths"])
            .flat_map(|(_, methods)| members(methods))
            .map(|(_, operation)| operation)
    }

    /// All parameters and members. Requests have their schemas inline, so the named schemas are
    /// those of responses.
    fn fields(self) -> Vec<Field<'a>> {
        let mut fields = Vec::new();
        for operation in self.operations() {
            let owner = text(&operation["operationId"]);
            for parameter in items(&operation["parameters"]) {
                fields.push(Field {
                    owner,
                    name: text(&parameter["name"]),
                    usage: Usage::Query,
                    description: text(&parameter["description"]),
                    schema: &parameter["schema"],
                });
            }

            let body = &operation["requestBody"]["content"]["application/json"]["schema"];
            collect_fields(owner, Usage::Request, body, &mut fields);
        }

        for (name, schema) in members(&self.0["components"]["schemas"]) {
            collect_fields(name, Usage::Response, schema, &mut fields);
        }
        fields
    }

    /// The schema that a reference leads to. Any other schema is returned as it is.
    fn resolve(self, schema: &'a Value) -> &'a Value {
        match text(&schema["$ref"]).strip_prefix('#') {
            Some(pointer) => self.0.pointer(pointer).expect("a named schema"),
            None => schema,
        }
    }

    /// The JSON types that a schema allows, without null. Empty if it allows all.
    fn types(self, schema: &'a Value) -> BTreeSet<&'a str> {
        let schema = self.resolve(schema);
        let mut types = BTreeSet::from_iter(schema["type"].as_str());
        types.extend(items(&schema["type"]).map(text));
        for choice in choices(schema) {
            types.extend(self.types(choice));
        }
        types.remove("null");
        types
    }

    fn check_operation(self, operation: &'a Value) -> Vec<&'static str> {
        let mut faults = Vec::new();
        if !is_camel_case(text(&operation["operationId"])) {
            faults.push("the name must be in camelCase");
        }

        // A file or a stream has no schema.
        let content = &operation["responses"]["200"]["content"];
        let response = self.resolve(&content["application/json"]["schema"]);
        if self.types(response).iter().any(|kind| *kind != "object") {
            faults.push("the response must be an object");
        }

        let takes = |name: &str| items(&operation["parameters"]).any(|param| param["name"] == name);
        let has_next = response["properties"].get("next").is_some();
        let has_pages = has_next || takes("after") || takes("offset");
        if has_pages && !(has_next && takes("after") && takes("limit")) {
            faults.push("a list with pages takes `limit` and `after`, and has `next`");
        }
        faults
    }

    /// Checks that the name of a time, a duration or a position in the log says so.
    fn check_unit(self, field: &Field<'a>) -> Option<String> {
        let Field { name, .. } = field;
        let types = self.types(field.schema);
        if !types.contains("integer") && !types.contains("number") {
            let has_unit = ["Millis", "At", "Index"]
                .iter()
                .any(|ending| name.ends_with(ending));
            return has_unit.then(|| "with this ending it must be a number".to_owned());
        }

        let description = field.description.to_lowercase();
        let ending = if description.contains("since 1970") {
            "At"
        } else if description.contains("seconds") {
            "Millis"
        } else if description.contains("index of") {
            "Index"
        } else {
            return None;
        };
        if name.ends_with(ending) || *name == "at" || OAUTH_DURATIONS.contains(name) {
            return None;
        }
        Some(format!("the name must end in `{ending}`"))
    }

    fn check_list(self, field: &Field<'a>) -> Option<String> {
        if field.schema.get("prefixItems").is_some() {
            return Some("a tuple must be an object".to_owned());
        }

        // A query has no other way to carry a list.
        let is_joined = field.usage != Usage::Query
            && field.description.contains("separated by")
            && self.types(field.schema).contains("string");
        is_joined.then(|| "a list must be an array".to_owned())
    }

    fn check_enum(self, field: &Field<'a>) -> Vec<String> {
        let mut faults = Vec::new();
        for value in self.constants(field.schema) {
            if !is_kebab_case(value) {
                faults.push(format!("`{value}` must be in kebab-case"));
            }
        }
        if field.usage == Usage::Response && self.is_closed(field.schema) {
            faults.push("the enum must allow later values".to_owned());
        }
        faults
    }

    /// The values of an enum, or of the enum in an array or a map.
    fn constants(self, schema: &'a Value) -> Vec<&'a str> {
        let schema = self.resolve(schema);
        let values = items(&schema["enum"]).chain(schema.get("const"));
        let mut constants = Vec::from_iter(values.filter_map(Value::as_str));
        for part in parts(schema) {
            constants.extend(self.constants(part));
        }
        constants
    }

    /// Whether a schema allows only the values of an enum that this release has.
    fn is_closed(self, schema: &'a Value) -> bool {
        let schema = self.resolve(schema);
        let any_values = [json!({"type": "string"}), json!({"type": "object"})];
        if items(&schema["anyOf"]).any(|choice| any_values.contains(choice)) {
            return false;
        }
        schema.get("enum").is_some()
            || schema.get("oneOf").is_some()
            || parts(schema).any(|part| self.is_closed(part))
    }

    /// Finds the names that have several types.
    fn check_types(self, fields: &[Field<'a>]) -> Vec<String> {
        let mut owners = BTreeMap::<&str, BTreeMap<&str, BTreeSet<&str>>>::new();
        for field in fields {
            if (field.owner, field.name) == STORED_ID {
                continue;
            }
            for kind in self.types(field.schema) {
                let by_type = owners.entry(field.name).or_default();
                by_type.entry(kind).or_default().insert(field.owner);
            }
        }

        let mut violations = Vec::new();
        for (name, by_type) in owners {
            if by_type.len() > 1 {
                violations.push(format!("{name}: has several types: {by_type:?}"));
            }
        }
        violations
    }
}

fn check_name(name: &str) -> Option<String> {
    if !is_camel_case(name) {
        return Some("the name must be in camelCase".to_owned());
    }
    let (_, usual) = SYNONYMS.iter().find(|(synonym, _)| *synonym == name)?;
    Some(format!("the API calls this `{usual}`"))
}

#[test]
fn the_native_api_follows_the_rules() {
    let description = native_description();
    let document = Document(&description);
    assert!(document.fields().len() > 500, "the fields are found");

    let violations = Vec::from_iter(document.violations());
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn the_rules_notice_what_they_forbid_and_nothing_else() {
    let get = |id: &str, parameters: Value, schema: Value| {
        let response = json!({"content": {"application/json": {"schema": schema}}});
        json!({"get": {"operationId": id, "parameters": parameters, "responses": {"200": response}}})
    };
    let number = |about: &str| json!({"type": ["integer", "null"], "description": about});
    let state = json!({"$ref": "#/components/schemas/State"});
    let thing = json!({"$ref": "#/components/schemas/Thing"});
    let parameters = json!([{"name": "after"}, {"name": "count", "schema": {"type": "string"}}]);

    let allowed = json!({
        "endsAt": number("The end, in milliseconds since 1970."),
        "lagMillis": number("For how many milliseconds it has lagged."),
        "expiresIn": number("For how many seconds it is valid."),
        "open": {"anyOf": [{"enum": ["cut-off"]}, {"type": "string"}]},
    });
    let forbidden = json!({
        "groupName": {"type": "string"},
        "has_all": {"type": "boolean"},
        "begins": number("The start, in milliseconds since 1970."),
        "timeout": number("The seconds to wait."),
        "applied": number("The index of the last entry."),
        "startedAt": {"type": "string"},
        "count": number("How many there are."),
        "tags": {"type": "string", "description": "Its tags, separated by commas."},
        "progress": {"type": "array", "prefixItems": [{}, {}]},
        "states": {"type": "array", "items": state},
    });
    let description = json!({
        "paths": {
            "/a": get("list_a", json!([]), json!({"type": "array"})),
            "/b": get("listB", parameters, thing),
            "/c": get("listB", json!([]), json!({})),
        },
        "components": {"schemas": {
            "State": {"type": "string", "enum": ["healthy", "no_quorum"]},
            "Good": {"type": "object", "properties": allowed},
            "Thing": {"type": "object", "properties": forbidden},
        }},
    });

    assert_eq!(
        Vec::from_iter(Document(&description).violations()),
        [
            "Thing.applied: the name must end in `Index`",
            "Thing.begins: the name must end in `At`",
            "Thing.groupName: the API calls this `group`",
            "Thing.has_all: the name must be in camelCase",
            "Thing.progress: a tuple must be an object",
            "Thing.startedAt: with this ending it must be a number",
            "Thing.states: `no_quorum` must be in kebab-case",
            "Thing.states: the enum must allow later values",
            "Thing.tags: a list must be an array",
            "Thing.timeout: the name must end in `Millis`",
            r#"count: has several types: {"integer": {"Thing"}, "string": {"listB"}}"#,
            "listB: a list with pages takes `limit` and `after`, and has `next`",
            "listB: two operations have this name",
            "list_a: the name must be in camelCase",
            "list_a: the response must be an object",
        ]
    );
}
