//! The operations of the OpenAPI description, with their examples.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Node;

/// In this order, one example prepares the next one.
const METHODS: [&str; 5] = ["post", "put", "patch", "get", "delete"];

/// An operation of the description.
pub struct Described {
    pub key: String,
    pub tag: String,
    pub method: &'static str,
    /// Who may do it.
    pub needs: String,
    /// The path and query of the example.
    pub target: String,
    /// The JSON body of the example.
    pub body: Option<Value>,
    /// Whether the response never ends.
    pub is_stream: bool,
    /// The example of the response.
    pub documented: Option<Value>,
}

/// All operations of a node over HTTP.
pub async fn all(node: &Node) -> Vec<Described> {
    by_tag(&node.get("/roster/v1/openapi.json").await)
        .into_values()
        .flatten()
        .collect()
}

/// All operations, in an order in which their examples work.
pub fn by_tag(description: &Value) -> BTreeMap<String, Vec<Described>> {
    let paths = description["paths"].as_object().expect("paths");
    let mut all: BTreeMap<String, Vec<Described>> = BTreeMap::new();
    for method in METHODS {
        let mut of_method: Vec<Described> = paths
            .iter()
            .filter_map(|(path, methods)| Some(described(path, method, methods.get(method)?)))
            .collect();
        if method == "delete" {
            of_method.reverse();
        }
        for one in of_method {
            all.entry(one.tag.clone()).or_default().push(one);
        }
    }
    all
}

/// All operations with the method GET.
pub fn readers(description: &Value) -> Vec<Described> {
    let paths = description["paths"].as_object().expect("paths");
    paths
        .iter()
        .filter_map(|(path, methods)| Some(described(path, "get", methods.get("get")?)))
        .collect()
}

fn described(path: &str, method: &'static str, operation: &Value) -> Described {
    let mut target = path.to_owned();
    let mut query = form_urlencoded::Serializer::new(String::new());
    for param in operation["parameters"].as_array().expect("parameters") {
        let name = param["name"].as_str().expect("a name");
        let example = match &param["example"] {
            // Only a plan gives a valid value.
            Value::Null if name == "expectedPlan" => continue,
            Value::String(text) => text.clone(),
            Value::Array(entries) => {
                Vec::from_iter(entries.iter().filter_map(Value::as_str)).join(",")
            }
            other => other.to_string(),
        };
        if param["in"] == "path" {
            let encoded: String = form_urlencoded::byte_serialize(example.as_bytes()).collect();
            target = target.replace(&format!("{{{name}}}"), &encoded);
        } else {
            query.append_pair(name, &example);
        }
    }
    let content = operation["responses"]["200"]["content"].as_object();
    let documented = content
        .and_then(|content| content.iter().find(|(_, content)| content.get("example").is_some()))
        .map(|(content_type, content)| json!({"content_type": content_type, "body": content["example"]}));
    Described {
        key: format!("{} {path}", method.to_uppercase()),
        tag: operation["tags"][0].as_str().expect("a tag").to_owned(),
        method,
        needs: operation["x-needs"].as_str().expect("a need").to_owned(),
        target: format!("{target}?{}", query.finish()),
        body: operation["requestBody"]["content"]["application/json"]
            .get("example")
            .cloned(),
        is_stream: content.is_some_and(|content| content.contains_key("text/event-stream")),
        documented,
    }
}
