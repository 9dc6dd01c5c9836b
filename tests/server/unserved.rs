//! Clients of the features that Roster does not have: locks, prompts, skills and drafts.

use crate::support::{EmbeddedNode, HttpRequest, Node, SETUP, Session, parsed};

/// The problems that `roster doctor` reports about such clients.
async fn problems(node: &Node) -> Vec<String> {
    let report = node.get("/roster/v1/doctor").await;
    let findings = report["findings"].as_array().expect("findings");
    findings
        .iter()
        .filter(|finding| finding["kind"] == "not-served")
        .map(|finding| finding["message"].as_str().expect("a text").to_owned())
        .collect()
}

/// Whether one of the problems names both a client and a feature.
fn names(problems: &[String], client: &str, feature: &str) -> bool {
    problems
        .iter()
        .any(|problem| problem.contains(client) && problem.contains(feature))
}

/// To the clients of these APIs, a 404 means that an entry does not exist.
#[tokio::test]
async fn the_http_apis_for_ai_say_that_they_are_not_served() {
    let node = EmbeddedNode::start().await;
    assert_eq!(node.http("GET", "/nacos/v3/admin/aim").await.0, 404);
    assert!(problems(&node).await.is_empty());

    for (method, path) in [
        ("GET", "/nacos/v3/admin/ai/prompt/list?pageNo=1"),
        ("POST", "/nacos/v3/admin/ai/mcp/draft"),
        ("GET", "/nacos/v3/client/ai/skills?name=a"),
        ("DELETE", "/v3/console/ai/mcp"),
    ] {
        let request = HttpRequest::new(method, path).headers(&[("User-Agent", "router/0.2.2")]);
        let answer = request.to(&node).await;
        let body = parsed(&answer.text());
        assert_eq!(answer.status, 501, "{path}");
        assert_eq!(body["code"], 501, "{path}");
        let message = body["message"].as_str().expect("a text");
        assert!(message.contains("does not serve"), "{message}");
    }

    let problems = problems(&node).await;
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert!(names(&problems, "127.0.0.1 (router/0.2.2)", "prompts"));
    node.stop().await;
}

/// Java 3.3.0 opens a connection for the feature, finds that the server lacks the ability, and
/// throws without a request. The application may end with that.
#[tokio::test]
async fn doctor_names_a_client_that_only_connects_for_such_a_feature() {
    let node = EmbeddedNode::start().await;
    let _naming = Session::connect(&node).await;
    assert!(problems(&node).await.is_empty());

    for (module, is_named) in [("ai", false), ("lock", true)] {
        let agent = format!("for-{module}:v1");
        let setup = SETUP
            .replace("naming", module)
            .replace("Raw-Client:v1", &agent);
        drop(Session::connect_as(&node, &setup).await);
        node.until(|node| node.server().connections().len() == 1)
            .await;

        assert_eq!(
            names(&problems(&node).await, &agent, ""),
            is_named,
            "{module}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn doctor_names_a_client_that_sends_such_a_request() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;

    for (kind, feature) in [
        ("LockOperationRequest", "locks"),
        ("QueryPromptRequest", "prompts"),
    ] {
        assert!(!names(&problems(&node).await, "Raw-Client:v1", feature));
        let answer = session.client.call(kind, "{}").await.expect("answered");
        assert_eq!(answer.body["errorCode"], 501);
        assert!(names(&problems(&node).await, "Raw-Client:v1", feature));
    }
    node.stop().await;
}
