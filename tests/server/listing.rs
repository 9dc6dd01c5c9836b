//! Lists for operators, as far as there are no recordings.

use roster_engine::node::{Input, WriteOperation};
use roster_model::{Attributes, Instance, Published, ServiceKey};
use serde_json::{Value, json};

use crate::support::{EmbeddedNode, Node, Session, instance};

/// The member `data` of a response.
async fn data(node: &Node, path: &str) -> Value {
    node.get(path).await["data"].take()
}

const SETUP: &str =
    r#"{"clientVersion":"Nacos-Java-Client:v2.5.1","labels":{"AppName":"shop"},"abilityTable":{}}"#;

/// The texts of the member `name` in all elements of a list.
fn members(list: &Value, name: &str) -> Vec<String> {
    let all = list.as_array().expect("a list").iter();
    all.map(|it| it[name].as_str().expect("a text").to_owned())
        .collect()
}

/// The id of a session's connection, and the client's IP and port that are part of it.
async fn identify(session: &Session) -> (String, String, u16) {
    let id = session.client.id().await.to_string();
    let (_, address) = id.split_once('_').expect("a time and an address");
    let (ip, port) = address.rsplit_once('_').expect("an IP and a port");
    (id.clone(), ip.to_owned(), port.parse().expect("a port"))
}

#[tokio::test]
async fn a_connected_client_is_shown_with_its_address_and_its_sdk() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect_as(&node, SETUP).await;
    session.client.register("made", instance(1)).await;
    let (id, ip, port) = identify(&session).await;

    assert_eq!(data(&node, "/nacos/v2/ns/client/list").await, json!([id]));

    let v2 = data(&node, &format!("/nacos/v2/ns/client?clientId={id}")).await;
    let updated = v2["lastUpdatedTime"].as_u64().expect("a time");
    assert!(updated > 1_600_000_000_000, "{v2}");
    assert_eq!(v2["clientPort"], port.to_string());

    let v3 = data(&node, &format!("/nacos/v3/admin/ns/client?clientId={id}")).await;
    assert_eq!(v3["version"], "Nacos-Java-Client:v2.5.1");
    assert_eq!(v3["clientPort"], port);

    for shown in [v2, v3] {
        assert_eq!(shown["clientType"], "connection", "{shown}");
        assert_eq!(shown["connectType"], "GRPC", "{shown}");
        assert_eq!(shown["appName"], "shop", "{shown}");
        assert_eq!(shown["clientIp"], ip, "{shown}");
    }
    node.stop().await;
}

#[tokio::test]
async fn publications_and_subscriptions_are_listed_by_client_and_by_service() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect_as(&node, SETUP).await;
    session.client.register("made", instance(1)).await;
    session.client.subscribe("wanted", "c1,c2").await;
    let (id, ip, port) = identify(&session).await;

    let path = format!("/nacos/v2/ns/client/publish/list?clientId={id}");
    let publication = &data(&node, &path).await[0];
    assert_eq!(publication["serviceName"], "made");
    assert_eq!(
        publication["registeredInstance"],
        json!({"ip": "10.7.7.7", "port": 1, "cluster": "DEFAULT"})
    );

    let path = format!("/nacos/v2/ns/client/subscribe/list?clientId={id}");
    let subscription = &data(&node, &path).await[0];
    assert_eq!(subscription["serviceName"], "wanted");
    assert_eq!(
        subscription["subscriberInfo"],
        json!({"app": "shop", "agent": "Nacos-Java-Client:v2.5.1", "addr": format!("{ip}:{port}")})
    );

    let publishers = "/nacos/v3/admin/ns/client/service/publisher/list?serviceName=made";
    assert_eq!(
        data(&node, publishers).await,
        json!([{"clientId": id, "ip": "10.7.7.7", "port": 1, "clusterName": "DEFAULT"}])
    );

    let subscribers = "/nacos/v2/ns/client/service/subscriber/list?serviceName=wanted";
    let this_client = json!([{"clientId": id, "ip": ip, "port": port}]);
    assert_eq!(data(&node, subscribers).await, this_client);
    let at_its_address = format!("{subscribers}&ip={ip}&port={port}");
    assert_eq!(data(&node, &at_its_address).await, this_client);
    let elsewhere = format!("{subscribers}&ip=10.1.1.1");
    assert_eq!(data(&node, &elsewhere).await, json!([]));
    node.stop().await;
}

#[tokio::test]
async fn v1_lists_subscribers_in_pages_and_by_part_of_the_service_name() {
    let node = EmbeddedNode::start().await;
    let mut sessions = Vec::new();
    // Equal clients of one host count separately, as in Nacos 2.5.1.
    for app in ["shop", "shop", "stock", "till"] {
        let session = Session::connect_as(&node, &SETUP.replace("shop", app)).await;
        session.client.subscribe("orders", "c1").await;
        sessions.push(session);
    }
    sessions[0].client.subscribe("my-orders", "").await;
    let path = "/nacos/v1/ns/service/subscribers?serviceName=order&pageSize=3";
    let (first, second) = (
        node.get(path).await,
        node.get(&format!("{path}&pageNo=2")).await,
    );
    assert_eq!((&first["count"], &second["count"]), (&json!(5), &json!(5)));
    assert_eq!(first["subscribers"].as_array().map(Vec::len), Some(3));
    let shown = &second["subscribers"][1];
    assert_eq!(shown["serviceName"], "DEFAULT_GROUP@@orders");
    assert_eq!(
        (&shown["agent"], &shown["app"]),
        (&json!("Nacos-Java-Client:v2.5.1"), &json!("till"))
    );
    assert_eq!(
        (&shown["cluster"], &shown["namespaceId"]),
        (&json!("c1"), &json!("public"))
    );
    assert_eq!(
        (&shown["addrStr"], &shown["port"]),
        (&json!("127.0.0.1"), &json!(0))
    );
    for path in [
        "/nacos/v3/admin/ns",
        "/nacos/v3/console/ns",
        "/v3/console/ns",
    ] {
        let page = data(
            &node,
            &format!("{path}/service/subscribers?serviceName=orders&pageSize=3&pageNo=2"),
        )
        .await;
        assert_eq!(
            (&page["totalCount"], &page["pagesAvailable"]),
            (&json!(4), &json!(2)),
            "{path}"
        );
        assert_eq!(
            page["pageItems"].as_array().map(Vec::len),
            Some(1),
            "{path}"
        );
        let page = data(
            &node,
            &format!("{path}/service/subscribers?serviceName=order"),
        )
        .await;
        assert_eq!(page["totalCount"], 0, "{path} needs the exact name");
    }
    node.stop().await;
}

#[tokio::test]
async fn operators_see_the_instances_of_all_clusters_by_default() {
    let node = EmbeddedNode::start().await;
    let lists = [
        ("/nacos/v3/admin/ns", ""),
        ("/nacos/v3/console/ns", "/pageItems"),
        ("/v3/console/ns", "/pageItems"),
    ];
    let shown = async |clusters: &str| {
        let mut all = Vec::new();
        for (path, items) in lists {
            let list = data(
                &node,
                &format!("{path}/instance/list?serviceName=s{clusters}"),
            )
            .await;
            all.push(members(list.pointer(items).expect("a list"), "clusterName"));
        }
        assert!(all.iter().all(|one| *one == all[0]), "{all:?}");
        all.swap_remove(0)
    };
    for (cluster, port) in [("c2", 2), ("c1", 1), ("c2", 3)] {
        let path = format!(
            "/nacos/v1/ns/instance?serviceName=s&clusterName={cluster}&ip=10.0.0.1&port={port}"
        );
        node.ok("POST", &path).await;
    }
    assert_eq!(shown("").await, ["c1", "c2", "c2"]);
    assert_eq!(shown("&clusterName=").await, ["c1", "c2", "c2"]);
    assert_eq!(shown("&clusterName=c1").await, ["c1"]);
    for port in 1..=3 {
        let path = format!("/nacos/v1/ns/instance?serviceName=s&ip=10.0.0.1&port={port}");
        node.ok("DELETE", &path).await;
    }
    assert_eq!(shown("").await, [""; 0], "the service exists and is empty");
    node.stop().await;
}

#[tokio::test]
async fn the_console_can_deregister_persistent_instances() {
    let node = EmbeddedNode::start().await;
    let count = async || {
        node.get("/nacos/v1/ns/instance/list?serviceName=s").await["hosts"]
            .as_array()
            .map(Vec::len)
    };
    for (path, more) in [
        ("/v3/console/ns", ""),
        ("/nacos/v3/console/ns", "&ephemeral=false&metadata=x"),
    ] {
        let register = "/nacos/v1/ns/instance?serviceName=s&ip=10.0.0.1&port=1&ephemeral=false";
        node.ok("POST", register).await;
        let remove = format!("{path}/instance?serviceName=s&ip=10.0.0.1&port=1");
        let (status, rejected) = node
            .http("DELETE", &format!("{remove}&ephemeral=true"))
            .await;
        assert_eq!((status, count().await), (400, Some(1)), "{rejected}");
        let (status, body) = node.http("DELETE", &format!("{remove}{more}")).await;
        assert_eq!((status, count().await), (200, Some(0)), "{body}");
    }
    node.stop().await;
}

/// Gives each of these services one instance, without the cost of a request for each.
fn register_all(node: &EmbeddedNode, names: &[String]) {
    let runtime = node.server().connections().runtime();
    let connect = Input::Connect("publisher".into(), Attributes::default());
    runtime.handle(connect).expect("never rejected");

    for name in names {
        let service = ServiceKey::new("", "", name).expect("legal");
        let instance = Instance {
            ip: "10.7.7.7".into(),
            port: 1,
            ..Instance::default()
        };
        let register = WriteOperation::Register(Published::One(instance));
        let write = Input::write("publisher".into(), service, register);
        runtime.handle(write).expect("registers");
    }
}

#[tokio::test]
async fn a_page_can_contain_all_entries() {
    const SERVICES: usize = 2_100;
    let node = EmbeddedNode::start().await;
    let mut names: Vec<String> = (0..SERVICES).map(|n| format!("s{n}")).collect();
    register_all(&node, &names);
    names.sort();

    let list = "/nacos/v3/admin/ns/service/list";
    let all = data(&node, &format!("{list}?pageSize=5000")).await;
    assert_eq!(
        (&all["totalCount"], &members(&all["pageItems"], "name")),
        (&json!(SERVICES), &names)
    );

    let whole = data(&node, &format!("{list}?pageSize=5000&withInstances=true")).await;
    assert_eq!(members(&whole["pageItems"], "serviceName"), names);
    assert_eq!(
        whole["pageItems"][SERVICES - 1]["clusterMap"]["DEFAULT"]["hosts"][0]["ip"],
        "10.7.7.7"
    );

    let some = data(&node, &format!("{list}?pageSize=7&pageNo=150")).await;
    assert_eq!(members(&some["pageItems"], "name"), names[149 * 7..150 * 7]);

    let found = data(&node, &format!("{list}?serviceNameParam=20*9&pageSize=100")).await;
    let expected: Vec<_> = names
        .iter()
        .filter(|it| it.contains("20") && it.ends_with('9'))
        .cloned()
        .collect();
    let exact = members(&found["pageItems"], "name");
    assert!(
        expected.iter().all(|name| exact.contains(name)) && exact.is_sorted(),
        "{exact:?}"
    );

    let names_v1 = node.get("/nacos/v1/ns/service/names").await;
    assert_eq!(names_v1["count"], SERVICES);

    let targets = node.get("/nacos/prometheus").await;
    assert_eq!(targets.as_array().map(Vec::len), Some(SERVICES));
    let one = node
        .get("/nacos/prometheus/namespaceId/public/service/s9")
        .await;
    assert_eq!(
        one,
        json!([{"targets": ["10.7.7.7:1"], "labels": {"__meta_clusterName": "DEFAULT"}}])
    );
    node.stop().await;
}

#[tokio::test]
async fn only_console_paths_work_without_the_context_path_and_discovery_can_be_disabled() {
    let node =
        EmbeddedNode::start_with(|settings| settings.prometheus_discovery = Some(false)).await;
    for (path, status) in [
        ("/v3/console/ns/service/list", 200),
        ("/nacos/v3/console/ns/service/list", 200),
        ("/v1/console/health/liveness", 200),
        ("/v3/admin/ns/service/list", 404),
        ("/v1/ns/service/names", 404),
        ("/nacos/prometheus", 404),
        ("/nacos/prometheus/namespaceId/public", 404),
    ] {
        assert_eq!(node.http("GET", path).await.0, status, "{path}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_single_node_is_responsible_for_all_clients() {
    let node = EmbeddedNode::start().await;
    let own = json!({"responsibleServer": format!("127.0.0.1:{}", node.http_port())});
    let of = "client/distro?ip=10.0.0.1&port=80";
    assert_eq!(data(&node, &format!("/nacos/v2/ns/{of}")).await, own);
    assert_eq!(data(&node, &format!("/nacos/v3/admin/ns/{of}")).await, own);
    assert_eq!(
        node.get("/nacos/v1/ns/operator/distro/client?ip=10.0.0.1&port=80")
            .await,
        own
    );
    node.stop().await;
}
