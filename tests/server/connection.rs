//! Connections of clients that behave as no SDK does.

mod bounds;
mod end;
mod recorded;
mod setup;
mod slow;

use serde_json::json;

use crate::support::{Message, RawClient, Session, named};

/// The number of instances in the response to a query.
async fn count(client: &RawClient, service: &str) -> usize {
    let answer = client
        .call(
            "ServiceQueryRequest",
            named(service, json!({"cluster": ""})),
        )
        .await
        .expect("answered");
    answer.body["serviceInfo"]["hosts"]
        .as_array()
        .expect("a list")
        .len()
}

fn pushed(message: &Message, service: &str) -> Option<usize> {
    let info = message
        .body
        .get("serviceInfo")
        .filter(|info| info["name"] == service)?;
    Some(info["hosts"].as_array().expect("a list").len())
}

/// Waits until the last pushed list of the service has this number of instances.
async fn wait_for_push(session: &Session, service: &str, instances: usize) {
    let shown = session.stream.wait(|all| {
        let latest = all
            .iter()
            .rev()
            .find_map(|message| pushed(message, service));
        (latest == Some(instances)).then_some(())
    });
    let shown = shown.await;
    assert!(
        shown.is_some(),
        "{service} with {instances} instances was not pushed: {:?}",
        session.stream.received()
    );
}
