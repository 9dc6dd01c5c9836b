//! Sends the recorded hand-made requests to a node that needs permissions, and compares the
//! responses.
//!
//! Texts are not compared. Those of Nacos differ between its versions, and those of Roster also say
//! what to do.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    compare::{Differences, Wording, our_head, recorded_head},
    deviations::Deviation,
    errors::{Case, cases},
    fixture::{body_text, headers, text},
    setup::{our_end, recorded_end},
    verdict,
};
use crate::server::support::{
    HttpRequest, Node, Session,
    auth::{EXPIRED_TOKEN, start_as_recorded},
    payload,
};

const WRONG_LOGIN: &str =
    "A wrong user and a wrong password have the same response. Nacos sometimes fails with 500.";
const CALLER: &str = "A missing parameter is answered with 400. Nacos sometimes fails with 500.";

/// An entry is valid for all versions, and needed in at least one.
const DEVIATIONS: &[Deviation] = &[
    Deviation {
        id: "auth / HTTP: login, unknown user",
        ours: "status: 403",
        why: WRONG_LOGIN,
    },
    Deviation {
        id: "auth / HTTP: login, unknown user (2)",
        ours: "status: 403",
        why: WRONG_LOGIN,
    },
    Deviation {
        id: "auth / HTTP: login, wrong password",
        ours: "status: 403",
        why: WRONG_LOGIN,
    },
    Deviation {
        id: "auth / HTTP: login, wrong password (2)",
        ours: "status: 403",
        why: WRONG_LOGIN,
    },
    Deviation {
        id: "auth / HTTP: login, wrong password (3)",
        ours: "status: 403",
        why: WRONG_LOGIN,
    },
    Deviation {
        id: "auth / HTTP: login, nothing",
        ours: "status: 400",
        why: CALLER,
    },
    Deviation {
        id: "auth / HTTP: login, nothing (2)",
        ours: "status: 400",
        why: CALLER,
    },
    Deviation {
        id: "auth / HTTP: login, nothing (3)",
        ours: "status: 400",
        why: CALLER,
    },
    Deviation {
        id: "auth / gRPC: register, body headers accessToken only",
        ours: r#"answer: InstanceResponse 500/403; answer keys: without [".type"]"#,
        why: "Tokens are read from the metadata, where all SDKs put them.",
    },
    Deviation {
        id: "auth / gRPC: malformed without token",
        ours: "answer: InstanceResponse 500/403",
        why: "The token is checked before the JSON is parsed.",
    },
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_with_permissions_are_like_those_of_nacos() {
    let (node, token) = start_as_recorded("Pw-12345").await;
    let session = Session::connect(&node).await;
    let (mut failures, mut differing) = (Vec::new(), BTreeSet::new());
    for (file, count) in [
        ("errors-auth-2.5.1.jsonl", 43),
        ("errors-auth-3.0.3.jsonl", 50),
    ] {
        let cases = cases(file);
        assert_eq!(cases.len(), count, "{file}");
        for case in cases {
            let request = with_token(&case, &token);
            let mut differences = Differences::default();
            if request.get("method").is_some() {
                over_http(&node, &request, &case, &mut differences).await;
            } else {
                over_grpc(&session, &request, &case, &mut differences).await;
            }
            if !differences.is_empty() {
                failures.extend(verdict::judge(&case, &differences, DEVIATIONS));
                differing.insert(case.id);
            }
        }
    }
    node.stop().await;
    let outdated = DEVIATIONS
        .iter()
        .map(|listed| listed.id)
        .filter(|id| !differing.contains(*id));
    failures.extend(
        outdated.map(|id| format!("  {id} is in the list of deviations, but no response differs")),
    );
    assert!(
        failures.is_empty(),
        "{} faults\n{}",
        failures.len(),
        failures.join("\n")
    );
}

/// The request with a token that fits the name of the case.
fn with_token(case: &Case, token: &str) -> Value {
    let (start, last) = token.split_at(token.len() - 1);
    let token = match case.name.as_str() {
        name if name.contains("expired token") => EXPIRED_TOKEN.to_owned(),
        name if name.contains("changed last letter") => {
            format!("{start}{}", if last == "A" { "E" } else { "A" })
        }
        _ => token.to_owned(),
    };
    serde_json::from_str(&case.line["request"].to_string().replace("<token>", &token))
        .expect("still JSON")
}

async fn over_http(node: &Node, request: &Value, case: &Case, differences: &mut Differences) {
    let form = (
        "Content-Type".to_owned(),
        "application/x-www-form-urlencoded".to_owned(),
    );
    let sent = HttpRequest {
        method: text(request, "/method").to_owned(),
        target: text(request, "/target").to_owned(),
        headers: headers(&request["headers"]).chain([form]).collect(),
        body: request["body"]
            .as_str()
            .map(|body| body.as_bytes().to_vec()),
    };
    let ours = sent.to(node).await;
    let recorded = &case.line["response"];
    differences.check(
        "status",
        recorded["status"].to_string(),
        ours.status.to_string(),
    );
    if ours.status == 200 && recorded["status"] == 200 {
        let body = ours.text();
        match &recorded["body"] {
            Value::String(text) => differences.check("body", text, body),
            json => differences.keys(
                "body",
                json,
                &serde_json::from_str(&body).expect("JSON"),
                Wording::Compared,
            ),
        }
    }
}

async fn over_grpc(session: &Session, request: &Value, case: &Case, differences: &mut Differences) {
    let recorded = &case.line["response"];
    let Some(body) = request.get("body").filter(|_| !case.kind().is_empty()) else {
        // This case is the setup of the connection.
        return differences.check(
            "stream",
            recorded_end(&recorded["streamEnd"]),
            our_end(session.stream.end()),
        );
    };
    let mut sent = payload(case.kind(), body_text(body));
    sent.metadata.as_mut().expect("metadata").headers = headers(&request["headers"]).collect();
    let ours = session.client.unary(sent).await;
    differences.check(
        "answer",
        recorded_head(recorded, Wording::Ignored),
        our_head(&ours, Wording::Ignored),
    );
    if let Ok(answer) = ours {
        differences.keys("answer", &recorded["body"], &answer.body, Wording::Ignored);
    }
}
