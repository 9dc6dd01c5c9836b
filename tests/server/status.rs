//! The console and the reports say that all is well, or that there is nothing, only if that is
//! true. `tests/system/console/status.js` has the browser's part.

use serde_json::json;

use crate::support::{
    DEADLINE, EmbeddedNode, HttpAnswer, HttpRequest, Node, Session,
    auth::{ADMIN, call_signed, done, read, start_as_recorded, user},
    eventually, instance, named, parsed, roster, until,
};

/// The start of the green line that the overview shows instead of incidents.
const GREEN_LINE: &str = r#"<p class="notice good">"#;
const LEFT_OUT: &str = "Only items that you can read are shown.";

/// Requests a path of the console as a browser whose session has this token.
async fn visit(node: &Node, target: &str, token: &str) -> HttpAnswer {
    let cookies = format!("roster-session={token}; roster-namespace=public");
    let request = HttpRequest::new("GET", target).headers(&[("Cookie", cookies.as_str())]);
    request.to(node).await
}

async fn page(node: &Node, target: &str, token: &str) -> String {
    let answer = visit(node, target, token).await;
    assert_eq!(answer.status, 200, "{target}: {}", answer.text());
    answer.text()
}

/// Starts a node with permissions, whose namespace `prod` has a config and the service `orders`.
/// Returns a token of the admin.
async fn start_with_prod() -> (EmbeddedNode, String) {
    let (node, admin) = start_as_recorded(ADMIN).await;
    let config = "/nacos/v1/cs/configs?tenant=prod&group=g&dataId=first&content=a";
    done(&node, "POST", config, &admin).await;
    done(&node, "POST", ORDERS, &admin).await;
    (node, admin)
}

const ORDERS: &str =
    "/nacos/v1/ns/instance?namespaceId=prod&serviceName=orders&ip=10.0.0.1&port=80";

/// Connects a client that registers `service` in `namespace`, and subscribes to `orders`.
async fn caller_of_orders(node: &Node, namespace: &str, service: &str, token: &str) -> Session {
    let register = json!({
        "type": "registerInstance", "namespace": namespace, "serviceName": service,
        "groupName": "DEFAULT_GROUP", "instance": instance(80),
    });
    let subscribe = json!({"namespace": "prod", "serviceName": "orders", "subscribe": true});

    let caller = Session::connect(node).await;
    call_signed(&caller, "InstanceRequest", &register, token).await;
    call_signed(&caller, "SubscribeServiceRequest", &subscribe, token).await;
    caller
}

/// All that a command prints for the user `name`.
pub async fn run_as(node: &Node, name: &str, words: &str) -> String {
    let output = tokio::process::Command::from(roster())
        .args(words.split(' '))
        .args(["--server", &format!("127.0.0.1:{}", node.http_port())])
        .env("ROSTER_LOGIN", format!("{name}:pw"))
        .output()
        .await
        .expect("it starts");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[tokio::test]
async fn an_open_page_learns_that_its_login_has_ended() {
    const SESSION: &str = "/console/session";
    let (node, admin) = start_as_recorded(ADMIN).await;
    let ann = user(&node, &admin, "ann", "dev:*:*", "r").await;
    assert_eq!(visit(&node, SESSION, &ann).await.status, 204);
    assert_eq!(node.http("GET", SESSION).await.0, 403, "without a cookie");

    done(&node, "DELETE", "/nacos/v3/auth/user?username=ann", &admin).await;

    eventually("the session is rejected", async || {
        visit(&node, SESSION, &ann).await.status == 403
    })
    .await;
    assert_eq!(visit(&node, SESSION, &admin).await.status, 204);
    node.stop().await;
}

#[tokio::test]
async fn no_overview_is_green_while_a_readable_service_is_dead() {
    let (node, admin) = start_with_prod().await;
    let developer = user(&node, &admin, "dev", "public:*:*", "r").await;
    let _caller = caller_of_orders(&node, "public", "cart", &admin).await;
    assert!(page(&node, "/console/", &admin).await.contains(GREEN_LINE));

    done(&node, "DELETE", ORDERS, &admin).await;

    // The cookie names `public`.
    for entrance in ["/", "/nacos/", "/nacos/index.html", "/console/"] {
        let shown = page(&node, entrance, &admin).await;
        assert!(shown.contains("orders lost its only instance"), "{shown}");
        assert!(!shown.contains(GREEN_LINE), "{shown}");
    }

    let switched = visit(&node, "/console/?switch=public", &admin).await;
    let only_public = "/console/?namespace=public";
    assert_eq!(switched.header("location"), Some(only_public));
    let shown = page(&node, only_public, &admin).await;
    assert!(shown.contains("in other namespaces: 1"), "{shown}");
    assert!(!shown.contains(GREEN_LINE), "{shown}");

    let shown = page(&node, "/console/", &developer).await;
    assert!(shown.contains(GREEN_LINE), "{shown}");
    assert!(shown.contains("No service that you can read"), "{shown}");
    node.stop().await;
}

#[tokio::test]
async fn a_service_that_fails_without_a_loss_ends_the_green_line() {
    let (node, admin) = start_with_prod().await;

    let never_healthy = ORDERS.replace("orders", "mail") + "&healthy=false";
    done(&node, "POST", &never_healthy, &admin).await;

    let shown = until("the page shows the outage", DEADLINE, async || {
        let shown = page(&node, "/console/", &admin).await;
        shown.contains("Unavailable services").then_some(shown)
    })
    .await;
    assert!(shown.contains("No service has lost instances"), "{shown}");
    assert!(!shown.contains(GREEN_LINE), "{shown}");
    node.stop().await;
}

#[tokio::test]
async fn services_that_lose_their_permission_are_one_incident_with_that_cause() {
    let (node, admin) = start_as_recorded(ADMIN).await;
    let app = user(&node, &admin, "app", "public:*:*", "rw").await;
    let mut providers = Vec::new();
    for number in 1..=15 {
        let instance = json!({"ip": format!("10.0.0.{number}"), "port": 80});
        let register = json!({"type": "registerInstance", "instance": instance});
        let register = named(&format!("service-{number}"), register);
        let provider = Session::connect(&node).await;
        call_signed(&provider, "InstanceRequest", &register, &app).await;
        providers.push(provider);
    }

    let permission = "/nacos/v3/auth/permission?role=of-app&resource=public:*:*&action=rw";
    done(&node, "DELETE", permission, &admin).await;

    let losses = until("all losses are reported", DEADLINE, async || {
        let losses = read(&node, "/roster/v1/losses", &admin).await;
        let has_all = losses.contains("15 applications lost 15 instances");
        has_all.then(|| parsed(&losses))
    })
    .await;
    let incidents = losses["incidents"].as_array().expect("incidents");
    assert_eq!(incidents.len(), 1, "{losses}");
    let text = incidents[0]["message"].as_str().expect("a sentence");
    assert!(!text.contains(" ;"), "{text}");
    let cause = incidents[0]["causeMessage"].as_str().expect("a cause");
    assert!(cause.contains("password or permissions changed"), "{cause}");
    assert!(
        page(&node, "/console/", &admin)
            .await
            .contains(&cause.replace('\'', "&#39;"))
    );
    node.stop().await;
}

#[tokio::test]
async fn callers_that_a_team_may_not_read_are_not_reported_as_none() {
    const SERVICE: &str = "/console/service?namespace=prod&service=orders";
    const HIDDEN: &str = "no permission to read their services";
    let (node, admin) = start_with_prod().await;
    let team = user(&node, &admin, "team", "prod:*:*", "r").await;
    let shown = page(&node, SERVICE, &team).await;
    assert!(shown.contains("No other application subscribes"), "{shown}");

    let _hidden = caller_of_orders(&node, "public", "secret", &admin).await;

    let shown = page(&node, SERVICE, &team).await;
    assert!(
        shown.contains(HIDDEN) && !shown.contains("secret"),
        "{shown}"
    );
    assert!(!shown.contains("application subscribes"), "{shown}");
    assert!(!page(&node, SERVICE, &admin).await.contains(HIDDEN));
    let said = run_as(&node, "team", "service dependencies orders -n prod").await;
    assert!(said.contains(LEFT_OUT), "{said}");

    // The callers that the team sees are only a part of those that the outage hurts.
    let _visible = caller_of_orders(&node, "prod", "cart", &admin).await;
    done(&node, "DELETE", ORDERS, &admin).await;
    for (token, callers) in [
        (&team, "; at least 1 application calls it"),
        (&admin, "; 2 applications call it"),
    ] {
        let losses = read(&node, "/roster/v1/losses", token).await;
        assert!(losses.contains(callers), "{losses}");
    }
    node.stop().await;
}

#[tokio::test]
async fn each_report_says_whether_permissions_may_have_shortened_it() {
    let (node, admin) = start_with_prod().await;
    let auditor = user(&node, &admin, "auditor", "*:*:*", "r").await;
    let team = user(&node, &admin, "team", "prod:*:*", "r").await;
    let guest = user(&node, &admin, "guest", "prod:other:*", "r").await;

    for (target, is_about_prod) in [
        ("/roster/v1/losses", false),
        ("/roster/v1/losses?namespace=prod", true),
        ("/roster/v1/services/search?namespace=*", false),
        ("/roster/v1/services/search?namespace=prod", true),
        ("/roster/v1/configs?namespace=*", false),
        ("/roster/v1/configs?namespace=prod", true),
        ("/roster/v1/explain", false),
        ("/roster/v1/explain?ip=10.0.0.1", false),
        ("/roster/v1/clients?ip=127.0.0.1", false),
        ("/console/services?namespace=*", false),
        ("/console/services?namespace=prod", true),
        ("/console/history?ip=10.0.0.1", false),
        ("/console/history?namespace=prod", true),
        ("/console/configs?namespace=prod&name=first", true),
    ] {
        for (name, token, is_filtered) in [
            ("admin", &admin, false),
            ("auditor", &auditor, false),
            ("team", &team, !is_about_prod),
            ("guest", &guest, true),
        ] {
            let says_so = if target.starts_with("/console") {
                page(&node, target, token).await.contains(LEFT_OUT)
            } else {
                parsed(&read(&node, target, token).await)["filteredByPermissions"] == true
            };
            assert_eq!(says_so, is_filtered, "{target} for {name}");
        }
    }

    let configs = page(&node, "/console/configs?namespace=prod", &guest).await;
    assert!(configs.contains("that you can read"), "{configs}");
    for (words, expected) in [
        ("explain 10.0.0.1", "of a service that you can read is"),
        ("service losses", "No service that you can read has"),
        ("service search orders", LEFT_OUT),
        ("instance unhealthy", LEFT_OUT),
        ("config list -n prod --group g", "that you can read"),
        ("config list -n prod first", "permission"),
    ] {
        let said = run_as(&node, "guest", words).await;
        assert!(said.contains(expected), "{words}: {said}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_search_without_results_points_to_a_denied_registration_or_another_namespace() {
    const ELSEWHERE: &str = "Another namespace has a matching service";
    let (node, admin) = start_with_prod().await;
    let reader = user(&node, &admin, "reader", "public:*:*", "r").await;
    let search = async |query: &str, token: &str| {
        page(&node, &format!("/console/services?{query}"), token).await
    };

    let orders = "namespace=public&query=orders";
    assert!(search(orders, &admin).await.contains(ELSEWHERE));
    assert!(!search(orders, &reader).await.contains(ELSEWHERE));

    let _denied = caller_of_orders(&node, "public", "cart", &reader).await;
    for namespace in ["public", "*"] {
        let shown = search(&format!("namespace={namespace}&query=cart"), &reader).await;
        assert!(shown.contains("A registration of cart from"), "{shown}");
    }
    let shown = search("namespace=public&query=nothing", &admin).await;
    assert!(!shown.contains("A registration of") && !shown.contains(ELSEWHERE));
    node.stop().await;
}

#[tokio::test]
async fn the_page_of_a_host_lists_the_readable_configs_that_it_listens_to() {
    let (node, admin) = start_with_prod().await;
    let outsider = user(&node, &admin, "outsider", "public:*:*", "r").await;
    let config = json!({"tenant": "prod", "group": "g", "dataId": "first", "md5": ""});
    let request = json!({"listen": true, "configListenContexts": [config]});
    let listener = Session::connect(&node).await;
    call_signed(&listener, "ConfigBatchListenRequest", &request, &admin).await;

    // The test client reports 10.9.9.9 as its address.
    for (ip, token, is_listed) in [
        ("10.9.9.9", &admin, true),
        ("10.9.9.9", &outsider, false),
        ("10.9.9.8", &admin, false),
    ] {
        let shown = page(&node, &format!("/console/history?ip={ip}"), token).await;
        assert_eq!(shown.contains(">first</a>"), is_listed, "{shown}");
    }
    node.stop().await;
}
