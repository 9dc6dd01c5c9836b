//! The official Rust client against a real node.

use std::{fmt::Debug, sync::Arc, time::Duration};

use nacos_sdk::api::{
    naming::{
        NamingChangeEvent, NamingEventListener, NamingService, NamingServiceBuilder,
        ServiceInstance,
    },
    props::ClientProps,
};
use tokio::sync::watch;

use crate::support::{DEADLINE, EmbeddedNode, Session};

async fn client(node: &EmbeddedNode) -> NamingService {
    let main = node.server().addresses()[0];
    let props = ClientProps::new()
        .server_addr(main.to_string())
        .namespace("")
        .app_name("roster-tests")
        .naming_push_empty_protection(false);
    NamingServiceBuilder::new(props)
        .build()
        .await
        .expect("connects")
}

fn instance(port: i32, zone: &str) -> ServiceInstance {
    let metadata = [("zone".to_owned(), zone.to_owned())].into();
    ServiceInstance {
        ip: "10.0.0.1".to_owned(),
        port,
        metadata,
        ..Default::default()
    }
}

/// The sorted ports and zones of all instances.
type List = Vec<(i32, String)>;

fn list(instances: &[ServiceInstance]) -> List {
    let zone =
        |instance: &ServiceInstance| instance.metadata.get("zone").cloned().unwrap_or_default();
    let mut list: List = instances
        .iter()
        .map(|instance| (instance.port, zone(instance)))
        .collect();
    list.sort();
    list
}

/// The values that the SDK passed to a listener.
#[derive(Default)]
pub struct Listener<T>(watch::Sender<Vec<T>>);

impl<T: PartialEq + Debug> Listener<T> {
    pub fn push(&self, value: T) {
        self.0.send_modify(|all| all.push(value));
    }

    /// Waits until this is the last value.
    pub async fn until(&self, expected: T, deadline: Duration) {
        let mut all = self.0.subscribe();
        let is_told =
            tokio::time::timeout(deadline, all.wait_for(|all| all.last() == Some(&expected)))
                .await
                .is_ok();
        assert!(is_told, "never told {expected:?}, but {:?}", *all.borrow());
    }
}

impl NamingEventListener for Listener<List> {
    fn event(&self, event: Arc<NamingChangeEvent>) {
        self.push(list(event.instances.as_deref().unwrap_or_default()));
    }
}

impl Listener<List> {
    async fn told(&self, expected: &[(i32, &str)]) {
        self.until(
            expected
                .iter()
                .map(|(port, zone)| (*port, (*zone).to_owned()))
                .collect(),
            DEADLINE,
        )
        .await;
    }
}

async fn subscribe(client: &NamingService, service: &str) -> Arc<Listener<List>> {
    let listener = Arc::new(Listener::<List>::default());
    client
        .subscribe(service.to_owned(), None, Vec::new(), listener.clone())
        .await
        .expect("subscribes");
    listener
}

async fn all(client: &NamingService, service: &str, clusters: &[&str]) -> List {
    let clusters = clusters.iter().map(|name| (*name).to_owned()).collect();
    list(
        &client
            .get_all_instances(service.to_owned(), None, clusters, false)
            .await
            .expect("queries"),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_gets_each_change_of_another_client() {
    let node = EmbeddedNode::start().await;
    let (publisher, watcher) = (client(&node).await, client(&node).await);
    let orders = "orders".to_owned();
    let listener = subscribe(&watcher, "orders").await;

    publisher
        .register_instance(orders.clone(), None, instance(1, "a"))
        .await
        .expect("registers");
    listener.told(&[(1, "a")]).await;
    assert_eq!(
        all(&publisher, "orders", &[]).await,
        [(1, "a".to_owned())],
        "a query returns acknowledged changes"
    );

    publisher
        .register_instance(orders.clone(), None, instance(1, "b"))
        .await
        .expect("registers again");
    listener.told(&[(1, "b")]).await;
    let batch = vec![instance(2, "a"), instance(3, "a")];
    publisher
        .batch_register_instance(orders.clone(), None, batch)
        .await
        .expect("registers a batch");
    listener.told(&[(2, "a"), (3, "a")]).await;

    let (names, count) = watcher.get_service_list(1, 10, None).await.expect("lists");
    assert_eq!((names, count), (vec![orders.clone()], 1));
    assert_eq!(
        all(&watcher, "orders", &["elsewhere"]).await,
        [],
        "no instances in another cluster"
    );

    publisher
        .deregister_instance(orders, None, instance(2, "a"))
        .await
        .expect("deregisters");
    listener.told(&[]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_gets_nothing_after_it_unsubscribed() {
    let node = EmbeddedNode::start().await;
    let (publisher, watcher) = (client(&node).await, client(&node).await);
    let (gone, stays) = (
        subscribe(&watcher, "orders").await,
        subscribe(&watcher, "bills").await,
    );
    publisher
        .register_instance("orders".to_owned(), None, instance(1, "a"))
        .await
        .expect("registers");
    gone.told(&[(1, "a")]).await;
    watcher
        .unsubscribe("orders".to_owned(), None, Vec::new(), gone.clone())
        .await
        .expect("unsubscribes");
    publisher
        .register_instance("orders".to_owned(), None, instance(2, "a"))
        .await
        .expect("registers");
    // A later push on the same connection shows that the earlier one would have arrived.
    publisher
        .register_instance("bills".to_owned(), None, instance(9, "a"))
        .await
        .expect("registers");
    stays.told(&[(9, "a")]).await;
    gone.told(&[(1, "a")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_reconnects_keeps_its_instances_and_subscriptions() {
    let node = EmbeddedNode::start().await;
    let (publisher, watcher) = (client(&node).await, client(&node).await);
    let listener = subscribe(&watcher, "orders").await;
    publisher
        .register_instance("orders".to_owned(), None, instance(1, "a"))
        .await
        .expect("registers");
    listener.told(&[(1, "a")]).await;

    // All connections end as when a node stops. The node keeps running, and both clients reconnect
    // to it.
    node.server()
        .connections()
        .reset_gradually(1, Duration::ZERO)
        .await;
    assert_eq!(
        node.stats().size.instances,
        1,
        "held until the client is back"
    );
    publisher
        .register_instance("bills".to_owned(), None, instance(9, "a"))
        .await
        .ok();
    let back = async {
        while node.stats().size.instances < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, back).await.expect("redone");
    // The watcher has subscribed again when it gets a change.
    let renewed = async {
        loop {
            let subscribers = node.stats().size.subscribers;
            if subscribers > 0 && all(&publisher, "orders", &[]).await == [(1, "a".to_owned())] {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, renewed)
        .await
        .expect("subscribed again");
    publisher
        .register_instance("orders".to_owned(), None, instance(1, "b"))
        .await
        .expect("registers");
    listener.told(&[(1, "b")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_persistent_instance_stays_after_its_client_is_gone() {
    let node = EmbeddedNode::start().await;
    let (publisher, watcher) = (client(&node).await, client(&node).await);
    let listener = subscribe(&watcher, "store").await;
    let kept = ServiceInstance {
        ephemeral: false,
        ..instance(1, "a")
    };
    publisher
        .register_instance("store".to_owned(), None, kept.clone())
        .await
        .expect("registers");
    listener.told(&[(1, "a")]).await;
    let passing = publisher
        .register_instance("store".to_owned(), None, instance(2, "a"))
        .await;
    assert!(
        passing.is_err(),
        "an instance of the other kind is rejected"
    );

    drop(publisher);
    assert_eq!(all(&watcher, "store", &[]).await, [(1, "a".to_owned())]);
    let other = client(&node).await;
    other
        .deregister_instance("store".to_owned(), None, kept)
        .await
        .expect("any client may deregister it");
    listener.told(&[]).await;
    node.stop().await;
}

/// nacos-sdk 0.8 announces no gzip. After a compressed response it would return an empty list and
/// no error.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_arrives_whole_while_other_clients_get_it_compressed() {
    let node = EmbeddedNode::start().await;
    let mut other = Session::connect(&node).await;
    other.client.accepts_gzip = true;
    let sdk = client(&node).await;
    let listener = subscribe(&sdk, "long").await;
    let instances: Vec<ServiceInstance> = (1..=100).map(|port| instance(port, "a")).collect();
    sdk.batch_register_instance("long".to_owned(), None, instances.clone())
        .await
        .expect("registers");
    other.client.subscribe("long", "").await;
    listener.until(list(&instances), DEADLINE).await;
    let queried = sdk
        .get_all_instances("long".to_owned(), None, Vec::new(), false)
        .await
        .expect("answered");
    assert_eq!(list(&queried), list(&instances));
}
