//! The web console: its pages, who may see them, and what pages of other sites can do.

use serde_json::{Value, json};

use crate::support::{
    DEADLINE, EmbeddedNode, HttpAnswer, HttpRequest, Node, Session,
    auth::{self, done, start_as_recorded, user},
    encoded, until,
};

const PAGES: [&str; 25] = [
    "/console/",
    "/console/services",
    "/console/service?service=orders",
    "/console/service/change?service=orders&action=drain&instance=10.0.0.1:80/DEFAULT",
    "/console/services?query=10.0.0.1:80",
    "/console/history",
    "/console/history?service=orders&ip=10.0.0.1&port=80",
    "/console/history?ip=10.0.0.1",
    "/console/disabled",
    "/console/configs",
    "/console/config?dataId=a.yaml",
    "/console/config",
    "/console/config/review?dataId=a.yaml&revision=REVISION",
    "/console/configs/change?action=remove&ids=REVISION",
    "/console/configs/change?action=clone&ids=REVISION",
    "/console/service/settings?service=orders",
    "/console/service/change?service=orders&action=metadata&instance=10.0.0.1:80/DEFAULT",
    "/console/ai",
    "/console/cluster",
    "/console/problems",
    "/console/namespaces",
    "/console/users",
    "/console/account",
    "/console/origins",
    "/console/audit",
];

/// A request with these headers. A body is a form.
async fn ask(
    node: &Node,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: Option<&str>,
) -> HttpAnswer {
    let request = HttpRequest::new(method, target).headers(headers);
    body.into_iter()
        .fold(request, HttpRequest::form)
        .to(node)
        .await
}

async fn page(node: &Node, target: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let answer = ask(node, "GET", target, headers, None).await;
    (answer.status, answer.text())
}

async fn register(node: &Node, service: &str, more: &str) {
    let target =
        format!("/nacos/v3/client/ns/instance?serviceName={service}&ip=10.0.0.1&port=80&{more}");
    node.ok("POST", &target).await;
}

async fn publish(node: &Node, text: &str) {
    let target =
        format!("/nacos/v1/cs/configs?dataId=a.yaml&group=DEFAULT_GROUP&type=yaml&content={text}");
    node.ok("POST", &target).await;
}

/// The paths of the stylesheet, the scripts and the icon of a page.
fn assets(page: &str) -> std::collections::BTreeSet<&str> {
    page.split('"')
        .filter(|part| part.starts_with("/console/assets/"))
        .collect()
}

#[tokio::test]
async fn all_pages_work_in_both_languages_without_inline_code() {
    let node = EmbeddedNode::start().await;
    register(&node, "orders", "metadata=zone%3Da").await;
    publish(&node, "port:+80").await;
    let revision =
        node.get("/roster/v1/configs/content?dataId=a.yaml").await["revision"].to_string();
    for target in PAGES.map(|target| target.replace("=REVISION", &format!("={revision}"))) {
        let target = &target;
        for (language, title) in [("en", "Services"), ("zh-CN,en;q=0.5", "服务")] {
            let answer = ask(&node, "GET", target, &[("Accept-Language", language)], None).await;
            let policy = answer
                .header("content-security-policy")
                .expect("a policy")
                .to_owned();
            assert!(
                policy.starts_with("default-src 'none'") && !policy.contains("unsafe"),
                "{policy}"
            );
            let shown = answer.text();
            assert_eq!(answer.status, 200, "{target}: {shown}");
            let is_dialog = target.contains("/review");
            assert!(
                is_dialog || shown.contains(&format!(">{title}</a>")),
                "{target}: {shown}"
            );
            for inline in [" style=", "<style", "<script>", " onclick=", "javascript:"] {
                assert!(!shown.contains(inline), "{target} has `{inline}`");
            }
        }
    }
    let (status, shown) = page(&node, "/console/service?service=nothing", &[]).await;
    assert!(
        status == 404 && shown.contains("there is no service"),
        "{status} {shown}"
    );
    node.stop().await;
}

#[tokio::test]
async fn people_find_the_console_and_its_first_page_is_small() {
    let node = EmbeddedNode::start().await;
    for entrance in [
        "/",
        "/index.html",
        "/nacos/",
        "/nacos/index.html",
        "/console/",
    ] {
        let (status, shown) = page(&node, entrance, &[]).await;
        assert!(
            status == 200 && shown.contains("<h1>Overview</h1>"),
            "{entrance}: {shown}"
        );
    }
    for entrance in ["/nacos", "/console"] {
        let answer = ask(&node, "GET", entrance, &[], None).await;
        assert_eq!(
            (answer.status, answer.header("location")),
            (302, Some(&*format!("{entrance}/"))),
            "{entrance}"
        );
    }
    let (_, first) = page(&node, "/console/", &[]).await;
    let mut bytes = first.len();
    assert_eq!(assets(&first).len(), 7, "{first}");
    for asset in assets(&first) {
        let answer = ask(
            &node,
            "GET",
            asset,
            &[("Accept-Encoding", "br, gzip")],
            None,
        )
        .await;
        assert_eq!(
            (answer.status, answer.header("content-encoding")),
            (200, Some("gzip")),
            "{asset}"
        );
        assert!(
            answer
                .header("cache-control")
                .is_some_and(|value| value.contains("immutable"))
        );
        bytes += answer.body.len();
    }
    assert!(bytes < 100 * 1024, "{bytes} bytes");
    assert_eq!(
        page(&node, "/console/assets/0123456789abcdef-console.css", &[])
            .await
            .0,
        404
    );
    node.stop().await;
}

#[tokio::test]
async fn a_page_shows_what_the_api_knows_and_no_markup_of_clients() {
    let node = EmbeddedNode::start().await;
    register(
        &node,
        "orders",
        "metadata=note%3D%3Cscript%3Ealert(1)%3C/script%3E",
    )
    .await;
    let session = Session::connect(&node).await;
    session
        .client
        .call("SubscribeServiceRequest", SUBSCRIBE)
        .await
        .expect("subscribed");
    late_subscribers(&node, 0).await;
    let (_, shown) = page(&node, "/console/service?service=orders", &[]).await;
    assert!(
        shown.contains("10.0.0.1:80")
            && shown.contains("Raw-Client:v1")
            && shown.contains("up to date"),
        "{shown}"
    );
    assert!(
        !shown.contains("<script>alert") && shown.contains("alert(1)"),
        "{shown}"
    );
    let address = format!("127.0.0.1:{}", node.http_port());
    assert!(
        shown.contains(&format!(">{address}</td>")),
        "the owner of the instance: {shown}"
    );
    // This client acknowledges no list.
    let quiet = Session::quiet(&node).await;
    quiet
        .client
        .call("SubscribeServiceRequest", SUBSCRIBE)
        .await
        .expect("subscribed");
    let late = late_subscribers(&node, 1).await;
    assert_eq!(
        (&late["subscribers"][0]["agent"], &late["count"]),
        (&json!("quiet:v1"), &json!(2)),
        "{late}"
    );
    let (_, shown) = page(&node, "/console/service?service=orders", &[]).await;
    assert!(
        shown.contains("pending for") && shown.contains("up to date"),
        "{shown}"
    );
    node.stop().await;
}

const SUBSCRIBE: &str = r#"{"serviceName":"orders","subscribe":true}"#;

/// The subscribers of a service, as soon as so many of them lack the newest list.
async fn late_subscribers(node: &Node, wanted: usize) -> Value {
    let path = "/roster/v1/services/subscribers?service=orders";
    until("the subscribers lag", DEADLINE, async || {
        Some(node.get(path).await).filter(|answer| answer["laggingCount"] == wanted)
    })
    .await
}

#[tokio::test]
async fn the_history_shows_a_missing_instance_and_who_used_it() {
    let node = EmbeddedNode::start().await;
    let instance = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=80";
    node.ok("POST", instance).await;
    let session = Session::connect(&node).await;
    session
        .client
        .call("SubscribeServiceRequest", SUBSCRIBE)
        .await
        .expect("subscribed");
    node.ok("DELETE", instance).await;
    for target in [
        "service=orders",
        "service=orders&ip=10.0.0.1&port=80",
        "ip=10.0.0.1",
    ] {
        let (_, shown) = page(&node, &format!("/console/history?{target}"), &[]).await;
        assert!(
            shown.contains("10.0.0.1:80 of orders has been missing since <time datetime="),
            "{shown}"
        );
        assert!(
            shown.contains("It was deregistered over HTTP from 127.0.0.1."),
            "{shown}"
        );
    }
    let chinese = [("Accept-Language", "zh-CN")];
    let (_, shown) = page(&node, "/console/history?ip=10.0.0.1", &chinese).await;
    assert!(
        shown.contains("从 127.0.0.1 通过 HTTP 注销了它。"),
        "{shown}"
    );
    let (_, shown) = page(&node, "/console/", &[]).await;
    assert!(
        shown.contains("It was deregistered over HTTP from 127.0.0.1."),
        "{shown}"
    );
    // Somebody searches for the subscriber.
    for text in ["127.0.0.1", "127.0"] {
        let (_, shown) = page(&node, &format!("/console/services?query={text}"), &[]).await;
        let clients = shown
            .split_once("Subscribed clients")
            .expect("the client")
            .1;
        assert!(clients.contains(">orders</a>"), "{shown}");
    }
    node.stop().await;
}

#[tokio::test]
async fn doctor_finds_an_instance_that_flaps() {
    let node = EmbeddedNode::start().await;
    let findings = async |language| {
        let answer = ask(
            &node,
            "GET",
            "/roster/v1/doctor?local=true",
            &[("Accept-Language", language)],
            None,
        )
        .await;
        serde_json::from_slice::<Value>(&answer.body).expect("JSON")["findings"].take()
    };
    register(&node, "steady", "").await;
    for round in 0..5 {
        assert_eq!(findings("en").await, json!([]), "after {round}");
        register(&node, "orders", "").await;
        let target = "/nacos/v3/client/ns/instance?serviceName=orders&ip=10.0.0.1&port=80";
        node.ok("DELETE", target).await;
    }
    let found = findings("en").await;
    let expected = "10.0.0.1:80 of orders in group DEFAULT_GROUP of namespace public is flapping";
    assert_eq!(
        (&found[0]["kind"], &found[0]["message"]),
        (&json!("flapping"), &json!(expected)),
        "{found}"
    );
    assert_eq!(found.as_array().map(Vec::len), Some(1));
    // A Java client cannot keep this list on disk.
    let long = "x".repeat(240);
    register(&node, &long, "").await;
    let list =
        format!("/nacos/v1/ns/instance/list?serviceName={long}&clientIP=127.0.0.1&udpPort=9");
    assert_eq!(
        ask(
            &node,
            "GET",
            &list,
            &[("User-Agent", "Nacos-Java-Client:v1.4.8")],
            None
        )
        .await
        .status,
        200
    );
    let found = findings("en").await;
    assert_eq!(found[1]["kind"], "long-name", "{found}");
    assert!(
        findings("zh-CN").await[0]["message"]
            .as_str()
            .is_some_and(|problem| problem.contains("反复出现"))
    );
    node.stop().await;
}

#[tokio::test]
async fn problems_have_their_severity_in_chinese() {
    let node = EmbeddedNode::start().await;
    register(&node, "orders", "healthy=false").await;
    let (_, shown) = page(&node, "/console/problems", &[("Accept-Language", "zh")]).await;
    assert!(
        shown.contains(">严重<") || shown.contains(">警告<"),
        "{shown}"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_search_for_an_address_is_labeled_with_that_address() {
    let node = EmbeddedNode::start().await;
    for ip in ["127.0.1.1", "127.0.1.10"] {
        let target = format!("/nacos/v3/client/ns/instance?serviceName=orders&ip={ip}&port=80");
        node.ok("POST", &target).await;
    }
    let (_, shown) = page(&node, "/console/services?query=127.0.1.1", &[]).await;
    assert!(shown.contains("<code>127.0.1.1:80</code>"), "{shown}");
    node.stop().await;
}

#[tokio::test]
async fn the_graph_of_the_overview_counts_what_its_tile_counts() {
    let (node, admin) = start_as_recorded("an admin").await;
    for (namespace, port) in [
        ("dev", 1),
        ("qa", 1),
        ("qa", 2),
        ("prod", 1),
        ("prod", 2),
        ("prod", 3),
        ("prod", 4),
    ] {
        let instance =
            format!("serviceName=orders&ip=127.0.0.2&port={port}&namespaceId={namespace}");
        done(
            &node,
            "POST",
            &format!("/nacos/v1/ns/instance?{instance}"),
            &admin,
        )
        .await;
    }
    let developer = user(&node, &admin, "developer", "dev:*:*", "r").await;
    let tester = user(&node, &admin, "tester", "dev:*:*", "r").await;
    let permission = "/nacos/v3/auth/permission?role=of-tester&resource=qa:*:*&action=r";
    done(&node, "POST", permission, &admin).await;

    for (token, query, count) in [
        (&admin, "", 7),
        (&admin, "?namespace=qa", 2),
        (&developer, "", 1),
        (&tester, "", 3),
    ] {
        let cookie = format!("roster-session={token}");
        let (_, shown) = page(&node, &format!("/console/{query}"), &[("Cookie", &cookie)]).await;
        let (_, graph) = shown
            .split_once("<figcaption><strong>Instances<")
            .expect("a graph");
        let (caption, _) = graph.split_once("</figcaption>").expect("a caption");
        assert!(
            caption
                .trim_end_matches(|c: char| !c.is_ascii_digit())
                .ends_with(&count.to_string()),
            "{caption}"
        );
        assert!(
            shown.contains(&format!(r#""Instances: {count}""#)),
            "{count}"
        );
    }

    let target = "/roster/v1/cluster/trend?namespace=prod";
    let (_, hidden) = auth::ask(&node, "GET", target, &developer, None).await;
    assert!(!hidden.contains(r#""instanceCount":4"#), "{hidden}");
    node.stop().await;
}

#[tokio::test]
async fn pages_about_changing_things_update_themselves() {
    let node = EmbeddedNode::start().await;
    publish(&node, "port:+80").await;
    for name in ["configs", "config?dataId=a.yaml", "ai", "disabled"] {
        let (_, shown) = page(&node, &format!("/console/{name}"), &[]).await;
        assert!(shown.contains(" data-every="), "{name}");
    }
    node.stop().await;
}

#[tokio::test]
async fn the_pages_of_the_audit_trail_have_each_entry_once() {
    const CONFIGS: usize = 250;
    let node = EmbeddedNode::start().await;
    let configs =
        (0..CONFIGS).map(|number| json!({"dataId": format!("Paged-{number}"), "content": "a"}));
    for part in Vec::from_iter(configs).chunks(50) {
        let apply = json!({"publish": part}).to_string();
        node.ok_with("POST", "/roster/v1/configs/apply", &apply)
            .await;
    }

    // The filters ignore case, and need only a part of a name.
    let mut next = Some("/console/audit?target=paged-&operation=APPLY".to_owned());
    let mut pages = Vec::new();
    while let Some(target) = next {
        let (_, shown) = page(&node, &target, &[]).await;
        next = shown.split_once("\" rel=\"next\"").map(|(before, _)| {
            let (_, href) = before.rsplit_once('"').expect("a link");
            href.replace("&#38;", "&")
        });
        pages.push(shown);
    }
    assert!(pages.len() > 1);
    let shown = pages.concat();
    for number in 0..CONFIGS {
        let cell = format!("config/Paged-{number}</td>");
        assert_eq!(shown.matches(&cell).count(), 1, "{cell}");
    }
    node.stop().await;
}

#[tokio::test]
async fn users_are_found_by_a_part_of_their_name_in_any_case() {
    let node = EmbeddedNode::start().await;
    for name in ["Annabel", "bob"] {
        let user = json!({"user": name, "password": "a long password"}).to_string();
        node.ok_with("POST", "/roster/v1/access/users", &user).await;
    }
    let (_, shown) = page(&node, "/console/users?query=anna", &[]).await;
    assert!(shown.contains(">Annabel</th>") && !shown.contains(">bob</th>"));
    node.stop().await;
}

#[tokio::test]
async fn lists_are_split_into_pages_and_searched() {
    let node = EmbeddedNode::start().await;
    for number in 0..51 {
        register(&node, &format!("s{number:02}"), "").await;
    }
    let rows = |shown: &str| shown.matches("<tr data-key=").count();
    let (_, first) = page(&node, "/console/services", &[]).await;
    assert!(
        rows(&first) == 50 && !first.contains("rel=\"prev\""),
        "{first}"
    );
    let next = first
        .split("href=\"")
        .find(|link| link.contains("rel=\"next\""))
        .expect("a link to the next page");
    let next = next
        .split('"')
        .next()
        .unwrap_or_default()
        .replace("&#38;", "&");
    let (_, second) = page(&node, &next, &[]).await;
    assert!(
        rows(&second) == 1 && !second.contains("rel=\"next\"") && second.contains("rel=\"prev\""),
        "{second}"
    );
    for (query, expected) in [
        ("query=s1", 10),
        ("query=10.0.0.1:&namespace=*", 50),
        ("query=s1&failing=true", 0),
    ] {
        let (_, found) = page(&node, &format!("/console/services?{query}"), &[]).await;
        assert_eq!(rows(&found), expected, "{query}");
    }
    node.stop().await;
}

/// Logs in over the form. Returns the cookie.
async fn log_in(node: &Node, name: &str, password: &str) -> String {
    let form = encoded(&[
        ("username", name),
        ("password", password),
        ("to", "/console/services"),
    ]);
    let own = format!("http://127.0.0.1:{}", node.http_port());
    let answer = ask(
        node,
        "POST",
        "/console/login",
        &[("Origin", &own)],
        Some(&form),
    )
    .await;
    assert_eq!(
        (answer.status, answer.header("location")),
        (303, Some("/console/services"))
    );
    let cookie = answer.header("set-cookie").expect("a cookie");
    assert!(
        cookie.contains("; HttpOnly") && cookie.contains("; SameSite="),
        "{cookie}"
    );
    cookie.split(';').next().expect("a value").to_owned()
}

#[tokio::test]
async fn a_visitor_must_log_in_with_the_right_password_on_the_consoles_own_page() {
    let (node, admin) = start_as_recorded("an admin").await;
    user(&node, &admin, "ann", "dev:*:*", "r").await;

    let answer = ask(&node, "GET", "/console/services?namespace=dev", &[], None).await;
    let login = "/console/login?to=%2Fconsole%2Fservices%3Fnamespace%3Ddev";
    assert_eq!(answer.status, 303);
    assert_eq!(answer.header("location"), Some(login));
    let (_, shown) = page(&node, login, &[]).await;
    assert!(shown.contains("type=\"password\""), "{shown}");

    let own = format!("http://127.0.0.1:{}", node.http_port());
    for (origin, form) in [
        (own.as_str(), "username=ann&password=x"),
        ("https://evil.example.com", "username=ann&password=pw"),
    ] {
        let headers = [("Origin", origin)];
        let rejected = ask(&node, "POST", "/console/login", &headers, Some(form)).await;
        assert_eq!(rejected.status, 403, "{form} from {origin}");
        assert_eq!(rejected.header("set-cookie"), None, "{form} from {origin}");
    }
    node.stop().await;
}

#[tokio::test]
async fn pages_need_the_permissions_of_the_api() {
    let (node, token) = start_as_recorded("an admin").await;
    user(&node, &token, "ann", "dev:*:*", "r").await;
    for namespace in ["dev", "public"] {
        let config = format!(
            "/nacos/v1/cs/configs?tenant={namespace}&group=DEFAULT_GROUP&dataId=a&content=a"
        );
        done(&node, "POST", &config, &token).await;
    }

    let ann = log_in(&node, "ann", "pw").await;
    let admin = log_in(&node, "nacos", "an admin").await;
    let status = async |target, cookie| page(&node, target, &[("Cookie", cookie)]).await.0;
    for (target, status_for_ann) in [
        ("/console/services?namespace=dev", 200),
        ("/console/config?namespace=public&dataId=a", 403),
        ("/console/cluster", 200),
        ("/console/users", 403),
        ("/console/origins", 403),
        ("/console/audit", 403),
    ] {
        assert_eq!(status(target, &ann).await, status_for_ann, "{target}");
        assert_eq!(status(target, &admin).await, 200, "{target}");
    }

    // The menu has no link to a forbidden page.
    let (_, shown) = page(&node, "/console/cluster", &[("Cookie", &ann)]).await;
    assert!(!shown.contains("/console/users"), "{shown}");
    node.stop().await;
}

#[tokio::test]
async fn the_api_accepts_the_cookie_only_from_pages_of_the_console() {
    let (node, _) = start_as_recorded("an admin").await;
    let cookie = log_in(&node, "nacos", "an admin").await;
    let own = format!("http://127.0.0.1:{}", node.http_port());
    let page_of_console = format!("{own}/console/services");
    for (header, status) in [
        (("Sec-Fetch-Site", "same-origin"), 200),
        (("Referer", page_of_console.as_str()), 200),
        (("Origin", own.as_str()), 200),
        (("Sec-Fetch-Site", "same-site"), 403),
        (("Sec-Fetch-Site", "cross-site"), 403),
        (("Sec-Fetch-Site", "none"), 403),
        (("Origin", "http://127.0.0.1:3000"), 403),
        (("Accept", "*/*"), 403),
    ] {
        for (method, target) in [
            ("GET", "/roster/v1/cluster"),
            ("GET", "/v3/auth/user/list?pageNo=1&pageSize=9"),
            ("POST", "/nacos/v3/admin/ns/service?serviceName=made"),
        ] {
            let answer = ask(&node, method, target, &[("Cookie", &cookie), header], None).await;
            let expected = if method == "POST" && status == 200 {
                answer.status
            } else if status == 403 && target.starts_with("/roster/") {
                401
            } else {
                status
            };
            assert_eq!(answer.status, expected, "{method} {target} with {header:?}");
        }
    }
    let (_, services) = page(&node, "/console/services", &[("Cookie", &cookie)]).await;
    assert!(services.contains(">made</a>"), "{services}");
    let answer = ask(
        &node,
        "POST",
        "/console/logout",
        &[("Cookie", &cookie), ("Origin", &own)],
        None,
    )
    .await;
    assert!(
        answer.status == 303
            && answer
                .header("set-cookie")
                .is_some_and(|cookie| cookie.contains("Max-Age=0"))
    );
    assert_eq!(
        page(&node, "/console/services", &[("Cookie", &cookie)])
            .await
            .0,
        303,
        "a copy of the cookie"
    );
    node.stop().await;
}

#[tokio::test]
async fn each_url_of_each_page_stays_below_the_context_path() {
    const PREFIX: &str = "/registry/nacos";
    let node = EmbeddedNode::start_with(|raw| raw.context_path = PREFIX.parse().ok()).await;
    for change in [
        "ns/instance?serviceName=orders&ip=10.0.0.1&port=80&metadata=path%3D/kept",
        "cs/configs?dataId=a.yaml&group=DEFAULT_GROUP&content=a+href%3D%22/kept%22",
    ] {
        node.ok("POST", &format!("{PREFIX}/v1/{change}")).await;
    }
    let config = format!("{PREFIX}/roster/v1/configs/content?dataId=a.yaml");
    let revision = node.get(&config).await["revision"].to_string();

    let mut targets = Vec::from(PAGES.map(|target| target.replace("REVISION", &revision)));
    let mut pages_with_data = 0;
    let mut seen_assets = std::collections::BTreeSet::new();
    while let Some(target) = targets.pop() {
        let shown = node.ok("GET", &format!("{PREFIX}{target}")).await;
        for quote in ['"', '\'', '`', '('] {
            for path in ["/console", "/roster/", "/nacos/", "/v1/", "/v2/", "/v3/"] {
                assert!(
                    !shown.contains(&format!("{quote}{path}")),
                    "{target} has a URL {path}"
                );
            }
        }

        assert!(!shown.contains("nacos/kept"), "{target} changes data");
        pages_with_data += usize::from(shown.contains("/kept"));
        for asset in assets(&shown.replace(PREFIX, "")) {
            if seen_assets.insert(asset.to_owned()) {
                targets.push(asset.to_owned());
            }
        }
    }
    assert!(
        pages_with_data >= 3 && seen_assets.len() >= 9,
        "{seen_assets:?}"
    );
    node.stop().await;
}
