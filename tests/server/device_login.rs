//! How `roster login` authenticates Roster at providers that differ.

use std::collections::HashMap;

use axum::{
    Router,
    http::{HeaderMap, StatusCode},
    routing::post,
};
use serde_json::json;

use crate::support::{
    DEADLINE, EmbeddedNode, Issuer,
    auth::{ask, auth_on},
    until,
};

/// Whether a provider accepts the form of a device request, with or without HTTP Basic.
type Rule = fn(&HashMap<String, String>, bool) -> bool;

#[tokio::test]
async fn a_device_request_suits_providers_that_read_only_the_form_or_only_the_header() {
    let like_dex: Rule = |form, _| {
        form.get("client_secret")
            .is_some_and(|sent| sent == "s3cret")
    };
    let only_basic: Rule = |form, has_basic| has_basic && !form.contains_key("client_secret");

    for accepts in [like_dex, only_basic] {
        let device = post(async move |headers: HeaderMap, body: String| {
            let form: HashMap<_, _> = form_urlencoded::parse(body.as_bytes())
                .into_owned()
                .collect();
            let has_id = form.get("client_id").is_some_and(|id| id == "roster");
            let (status, answer) =
                if has_id && accepts(&form, headers.contains_key("authorization")) {
                    let codes = json!({
                        "device_code": "d", "user_code": "ABCD", "expires_in": 60,
                        "verification_uri": "http://127.0.0.1/device",
                    });
                    (StatusCode::OK, codes)
                } else {
                    (StatusCode::UNAUTHORIZED, json!({"error": "invalid_client"}))
                };
            (
                status,
                [("content-type", "application/json")],
                answer.to_string(),
            )
        });
        let issuer = Issuer::start_with(Router::new().route("/device", device)).await;
        let node = EmbeddedNode::start_with(|raw| {
            auth_on(raw);
            issuer.configure(raw, "platform=ROLE_ADMIN");
            raw.oidc_client_secret = "s3cret".parse().ok();
        })
        .await;

        let (status, answer) = until("the node knows the provider", DEADLINE, async || {
            let begun = ask(
                &node,
                "POST",
                "/roster/v1/access/login/device",
                "",
                Some(&json!({})),
            )
            .await;
            Some(begun).filter(|(status, _)| *status != 503)
        })
        .await;
        assert!(status == 200 && answer.contains("ABCD"), "{answer}");
        node.stop().await;
    }
}
