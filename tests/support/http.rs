//! HTTP requests. Each has its own connection, so that a killed node does not disturb later
//! requests.

use std::{collections::BTreeSet, time::Duration};

use roster_net::http::plaintext_client_builder;
use serde_json::Value;

/// The ports of instances. In many tests they identify an instance.
pub type Ports = BTreeSet<u16>;

/// Sends a request, and returns the status and the body. `body` is a form, a JSON object, or empty.
pub async fn call_within(
    within: Duration,
    address: &str,
    method: &str,
    target: &str,
    body: &str,
) -> reqwest::Result<(u16, String)> {
    let kind = if body.starts_with('{') {
        "application/json"
    } else {
        "application/x-www-form-urlencoded"
    };
    let client = plaintext_client_builder().timeout(within).build()?;
    let mut request = client.request(
        method.parse().expect("a method"),
        format!("http://{address}{target}"),
    );
    if !body.is_empty() {
        request = request.header("content-type", kind).body(body.to_owned());
    }

    let response = request.send().await?;
    Ok((response.status().as_u16(), response.text().await?))
}

/// The sum of a metric over all series whose labels contain `label`.
pub fn metric(page: &str, name: &str, label: &str) -> f64 {
    let lines = page.lines().filter_map(|line| line.strip_prefix(name));
    let of_it = lines.filter(|rest| rest.starts_with(['{', ' ']) && rest.contains(label));
    of_it
        .filter_map(|rest| rest.rsplit_once(' ')?.1.parse::<f64>().ok())
        .sum()
}

/// The ports of all instances in a response, at any depth.
pub fn shown(answer: &Value) -> Ports {
    match answer {
        Value::Array(all) => all.iter().flat_map(shown).collect(),
        Value::Object(fields) => {
            let own = fields
                .get("port")
                .and_then(Value::as_u64)
                .and_then(|port| port.try_into().ok());
            fields.values().flat_map(shown).chain(own).collect()
        }
        _ => Ports::new(),
    }
}
