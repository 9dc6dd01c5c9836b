//! Writes and reads configs over HTTP.

use super::{DEADLINE, Node, call_within, eventually};

/// Random letters and digits, which compress only by a quarter.
pub fn random_text(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric)
        .take(bytes)
        .collect()
}

async fn request(node: &Node, method: &str, name: &str, body: &str) -> (u16, String) {
    let target = format!("/nacos/v1/cs/configs?group=g&dataId={name}");
    call_within(DEADLINE, &node.address, method, &target, body)
        .await
        .unwrap_or_else(|error| (0, error.to_string()))
}

/// Publishes a config once. Returns the status, which is 0 without a response, and the body.
pub async fn publish(node: &Node, name: &str, content: &str) -> (u16, String) {
    request(node, "POST", name, &format!("content={content}")).await
}

/// Publishes a config, again until that is acknowledged.
pub async fn publish_with_retries(node: &Node, name: &str, content: &str) {
    eventually(&format!("{} takes {name}", node.address), async || {
        publish(node, name, content).await.0 == 200
    })
    .await;
}

/// Reads a config. Returns the status, which is 0 without a response, and the body.
pub async fn config(node: &Node, name: &str) -> (u16, String) {
    request(node, "GET", name, "").await
}

/// Waits until a node answers with this content.
pub async fn has_config(node: &Node, name: &str, content: &str) {
    eventually(&format!("{} has {name}", node.address), async || {
        config(node, name).await == (200, content.to_owned())
    })
    .await;
}
