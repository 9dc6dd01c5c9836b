//! Watches of services over HTTP and gRPC.

use roster_net::grpc::service_watch_client::ServiceWatchClient;
use roster_wire::proto::watch::{WatchEvent, WatchRequest, watch_event::Event as GrpcEvent};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Streaming, metadata::MetadataValue};

use crate::{
    auth,
    support::{DEADLINE, Node, Session, Watch},
};

#[tokio::test]
async fn watchers_get_what_they_asked_for_and_then_only_changes() {
    let node = Node::start().await;
    node.instance("POST", "orders", 80, "").await;
    let queries = [
        "",
        "service=orders",
        "service=o*",
        "namespace=*",
        "service=b*",
    ];
    let mut watches = Vec::new();
    for query in queries {
        let mut watch = Watch::open(node.http_port(), query, "").await;
        watch.follow().await;
        assert_eq!(watch.resets, ["the watch begins"]);
        watches.push(watch);
    }
    node.instance("POST", "orders", 81, "").await;
    node.instance("POST", "bills", 90, "").await;
    node.instance("DELETE", "orders", 80, "").await;
    let sees = |query: &str, service| match query {
        "" | "namespace=*" => true,
        "service=b*" => service == "bills",
        _ => service == "orders",
    };
    for (watch, query) in watches.iter_mut().zip(queries) {
        for (service, port) in [("orders", 81), ("bills", 90)] {
            if sees(query, service) {
                watch.until(service, &[port]).await;
            }
        }
        assert_eq!(
            watch.known.len(),
            ["orders", "bills"]
                .iter()
                .filter(|service| sees(query, service))
                .count()
        );
    }
    // A watcher that was away gets the changes since then, and one with an unknown revision
    // everything.
    let revision = std::mem::take(&mut watches[0].revision);
    drop(watches);
    node.instance("POST", "orders", 82, "").await;
    let mut again = Watch::open(node.http_port(), &format!("revision={revision}"), "").await;
    again.until("orders", &[82]).await;
    assert_eq!(
        (again.known.len(), again.resets.len()),
        (1, 0),
        "only the change"
    );
    let mut unknown = Watch::open(node.http_port(), "revision=0123456789abcdef", "").await;
    unknown.until("orders", &[81, 82]).await;
    assert_eq!(
        unknown.resets,
        ["this node does not remember the state with this revision"]
    );
    for query in ["revision=now", "service=orders&revision=now"] {
        let mut later = Watch::open(node.http_port(), query, "").await;
        later.follow().await;
        assert_eq!(
            (later.known.len(), later.resets.len()),
            (0, 0),
            "nothing of what exists"
        );
        node.instance("POST", "orders", 83, "").await;
        later.until("orders", &[83]).await;
        node.instance("DELETE", "orders", 83, "").await;
    }
    // A node that stops ends all watches, so that clients go on at another one.
    node.stop().await;
    while again.next().await.is_some() {}
}

#[tokio::test]
async fn one_change_of_a_service_with_10_000_instances_is_short() {
    let node = Node::start().await;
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

#[tokio::test]
async fn a_watcher_gets_only_services_that_it_may_read() {
    let (node, admin) = auth::start_as_recorded("secret").await;
    for service in ["orders", "bills", "users"] {
        node.instance("POST", service, 80, &format!("&accessToken={admin}"))
            .await;
    }
    let token = auth::user(
        &node,
        &admin,
        "ann",
        "public:DEFAULT_GROUP:naming/orders",
        "r",
    )
    .await;
    let mut watch = Watch::open(node.http_port(), "namespace=*", &token).await;
    watch.follow().await;
    assert_eq!(watch.known.keys().collect::<Vec<_>>(), ["orders"]);
    // A new permission counts for open watches, too.
    let permission = "permission?role=of-ann&resource=public:DEFAULT_GROUP:naming/bills&action=r";
    node.ok(
        "POST",
        &format!("/nacos/v3/auth/{permission}&accessToken={admin}"),
    )
    .await;
    watch.until("bills", &[80]).await;
    // A watcher that was away meanwhile must hear of services that it could not read before.
    let revision = std::mem::take(&mut watch.revision);
    let permission = "permission?role=of-ann&resource=public:DEFAULT_GROUP:naming/users&action=r";
    node.ok(
        "POST",
        &format!("/nacos/v3/auth/{permission}&accessToken={admin}"),
    )
    .await;
    let mut resumed = Watch::open(
        node.http_port(),
        &format!("namespace=*&revision={revision}"),
        &token,
    )
    .await;
    resumed.follow().await;
    assert_eq!((resumed.resets.len(), resumed.known.len()), (1, 3));
    let revision = std::mem::take(&mut resumed.revision);
    let mut again = Watch::open(
        node.http_port(),
        &format!("namespace=*&revision={revision}"),
        &token,
    )
    .await;
    again.follow().await;
    assert_eq!(again.resets.len(), 0, "the permissions are the same");
    assert_eq!(node.http("GET", "/roster/v1/watch").await.0, 403);
    let refused = over_grpc(&node, "", "")
        .await
        .expect_err("a login is needed");
    assert_eq!(refused.code(), tonic::Code::Unauthenticated);
    let mut events = over_grpc(&node, "", &token).await.expect("authorized");
    let mut services = Vec::new();
    loop {
        match next(&mut events).await {
            GrpcEvent::Service(update) => services.push(update.service.expect("a name").name),
            GrpcEvent::Revision(_) => break,
            GrpcEvent::Reset(_) | GrpcEvent::Gone(_) => {}
        }
    }
    assert_eq!(services, ["bills", "orders", "users"]);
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
    let revision = revision.to_owned();
    let mut request = tonic::Request::new(WatchRequest {
        namespace: "*".into(),
        revision,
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
    let node = Node::start().await;
    node.instance("POST", "orders", 80, "").await;
    let mut events = over_grpc(&node, "", "").await.expect("open");
    let GrpcEvent::Reset(reset) = next(&mut events).await else {
        panic!("a reset is first")
    };
    assert_eq!(reset.reason, "the watch begins");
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
    assert_eq!(
        (update.replace, update.settings, update.instances.len()),
        (false, None, 0)
    );
    assert_eq!(update.removed, [address]);
    let refused = over_grpc(&node, "x", "").await.expect_err("no revision");
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    node.stop().await;
}
