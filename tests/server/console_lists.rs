//! The lists of the console have pages, and its searches ignore case.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::{
    EmbeddedNode, HttpRequest, Node, Session,
    auth::{call_signed, post_json, read, start_as_recorded, user},
    eventually, named,
};

async fn page(node: &Node, target: &str) -> String {
    node.ok("GET", target).await
}

async fn post(node: &Node, path: &str, body: &Value) {
    let status = post_json(node, &format!("/roster/v1/{path}"), "", body).await;
    assert_eq!(status, 200, "{path} {body}");
}

/// The target of the first link whose tag or text has `marker`, without its fragment.
fn link(page: &str, marker: &str) -> Option<String> {
    let (before, _) = page.split_once(marker)?;
    let href = before.rsplit_once("href=\"")?.1.split('"').next()?;
    let href = href.replace("&#38;", "&").replace("&amp;", "&");
    Some(href.split('#').next()?.to_owned())
}

/// Follows the links with `marker` from the page `first`. Returns, for each page, the three digits
/// after each `prefix`.
async fn walk(node: &Node, first: &str, marker: &str, prefix: &str) -> Vec<BTreeSet<String>> {
    let mut pages = Vec::new();
    let mut next = Some(first.to_owned());
    while let Some(target) = next {
        let shown = page(node, &target).await;
        let (_, content) = shown.split_once("<main").expect("a page");
        let numbers = content
            .split(prefix)
            .skip(1)
            .map(|rest| rest[..3].to_owned());
        pages.push(numbers.collect());
        next = link(content, marker);
    }
    pages
}

/// Fails unless there are several pages, and each of `count` entries is on exactly one of them.
fn assert_pages(pages: &[BTreeSet<String>], count: usize) {
    let distinct = BTreeSet::from_iter(pages.iter().flatten());
    let shown: usize = pages.iter().map(BTreeSet::len).sum();
    assert!(pages.len() > 1, "{pages:?}");
    assert_eq!((distinct.len(), shown), (count, count), "{pages:?}");
}

const NEXT: &str = r#" rel="next""#;

#[tokio::test]
async fn the_filters_for_configs_ignore_case_also_in_a_selection() {
    let node = EmbeddedNode::start().await;
    let config = json!({"dataId": "Orders.yaml", "group": "SHOP", "app": "Checkout", "tags": ["Blue"], "content": "Host: Ä"});
    post(&node, "configs/content", &config).await;
    post(
        &node,
        "configs/content",
        &json!({"dataId": "other.yaml", "content": "a: 1"}),
    )
    .await;

    for filter in [
        "name=oRDERS",
        "group=shop",
        "app=checkout",
        "tags=red%EF%BC%8Cblue",
        "content=host:+%C3%A4",
    ] {
        let shown = page(&node, &format!("/console/configs?{filter}")).await;
        assert!(
            shown.contains("Orders.yaml") && !shown.contains("other.yaml"),
            "{filter}"
        );
        assert!(shown.contains(r#"name="ignoreCase" value="true""#));
    }

    let removal = page(
        &node,
        "/console/configs/change?action=remove&all=true&dataId=*orders*",
    )
    .await;
    assert!(removal.contains("Orders.yaml") && !removal.contains("other.yaml"));
    for (option, is_found) in [("&ignoreCase=true", true), ("", false)] {
        for path in ["/v3/console/cs/config/export2", "/roster/v1/configs"] {
            let target = format!("{path}?dataId=*orders*{option}");
            let body = HttpRequest::new("GET", &target).to(&node).await.body;
            assert_eq!(
                String::from_utf8_lossy(&body).contains("Orders.yaml"),
                is_found,
                "{target}"
            );
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn the_search_for_an_instance_ignores_case() {
    let node = EmbeddedNode::start().await;
    for ip in ["Ledger.test", "other.test"] {
        post(
            &node,
            "instances",
            &json!({"service": "db", "ip": ip, "port": 1}),
        )
        .await;
    }
    let shown = page(&node, "/console/service?service=db&address=lEDGER").await;
    assert!(shown.contains("Select Ledger.test:1") && !shown.contains("Select other.test:1"));
    node.stop().await;
}

#[tokio::test]
async fn all_subscribers_and_listeners_are_on_some_page() {
    const CLIENTS: usize = 210;
    let node = EmbeddedNode::start().await;
    post(
        &node,
        "instances",
        &json!({"service": "orders", "ip": "127.0.0.2", "port": 1}),
    )
    .await;
    let config = json!({"group": "DEFAULT_GROUP", "dataId": "a.yaml", "md5": ""});
    let listen = json!({"listen": true, "configListenContexts": [config]}).to_string();
    let subscribe = named("orders", json!({"subscribe": true}));

    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let client = Session::of_app(&node, &format!("app-{number:03}")).await;
        for (kind, body) in [
            ("SubscribeServiceRequest", &subscribe),
            ("ConfigBatchListenRequest", &listen),
        ] {
            call_signed(&client, kind, body, "").await;
        }
        clients.push(client);
    }
    // Subscribers that are behind come first, so the order changes until all have the list.
    eventually("each subscriber is on one page", async || {
        let pages = walk(&node, "/console/service?service=orders", NEXT, "<td>app-").await;
        BTreeSet::from_iter(pages.iter().flatten()).len() == CLIENTS && pages.len() == 5
    })
    .await;

    assert_pages(
        &walk(&node, "/console/config?dataId=a.yaml", NEXT, "<td>app-").await,
        CLIENTS,
    );
    node.stop().await;
}

#[tokio::test]
async fn long_lists_of_instances_configs_and_namespaces_have_pages() {
    const COUNT: usize = 60;
    let node = EmbeddedNode::start().await;
    for number in 0..COUNT {
        let name = format!("entry-{number:03}");
        let instance = json!({"service": name, "ip": "127.0.0.2", "port": 1, "enabled": false});
        post(&node, "instances", &instance).await;
        post(
            &node,
            "configs/content",
            &json!({"dataId": format!("file-{number:03}"), "content": "a"}),
        )
        .await;
        post(&node, "namespaces", &json!({"id": name, "name": name})).await;
    }

    for (first, marker, prefix) in [
        ("/console/disabled", NEXT, ">entry-"),
        ("/console/namespaces", NEXT, "<code>entry-"),
        (
            "/console/history?ip=127.0.0.2",
            NEXT,
            "DEFAULT_GROUP@@entry-",
        ),
        (
            "/console/services?query=FILE",
            ">Next configurations",
            ">file-",
        ),
    ] {
        assert_pages(&walk(&node, first, marker, prefix).await, COUNT);
    }
    node.stop().await;
}

#[tokio::test]
async fn the_history_offers_older_events() {
    let node = EmbeddedNode::start().await;
    for port in 1..=250 {
        post(
            &node,
            "instances",
            &json!({"service": "orders", "ip": "127.0.0.2", "port": port}),
        )
        .await;
    }
    let first_event = ">127.0.0.2:1</a>";
    let newest = page(&node, "/console/history?service=orders").await;
    assert!(!newest.contains(first_event));

    let older = link(&newest, ">Show older events").expect("a link");
    let all = page(&node, &older).await;
    assert!(all.contains(first_event) && !all.contains("Show older events"));
    node.stop().await;
}

#[tokio::test]
async fn the_audit_page_ignores_case_but_an_exact_name_in_the_api_does_not() {
    let (node, admin) = start_as_recorded("of-the-admin").await;
    for name in ["bob", "Bob"] {
        let token = user(&node, &admin, name, "public:*:*", "rw").await;
        let config = json!({"dataId": format!("of-{name}.txt"), "content": "a"});
        let target = "/roster/v1/configs/content";
        assert_eq!(post_json(&node, target, &token, &config).await, 200);
    }
    for (pattern, has_both) in [("Bob", false), ("*BOB*", true)] {
        let target = format!("/roster/v1/access/audit?user={pattern}");
        let trail = read(&node, &target, &admin).await;
        assert!(trail.contains("of-Bob.txt"), "{trail}");
        assert_eq!(trail.contains("of-bob.txt"), has_both, "{trail}");
    }
    node.stop().await;

    let node = EmbeddedNode::start().await;
    let config = json!({"dataId": "audited.txt", "content": "a"});
    post(&node, "configs/content", &config).await;
    let shown = page(&node, "/console/audit?onlyNamespace=PUBLIC").await;
    assert!(shown.contains("audited.txt"));
    node.stop().await;
}
