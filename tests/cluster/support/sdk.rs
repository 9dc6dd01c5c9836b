//! The official Rust client.

use std::{sync::Arc, time::Duration};

use nacos_sdk::api::{
    naming::{
        NamingChangeEvent, NamingEventListener, NamingService, NamingServiceBuilder,
        ServiceInstance,
    },
    props::ClientProps,
};
use parking_lot::Mutex;

use super::{Cluster, DEADLINE, Ports, until};

/// Connects to one of these addresses at random. They are separated by commas.
pub async fn client(addresses: &str) -> NamingService {
    let props = ClientProps::new()
        .server_addr(addresses)
        .namespace("")
        .app_name("roster-tests")
        .naming_push_empty_protection(false);
    NamingServiceBuilder::new(props)
        .build()
        .await
        .expect("connects")
}

/// Connects at least `each` clients to each node. Returns them by node.
pub async fn connect_to_all(cluster: &Cluster, each: usize) -> Vec<Vec<NamingService>> {
    let connections = async || {
        let mut all = Vec::new();
        for node in &cluster.nodes {
            all.push(node.connections().await);
        }
        all
    };
    let mut clients: Vec<Vec<NamingService>> = (0..3).map(|_| Vec::new()).collect();
    while clients.iter().any(|clients| clients.len() < each) {
        let before = connections().await;
        let client = client(&cluster.addresses()).await;
        let index = until("a new connection", DEADLINE, async || {
            let now = connections().await;
            (0..3).find(|index| now[*index] > before[*index])
        });
        clients[index.await].push(client);
    }
    clients
}

pub fn instance(port: u16) -> ServiceInstance {
    ServiceInstance {
        ip: "10.0.0.1".to_owned(),
        port: port.into(),
        ..Default::default()
    }
}

pub async fn register(client: &NamingService, service: &str, port: u16) {
    let registered = client.register_instance(service.to_owned(), None, instance(port));
    tokio::time::timeout(DEADLINE, registered)
        .await
        .expect("in time")
        .expect("registers");
}

/// Registers one instance of a service with each client. Returns the ports by node.
pub async fn register_all(clients: &[Vec<NamingService>], service: &str) -> Vec<Ports> {
    let mut ports = Vec::new();
    for (index, clients) in clients.iter().enumerate() {
        let own = (100 * index as u16 + 1..).take(clients.len());
        for (client, port) in clients.iter().zip(own.clone()) {
            register(client, service, port).await;
        }
        ports.push(own.collect());
    }
    ports
}

/// All lists that the SDK passed to one subscription.
#[derive(Default)]
pub struct Listener {
    lists: Mutex<Vec<Ports>>,
}

impl NamingEventListener for Listener {
    fn event(&self, event: Arc<NamingChangeEvent>) {
        let told = event.instances.as_deref().unwrap_or_default();
        let ports = told
            .iter()
            .filter_map(|instance| instance.port.try_into().ok())
            .collect();
        self.lists.lock().push(ports);
    }
}

impl Listener {
    pub fn lists(&self) -> Vec<Ports> {
        self.lists.lock().clone()
    }

    /// Waits for a list with at least these instances.
    pub async fn wait_for(&self, ports: &Ports, within: Duration) {
        let what = format!("a subscriber gets {ports:?}");
        until(&what, within, async || {
            self.lists()
                .iter()
                .any(|list| list.is_superset(ports))
                .then_some(())
        })
        .await;
    }

    /// Panics if an instance was missing in a list after the first complete one.
    pub fn never_lost(&self, ports: &Ports) {
        let lists = self.lists();
        let first = lists
            .iter()
            .position(|list| list.is_superset(ports))
            .expect("a complete list");
        let lost = lists[first..]
            .iter()
            .map(|list| ports.difference(list).collect::<Vec<_>>());
        let lost: Vec<_> = lost.filter(|lost| !lost.is_empty()).collect();
        assert!(lost.is_empty(), "a subscriber lost {lost:?}");
    }
}

pub async fn subscribe(client: &NamingService, service: &str) -> Arc<Listener> {
    let listener = Arc::new(Listener::default());
    client
        .subscribe(service.to_owned(), None, Vec::new(), listener.clone())
        .await
        .expect("subscribes");
    listener
}

/// Subscribes the first client of each node, and waits until each has these instances.
pub async fn subscribe_to_all(
    clients: &[Vec<NamingService>],
    service: &str,
    ports: &Ports,
) -> Vec<Arc<Listener>> {
    let mut listeners = Vec::new();
    for clients in clients {
        let listener = subscribe(&clients[0], service).await;
        listener.wait_for(ports, DEADLINE).await;
        listeners.push(listener);
    }
    listeners
}
