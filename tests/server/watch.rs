//! Watches of services over HTTP and gRPC.

use std::time::Duration;

use roster_net::grpc::service_watch_client::ServiceWatchClient;
use roster_wire::proto::watch::{WatchEvent, WatchRequest, watch_event::Event as GrpcEvent};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Streaming, metadata::MetadataValue};

use crate::support::{DEADLINE, EmbeddedNode, Node, Session, Watch, auth, skip_time};

/// How often a node sends something to a watcher whose services do not change.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Opens a watch without a login, and follows it up to its first revision.
async fn begin(node: &Node, query: &str) -> Watch {
    let mut watch = Watch::open(node.http_port(), query, "").await;
    watch.follow().await;
    watch
}

#[tokio::test]
async fn watchers_get_the_changes_of_the_services_that_they_asked_for() {
    let node = EmbeddedNode::start().await;
    node.instance("POST", "orders", 80, "").await;

    let (orders, bills) = (("orders", 81), ("bills", 90));
    let mut watches = Vec::new();
    for (query, expected) in [
        ("", vec![orders, bills]),
        ("service=orders", vec![orders]),
        ("service=o*", vec![orders]),
        ("namespace=*", vec![orders, bills]),
        ("service=b*", vec![bills]),
    ] {
        let watch = begin(&node, query).await;
        assert_eq!(watch.resets, ["the watch begins"]);
        watches.push((watch, query, expected));
    }

    node.instance("POST", "orders", 81, "").await;
    node.instance("POST", "bills", 90, "").await;
    node.instance("DELETE", "orders", 80, "").await;

    for (mut watch, query, expected) in watches {
        for &(service, port) in &expected {
            watch.until(service, &[port]).await;
        }
        assert_eq!(watch.known.len(), expected.len(), "{query}");
    }
    node.stop().await;
}

#[tokio::test]
async fn the_revision_of_a_watcher_decides_what_it_gets_first() {
    let node = EmbeddedNode::start().await;
    node.instance("POST", "orders", 81, "").await;
    node.instance("POST", "bills", 90, "").await;
    let revision = begin(&node, "").await.revision;
    node.instance("POST", "orders", 82, "").await;

    // A watcher that was away gets only the changes since then.
    let mut resumed = begin(&node, &format!("lastRevision={revision}")).await;
    resumed.until("orders", &[82]).await;
    assert_eq!(resumed.known.len(), 1);
    assert!(resumed.resets.is_empty(), "{:?}", resumed.resets);

    // With an unknown revision it gets everything.
    let mut unknown = begin(&node, "lastRevision=0123456789abcdef").await;
    unknown.until("orders", &[81, 82]).await;
    assert_eq!(
        unknown.resets,
        ["this node does not remember the state with this revision"]
    );

    // With `now` it gets nothing of what exists.
    for query in ["lastRevision=now", "service=orders&lastRevision=now"] {
        let mut later = begin(&node, query).await;
        assert!(later.known.is_empty(), "{:?}", later.known);
        assert!(later.resets.is_empty(), "{:?}", later.resets);

        node.instance("POST", "orders", 83, "").await;
        later.until("orders", &[83]).await;
        node.instance("DELETE", "orders", 83, "").await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_node_that_stops_ends_its_watches_so_that_clients_move() {
    let node = EmbeddedNode::start().await;
    let mut watch = begin(&node, "").await;

    // An idle watch notices the stop at its next keep-alive, unless the process ends before.
    node.stop().await;
    skip_time(KEEP_ALIVE).await;

    let end = async { while watch.next().await.is_some() {} };
    timeout(DEADLINE, end).await.expect("the watch ends");
}

#[tokio::test]
async fn one_change_of_a_service_with_10_000_instances_is_short() {
    let node = EmbeddedNode::start().await;
    let instance = |port: u16| json!({"ip": "10.0.0.1", "port": port, "metadata": {"zone": "a", "version": "1.2.3"}});
    let all: Vec<Value> = (1..=10_000).map(instance).collect();
    let session = Session::connect(&node).await;
    let batch = json!({"type": "batchRegisterInstance", "serviceName": "orders", "instances": all});
    let answer = session
        .client
        .call("BatchInstanceRequest", batch.to_string())
        .await
        .expect("answered");
    assert_eq!(answer.body["resultCode"], 200, "{}", answer.body);
    let mut watch = Watch::open(node.http_port(), "service=orders", "").await;
    watch.follow().await;
    assert_eq!(watch.known["orders"].len(), 10_000);
    node.instance("POST", "orders", 10_001, "").await;
    watch.follow().await;
    assert_eq!(
        (watch.known["orders"].len(), watch.resets.len()),
        (10_001, 1)
    );
    assert!(watch.bytes <= 2_048, "{} bytes for one change", watch.bytes);
    node.stop().await;
}

/// Starts a node with permissions and three services, of which `ann` may read `orders`. Returns the
/// tokens of the admin and of `ann`.
async fn start_with_ann() -> (EmbeddedNode, String, String) {
    let (node, admin) = auth::start_as_recorded("secret").await;
    for service in ["orders", "bills", "users"] {
        node.instance("POST", service, 80, &format!("&accessToken={admin}"))
            .await;
    }

    let orders = "public:DEFAULT_GROUP:naming/orders";
    let ann = auth::user(&node, &admin, "ann", orders, "r").await;
    (node, admin, ann)
}

async fn let_ann_read(node: &Node, admin: &str, service: &str) {
    let resource = format!("public:DEFAULT_GROUP:naming/{service}");
    let target = format!("/nacos/v3/auth/permission?role=of-ann&resource={resource}&action=r");
    auth::done(node, "POST", &target, admin).await;
}

#[tokio::test]
async fn an_open_watch_has_only_the_services_that_its_user_may_read_now() {
    let (node, admin, ann) = start_with_ann().await;
    let mut watch = Watch::open(node.http_port(), "namespace=*", &ann).await;
    watch.follow().await;
    assert_eq!(watch.known.keys().collect::<Vec<_>>(), ["orders"]);

    // While no service changes, a watch notices a new permission at its next keep-alive.
    let_ann_read(&node, &admin, "bills").await;
    skip_time(KEEP_ALIVE).await;
    watch.until("bills", &[80]).await;
    node.stop().await;
}

#[tokio::test]
async fn a_watcher_that_resumes_with_other_permissions_starts_over() {
    let (node, admin, ann) = start_with_ann().await;
    let watch_as_ann = async |query: &str| {
        let mut watch = Watch::open(node.http_port(), query, &ann).await;
        watch.follow().await;
        watch
    };
    let revision = watch_as_ann("namespace=*").await.revision;

    // The watcher must hear of the services that it could not read before.
    let_ann_read(&node, &admin, "bills").await;
    let_ann_read(&node, &admin, "users").await;
    let resumed = watch_as_ann(&format!("namespace=*&lastRevision={revision}")).await;
    assert_eq!(resumed.resets.len(), 1);
    assert_eq!(resumed.known.len(), 3);

    let again = watch_as_ann(&format!("namespace=*&lastRevision={}", resumed.revision)).await;
    assert_eq!(again.resets.len(), 0, "the permissions are the same");
    node.stop().await;
}

#[tokio::test]
async fn a_watch_needs_a_login_over_both_protocols() {
    let (node, admin, ann) = start_with_ann().await;
    let_ann_read(&node, &admin, "bills").await;

    assert_eq!(node.http("GET", "/roster/v1/watch").await.0, 401);
    let rejected = over_grpc(&node, "", "").await.expect_err("no login");
    assert_eq!(rejected.code(), tonic::Code::Unauthenticated);

    let mut events = over_grpc(&node, "", &ann).await.expect("authorized");
    let mut services = Vec::new();
    loop {
        match next(&mut events).await {
            GrpcEvent::Service(update) => services.push(update.name.expect("a name").service),
            GrpcEvent::Revision(_) => break,
            GrpcEvent::Reset(_) | GrpcEvent::Deleted(_) => {}
        }
    }
    assert_eq!(services, ["bills", "orders"]);
    node.stop().await;
}

async fn over_grpc(
    node: &Node,
    revision: &str,
    token: &str,
) -> Result<Streaming<WatchEvent>, tonic::Status> {
    let address = format!("http://127.0.0.1:{}", node.grpc_port());
    let mut client = ServiceWatchClient::connect(address)
        .await
        .expect("connects");
    let mut request = tonic::Request::new(WatchRequest {
        namespace: "*".into(),
        last_revision: revision.to_owned(),
        ..WatchRequest::default()
    });
    if !token.is_empty() {
        let value: MetadataValue<_> = format!("Bearer {token}").parse().expect("text");
        request.metadata_mut().insert("authorization", value);
    }
    client.watch(request).await.map(tonic::Response::into_inner)
}

async fn next(events: &mut Streaming<WatchEvent>) -> GrpcEvent {
    let next = timeout(DEADLINE, events.message())
        .await
        .expect("in time")
        .expect("no error")
        .expect("open");
    next.event.expect("an event")
}

#[tokio::test]
async fn grpc_has_the_same_events_and_revisions() {
    let node = EmbeddedNode::start().await;
    node.instance("POST", "orders", 80, "").await;
    let mut events = over_grpc(&node, "", "").await.expect("open");

    let GrpcEvent::Reset(reset) = next(&mut events).await else {
        panic!("a reset is first")
    };
    assert_eq!(reset.message, "the watch begins");

    let GrpcEvent::Service(update) = next(&mut events).await else {
        panic!("then the service")
    };
    let settings = update.settings.expect("all of a new service");
    assert!(update.replace && settings.ephemeral && update.removed.is_empty());
    let address = update.instances[0].address.clone().expect("an address");
    assert_eq!(
        (address.ip.as_str(), address.port, address.cluster.as_str()),
        ("10.0.0.1", 80, "DEFAULT")
    );

    let GrpcEvent::Revision(revision) = next(&mut events).await else {
        panic!("then the revision")
    };
    let mut over_http = Watch::open(node.http_port(), "namespace=*", "").await;
    over_http.follow().await;
    assert_eq!(over_http.revision, revision);

    node.instance("DELETE", "orders", 80, "").await;
    let mut events = over_grpc(&node, &revision, "").await.expect("open");
    let GrpcEvent::Service(update) = next(&mut events).await else {
        panic!("only the change")
    };
    assert!(!update.replace && update.instances.is_empty());
    assert_eq!(update.settings, None);
    assert_eq!(update.removed, [address]);

    let rejected = over_grpc(&node, "x", "").await.expect_err("no revision");
    assert_eq!(rejected.code(), tonic::Code::InvalidArgument);
    node.stop().await;
}
