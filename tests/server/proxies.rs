//! Requests as the proxies and the scripts around a Nacos send them.
//! `tests/system/console/proxy.js` has a real nginx and a real browser.

use serde_json::Value;

use crate::support::{
    EmbeddedNode, HttpAnswer, HttpRequest, Node, Session,
    auth::{ADMIN, auth_on, log_in},
    encoded, parsed,
};

type Header<'a> = (&'a str, &'a str);

const REGISTER: &str = "/nacos/v1/ns/instance?serviceName=s&ip=10.0.0.1&port=80";
const CONSOLE: Header<'_> = ("Roster-Console", "1");
/// A page at a proxy that does not pass on `Host`.
const PAGE: Header<'_> = ("Origin", "http://proxy.test");

async fn post(node: &Node, target: &str, headers: &[Header<'_>], form: &str) -> HttpAnswer {
    let request = HttpRequest::new("POST", target).headers(headers);
    request.form(form).to(node).await
}

#[tokio::test]
async fn the_index_page_is_the_login_form_with_status_200() {
    let node = EmbeddedNode::start_with(auth_on).await;
    for (index, prefix) in [
        ("/", ""),
        ("/nacos/", "/nacos"),
        ("/nacos/index.html", "/nacos"),
    ] {
        let answer = HttpRequest::new("GET", index).to(&node).await;
        assert_eq!(answer.status, 200, "{index}");
        let action = format!("action=\"{prefix}/console/login\"");
        assert!(answer.text().contains(&action), "{index}");
        assert_eq!(HttpRequest::new("HEAD", index).to(&node).await.status, 200);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_session_needs_no_host_and_stays_below_the_context_path() {
    let node = EmbeddedNode::start_with(auth_on).await;
    log_in(&node, "nacos", ADMIN).await;
    let form = encoded(&[("username", "nacos"), ("password", ADMIN)]);
    let (login, logout) = ("/nacos/console/login", "/nacos/console/logout");

    let answer = post(&node, login, &[PAGE, CONSOLE], &form).await;
    assert_eq!(answer.header("location"), Some("/nacos/console/"));
    let cookie = answer.header("set-cookie").expect("a cookie");
    let cookie = (
        "Cookie",
        cookie.split_once("; Path=/nacos;").expect("limited").0,
    );

    let other_port = ("Sec-Fetch-Site", "same-site");
    for forged in [&[cookie, PAGE][..], &[cookie, PAGE, CONSOLE, other_port]] {
        for (target, form) in [(login, form.as_str()), (REGISTER, ""), (logout, "")] {
            assert_eq!(
                post(&node, target, forged, form).await.status,
                403,
                "{target}"
            );
        }
    }

    let own = [cookie, PAGE, CONSOLE];
    assert_eq!(post(&node, REGISTER, &own, "").await.status, 200);
    let answer = post(&node, logout, &own, "").await;
    for removal in ["Path=/nacos; Max-Age=0", "Path=/; Max-Age=0"] {
        assert!(
            answer
                .headers
                .iter()
                .any(|(_, value)| value.contains(removal))
        );
    }
    assert_eq!(post(&node, REGISTER, &own, "").await.status, 403);
    node.stop().await;
}

#[tokio::test]
async fn the_cookie_of_another_application_hides_none_of_the_console() {
    let node = EmbeddedNode::start_with(auth_on).await;
    let token = log_in(&node, "nacos", ADMIN).await;
    let cookies = format!("user=张三; roster-session={token}; roster-language=zh");
    let headers = [("Cookie", cookies.as_str()), CONSOLE];

    assert_eq!(post(&node, REGISTER, &headers, "").await.status, 200);
    let request = HttpRequest::new("GET", "/nacos/console/services").headers(&headers);
    let page = request.to(&node).await;
    assert_eq!(page.status, 200);
    assert!(page.text().contains("<html lang=\"zh"));
    node.stop().await;
}

#[tokio::test]
async fn the_header_of_the_console_helps_no_other_site() {
    let listed = "http://ops.example.com";
    let node = EmbeddedNode::start_with(|raw| raw.cors_origins = listed.parse().ok()).await;
    for (headers, status) in [
        (&[PAGE, CONSOLE][..], 200),
        (&[("Origin", listed), CONSOLE], 200),
        (&[PAGE], 403),
        // DNS rebinding, to a proxy that changes `Host` and to the node itself.
        (&[("Origin", "http://evil.example.com"), CONSOLE], 403),
        (&[("Origin", "null"), CONSOLE], 403),
        (&[("Host", "evil.example.com"), CONSOLE], 403),
    ] {
        assert_eq!(
            post(&node, REGISTER, headers, "").await.status,
            status,
            "{headers:?}"
        );
    }

    let preflight = HttpRequest::new("OPTIONS", REGISTER).headers(&[
        ("Origin", listed),
        ("Access-Control-Request-Method", "POST"),
        ("Access-Control-Request-Headers", "app,roster-console"),
    ]);
    let answer = preflight.to(&node).await;
    assert_eq!(answer.header("access-control-allow-origin"), None);
    node.stop().await;
}

#[tokio::test]
async fn each_other_login_is_preferred_to_a_basic_header() {
    let node = EmbeddedNode::start_with(auth_on).await;
    let token = log_in(&node, "nacos", ADMIN).await;
    let of_proxy = ("Authorization", "Basic Z2F0ZTprZWVwZXI=");
    let of_admin = ("Authorization", "Basic bmFjb3M6YW4gYWRtaW4=");
    let cookie = format!("roster-session={token}");
    let token_param = format!("accessToken={token}");
    let password_params = encoded(&[("username", "nacos"), ("password", ADMIN)]);
    let user = ("username", "nacos");
    let bearer = format!("Bearer {token}");
    let joined = format!("{bearer},{}", of_proxy.1);

    for (headers, params, status) in [
        (vec![of_proxy], token_param.as_str(), 200),
        (vec![of_proxy], password_params.as_str(), 200),
        (vec![of_proxy, ("accessToken", token.as_str())], "", 200),
        (
            vec![of_proxy, ("Cookie", cookie.as_str()), CONSOLE],
            "",
            200,
        ),
        (vec![of_proxy, user, ("password", ADMIN)], "", 200),
        (vec![of_proxy, ("Authorization", bearer.as_str())], "", 200),
        (vec![("Authorization", joined.as_str())], "", 200),
        (vec![of_admin, user], "", 200),
        (vec![of_admin], "accessToken=wrong", 403),
        (
            vec![of_admin, ("Origin", "http://evil.example.com")],
            "",
            403,
        ),
        (vec![of_proxy], "", 403),
        (vec![user, ("password", "wrong")], "", 403),
    ] {
        let in_query = HttpRequest::new("POST", &format!("{REGISTER}&{params}"));
        let in_query = in_query.headers(&headers).to(&node).await;
        let in_form = post(&node, REGISTER, &headers, params).await;
        assert_eq!(
            [in_query.status, in_form.status],
            [status; 2],
            "{headers:?} {params}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_stranger_learns_that_the_admin_exists_and_sets_no_password() {
    let node = EmbeddedNode::start_with(auth_on).await;
    log_in(&node, "nacos", ADMIN).await;
    for target in ["/nacos/v1/auth/users/admin", "/nacos/v3/auth/user/admin"] {
        let answer = post(&node, target, &[], "password=taken-over").await;
        assert_eq!(answer.status, 200, "{target}");
        assert_eq!(parsed(&answer.text())["code"], 409, "{target}");
    }

    let login = "/nacos/v1/auth/login?username=nacos&password=taken-over";
    assert_eq!(node.http("POST", login).await.0, 403);
    log_in(&node, "nacos", ADMIN).await;
    node.stop().await;
}

#[tokio::test]
async fn the_server_state_and_the_connections_have_true_values() {
    let node =
        EmbeddedNode::start_with(|raw| raw.max_config_bytes = Some("5kB".parse().expect("a size")))
            .await;
    let state = node.get("/nacos/v1/console/server/state").await;
    assert_eq!(state.get("function_mode"), Some(&Value::Null));
    assert_eq!(state["maxContent"], "5000");

    let _session = Session::connect(&node).await;
    let v2 = node.get("/nacos/v2/core/loader/current").await;
    let v3 = node.get("/nacos/v3/admin/core/loader/current").await;
    for connections in [&v2, &v3["data"]] {
        let connections = connections.as_object().expect("a map");
        let (id, connection) = connections.iter().next().expect("a connection");
        let info = &connection["metaInfo"];
        assert_eq!(info["connectionId"], id.as_str());
        assert_eq!(info["version"], "Raw-Client:v1");
        assert_eq!(info["remoteIp"], "127.0.0.1");
        assert_eq!(info["localPort"], node.grpc_port());
        assert_eq!(info["labels"]["module"], "naming");
    }
    node.stop().await;
}
