//! Nobody reads or changes foreign data, with any operation of any protocol and any mix of names.
//!
//! The operations come from the tables of the node, so a new one is covered without an edit.

use roster_wire::RequestType;
use serde_json::{Value, json};

use crate::server::support::{
    EmbeddedNode, Issuer, Node, Session, Watch,
    auth::{ADMIN, ask, auth_on, done, log_in, signed, user},
    openapi::{self, Described},
};

/// In all foreign data: in names, addresses, metadata and texts.
const MARK: &str = "zqmark";
/// In the password and the headers of all health checks, also those of the caller's own service.
const SECRET: &str = "zqsecret";

/// Namespace, group, and the name of a service and of a config.
type Names = [&'static str; 3];

const OWN: Names = ["team", "shop", "mine"];
/// Each differs from the caller's own in one name. The first two are where a missing name leads.
const FOREIGN: [Names; 3] = [
    ["public", "shop", "mine"],
    ["team", "DEFAULT_GROUP", "mine"],
    ["team", "shop", "theirs"],
];
/// All spellings of these names in any API.
const SPELLINGS: [&[&str]; 3] = [
    &["namespaceId", "namespace", "tenant"],
    &["groupName", "group"],
    &["serviceName", "service", "dataId"],
];

struct Scene {
    node: EmbeddedNode,
    admin: String,
    /// Tokens of callers without a permission for any of the data.
    strangers: [String; 4],
    /// Tokens of callers who may use their own data: a local user, an external identity with the
    /// same role, and a caller without a login that has the same permissions.
    owners: [String; 3],
    _issuer: Issuer,
}

impl Scene {
    async fn new() -> Self {
        let issuer = Issuer::start().await;
        let node = EmbeddedNode::start_with(|raw| {
            auth_on(raw);
            raw.anonymous_namespaces = "other".parse().ok();
            issuer.configure(raw, "owners=of-owner,strangers=of-stranger");
        })
        .await;
        let admin = log_in(&node, "nacos", ADMIN).await;
        done(
            &node,
            "POST",
            "/nacos/v1/cs/configs?tenant=team&group=g&dataId=first&content=a",
            &admin,
        )
        .await;
        for names in FOREIGN {
            plant(&node, &admin, names, MARK).await;
            plant(&node, &admin, [names[0], names[1], MARK], MARK).await;
        }
        plant(&node, &admin, OWN, "own").await;
        user(&node, &admin, MARK, "vault:*:*", "r").await;
        let stranger = user(&node, &admin, "stranger", "other:*:*", "rw").await;
        let owner = user(&node, &admin, "owner", "team:shop:naming/mine", "rw").await;
        for resource in ["team:shop:config/mine", "team:spare:*"] {
            done(
                &node,
                "POST",
                &format!("/v3/auth/permission?role=of-owner&resource={resource}&action=rw"),
                &admin,
            )
            .await;
        }
        for resource in [
            "team:shop:naming/mine",
            "team:shop:config/mine",
            "team:spare:*",
        ] {
            let grant =
                format!("/v3/auth/permission?role=ROLE_ANONYMOUS&resource={resource}&action=rw");
            done(&node, "POST", &grant, &admin).await;
        }
        // The external identities have the name of the local admin.
        let owners = [
            owner,
            log_in(&node, "nacos", &issuer.token("nacos", "owners")).await,
            String::new(),
        ];
        let strangers = [
            "no token".to_owned(),
            stranger,
            issuer.token("nacos", "strangers"),
            issuer.token("nacos", "guests"),
        ];
        Self {
            node,
            admin,
            strangers,
            owners,
            _issuer: issuer,
        }
    }

    /// All that the callers must not change.
    async fn foreign_state(&self) -> Vec<(u16, String)> {
        let mut paths = Vec::from(
            ["user", "role", "permission"]
                .map(|what| format!("/v3/auth/{what}/list?pageNo=1&pageSize=99")),
        );
        paths.extend(
            [
                "/v3/console/core/namespace/list",
                "/nacos/v3/admin/ns/ops/switches",
                "/roster/v1/services",
                "/roster/v1/configs",
            ]
            .map(String::from),
        );
        for [namespace, group, name] in FOREIGN {
            paths.push(format!(
                "/nacos/v3/admin/ns/service?namespaceId={namespace}&groupName={group}&\
                 serviceName={name}"
            ));
            paths.push(format!(
                "/roster/v1/services/instances?namespace={namespace}&group={group}&service={name}"
            ));
            paths.push(format!(
                "/roster/v1/configs/versions?namespace={namespace}&group={group}&dataId={name}"
            ));
        }
        let mut state = Vec::new();
        for path in paths {
            state.push(ask(&self.node, "GET", &path, &self.admin, None).await);
        }
        assert!(state.iter().all(|(status, _)| *status == 200), "{state:?}");
        state
    }

    async fn send(
        &self,
        operation: &Described,
        (target, body): &(String, Option<Value>),
        token: &str,
    ) -> String {
        if !operation.is_stream {
            return ask(&self.node, operation.method, target, token, body.as_ref())
                .await
                .1;
        }
        let mut events = String::new();
        if let Ok(mut watch) = Watch::at(self.node.http_port(), target, token).await {
            while let Some((_, data)) = watch.next().await.filter(|(kind, _)| kind != "revision") {
                events += &data.to_string();
            }
        }
        events
    }
}

/// Creates a service with the instance of the examples, health checks and a config.
async fn plant(node: &Node, admin: &str, [namespace, group, service]: Names, mark: &str) {
    let post = async |path: &str, mut body: Value| {
        body["namespace"] = namespace.into();
        let (status, text) = ask(
            node,
            "POST",
            &format!("/roster/v1/{path}"),
            admin,
            Some(&body),
        )
        .await;
        assert_eq!(status, 200, "{path}: {text}");
    };
    for ip in ["10.0.0.1", mark] {
        post(
            "instances",
            json!({"group": group, "service": service, "ip": ip, "port": 8080, "metadata": {"mark": mark}}),
        )
        .await;
        let checker = match ip == mark {
            true => json!({"type": "mysql", "user": "u", "password": SECRET}),
            false => json!({"type": "http", "path": "/", "headers": {"Key": SECRET}}),
        };
        post(
            "services/check",
            json!({"group": group, "service": service, "cluster": if ip == mark { mark } else { "DEFAULT" }, "checker": checker}),
        )
        .await;
    }
    post(
        "configs/apply",
        json!({"publish": [{"group": group, "dataId": service, "content": mark}]}),
    )
    .await;
}

/// The example of an operation, with `described` in its own parameters, and `others` in all other
/// spellings.
fn request(
    operation: &Described,
    described: Names,
    others: Option<Names>,
) -> (String, Option<Value>) {
    let (path, query) = operation.target.split_once('?').expect("a query");
    let query = form_urlencoded::parse(query.as_bytes())
        .map(|(name, value)| (name.into_owned(), value.into_owned()));
    // Without filters, lists have everything.
    let query = query
        .filter(|(name, _)| !name.ends_with("Param") && !["expr", "revision"].contains(&&**name));
    let params = with_names(
        operation.body.clone().unwrap_or_else(|| query.collect()),
        described,
        others,
    );
    if operation.body.is_some() {
        return (path.to_owned(), Some(params));
    }
    let pairs = params
        .as_object()
        .expect("an object")
        .iter()
        .filter_map(|(name, value)| Some((name, value.as_str()?)));
    (
        format!(
            "{path}?{}",
            form_urlencoded::Serializer::new(String::new())
                .extend_pairs(pairs)
                .finish()
        ),
        None,
    )
}

fn with_names(mut params: Value, described: Names, others: Option<Names>) -> Value {
    for (index, spellings) in SPELLINGS.into_iter().enumerate() {
        for spelling in spellings {
            if let Some(names) = params.get(spelling).map(|_| described).or(others) {
                params[spelling] = names[index].into();
            }
        }
    }
    params
}

/// Own and foreign names, alone and mixed in both ways.
fn mixes() -> Vec<(Names, Option<Names>)> {
    let mixed = FOREIGN
        .into_iter()
        .flat_map(|names| [(names, None), (names, Some(OWN)), (OWN, Some(names))]);
    let special = [
        (["", "shop", "mine"], Some(OWN)),
        (FOREIGN[1], Some(["team", "spare", "spare@@x"])),
        (["team", "spare", "shop@@theirs"], None),
        (["team", "shop", "*"], None),
        (OWN, None),
    ];
    mixed.chain(special).collect()
}

fn leaks(text: &str) -> bool {
    text.contains(MARK) || text.contains(SECRET)
}

#[tokio::test]
async fn no_http_operation_shows_or_changes_foreign_data() {
    let scene = Scene::new().await;
    let (before, mut all, mut shown) = (
        scene.foreign_state().await,
        openapi::all(&scene.node).await,
        0,
    );
    // First the reads, because the owner replaces its secrets. At last what ends a login.
    all.sort_by_key(|one| (one.key.ends_with("/logout"), one.method != "get"));
    for operation in all {
        if operation.method == "get" {
            shown += usize::from(leaks(
                &scene
                    .send(
                        &operation,
                        &request(&operation, FOREIGN[0], None),
                        &scene.admin,
                    )
                    .await,
            ));
        }
        let plain = scene
            .strangers
            .iter()
            .map(|token| (token, (FOREIGN[0], None)));
        let mixed = scene
            .owners
            .iter()
            .flat_map(|token| mixes().into_iter().map(move |mix| (token, mix)));
        for (token, (described, others)) in mixed.chain(plain) {
            let request = request(&operation, described, others);
            let answer = scene.send(&operation, &request, token).await;
            assert!(
                !leaks(&answer),
                "{} {request:?}: {answer}",
                operation.method
            );
        }
    }
    assert!(
        shown > 30,
        "an admin finds marks with only {shown} operations"
    );
    assert_eq!(scene.foreign_state().await, before);
    scene.node.stop().await;
}

/// A body with the members of all types of requests. `begins` chooses between an operation and its
/// opposite.
fn grpc_body(
    kind: RequestType,
    begins: bool,
    (described, others): (Names, Option<Names>),
) -> Value {
    let (instance, config) = (
        json!({"ip": "10.0.0.1", "port": 8080}),
        json!({"tenant": "", "group": "", "dataId": ""}),
    );
    let names = if kind.is_about_configs() {
        config.clone()
    } else {
        json!({"namespace": "", "groupName": "", "serviceName": ""})
    };
    let register = if kind == RequestType::BatchInstance {
        "batchRegisterInstance"
    } else {
        "registerInstance"
    };
    let mut body = json!({
        "type": if begins { register } else { "deregisterInstance" }, "instance": instance, "instances": [instance],
        "subscribe": begins, "pageNo": 1, "pageSize": 99, "content": "changed", "listen": begins,
        "configListenContexts": [with_names(config, [described[0], described[1], MARK], None)],
        "watchType": "WATCH", "initializing": true, "groupKeyPattern": format!("{}>>*>>*", described[0]),
    });
    for (name, value) in with_names(names, described, others)
        .as_object()
        .expect("an object")
    {
        body[name] = value.clone();
    }
    body
}

#[tokio::test]
async fn no_grpc_request_shows_or_changes_foreign_data() {
    let scene = Scene::new().await;
    let before = scene.foreign_state().await;
    let leaking = async |token: &str, session: &Session| {
        let mut found = Vec::new();
        for (kind, begins) in RequestType::SERVED
            .into_iter()
            .flat_map(|kind| [(kind, false), (kind, true)])
        {
            for mix in mixes() {
                let request = signed(kind.name(), &grpc_body(kind, begins, mix), token);
                let answer = session.client.unary(request).await.expect("answered");
                found.extend(leaks(&answer.body.to_string()).then_some((kind, begins, mix)));
            }
        }
        found
    };
    for token in scene.strangers.iter().chain(&scene.owners) {
        let session = Session::connect(&scene.node).await;
        assert_eq!(leaking(token, &session).await, []);
        assert!(
            !session
                .stream
                .received()
                .iter()
                .any(|push| leaks(&push.body.to_string()))
        );
        assert_eq!(scene.foreign_state().await, before);
    }
    let shown = leaking(&scene.admin, &Session::connect(&scene.node).await)
        .await
        .len();
    assert!(
        shown > 30,
        "an admin finds marks with only {shown} requests"
    );
    assert_ne!(
        ask(
            &scene.node,
            "GET",
            "/roster/v1/configs/content?group=shop&dataId=mine",
            &scene.admin,
            None
        )
        .await
        .0,
        200
    );
    scene.node.stop().await;
}
