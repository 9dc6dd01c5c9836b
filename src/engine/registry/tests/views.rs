//! Listings of services and clients are complete and sorted, also if they are long or the registry
//! changes meanwhile.

use compact_str::CompactString;
use roster_model::{
    Attributes, ClusterFilter, CommittedChange, CommittedValue, Instance, Published,
    ServiceMetadata,
};

use super::*;
use crate::{
    registry::{directory::Directory, views::SCAN_BATCH},
    test_support::newest_publication,
};

fn key(namespace: &str, group: &str, name: &str) -> ServiceKey {
    ServiceKey::new(namespace, group, name).expect("legal")
}

fn instance(port: u16) -> Instance {
    Instance {
        ip: "10.0.0.1".into(),
        port,
        ..Instance::default()
    }
}

/// A registry with one client, `a`, at a time.
struct Scene {
    registry: Registry,
    now: Tick,
}

impl Scene {
    fn new() -> Self {
        let mut scene = Self {
            registry: Registry::new(RegistryLimits {
                empty_service_retention: 60_000,
                encodings: 0,
                client: 64 << 20,
                metadata: 64 << 10,
            }),
            now: Tick(0),
        };
        scene.connect("a", Attributes::default());
        scene
    }

    fn change<T>(&mut self, change: impl FnOnce(&mut Registry) -> T) -> T {
        self.registry.advance(self.now, HybridTime::default());
        change(&mut self.registry)
    }

    fn connect(&mut self, client: &str, attributes: Attributes) {
        self.change(|registry| registry.connect(&client.into(), attributes));
    }

    fn register(&mut self, client: &str, service: &ServiceKey, instances: &[Instance]) {
        let publication = newest_publication(Published::Batch(instances.into()));
        self.change(|registry| registry.register(&client.into(), service, publication))
            .expect("not rejected");
    }

    fn deregister(&mut self, client: &str, service: &ServiceKey) {
        let (service, client) = self
            .registry
            .numbers(service, &client.into())
            .expect("both are there");
        assert!(
            self.change(|registry| registry.deregister(service, client)),
            "it published"
        );
    }

    fn subscribe(&mut self, client: &str, service: &ServiceKey, clusters: &str) {
        let subscriber = Subscriber {
            clusters: clusters.into(),
            filter: ClusterFilter::parse(clusters),
            attributes: None,
            compression: Default::default(),
        };
        self.change(|registry| registry.subscribe(&client.into(), service, subscriber))
            .expect("not rejected");
    }

    fn view(&self, service: &ServiceKey) -> Option<ServiceView> {
        Some(self.registry.views().find(service)?.view()).filter(|view| view.listed)
    }
}

fn keys(found: impl Iterator<Item = Arc<Service>>) -> Vec<ServiceKey> {
    found
        .map(|service| ServiceKey::clone(&service.key))
        .collect()
}

#[test]
fn a_scan_returns_every_service_once_and_in_order() {
    let mut scene = Scene::new();
    let services: Vec<_> = (0..2 * SCAN_BATCH + 1)
        .map(|n| key("n", &format!("g{}", n % 3), &format!("s{n:05}")))
        .collect();
    for service in services.iter().rev() {
        scene.register("a", service, &[instance(1)]);
    }
    scene.register("a", &key("m", "", "other"), &[instance(1)]);
    scene.register("a", &key("o", "", "other"), &[instance(1)]);
    let mut expected = services;
    expected.sort();
    let views = scene.registry.views();
    assert_eq!(keys(views.services(Some("n"))), expected);
    let all = keys(views.services(None));
    assert_eq!(all.len(), expected.len() + 2);
    assert!(all.is_sorted());
    assert_eq!(keys(views.services(Some("none"))), []);
}

#[test]
fn a_scan_misses_no_service_that_exists_throughout() {
    let mut scene = Scene::new();
    let lasting: Vec<_> = (0..2 * SCAN_BATCH)
        .map(|n| key("", "g", &format!("s{n:05}")))
        .collect();
    for service in &lasting {
        scene.register("a", service, &[instance(1)]);
    }
    scene.connect("b", Attributes::default());
    let views = scene.registry.views().clone();
    let met = keys(views.services(None).enumerate().map(|(round, service)| {
        if round % 300 == 0 {
            // Before and after the service that was found last, which itself is gone and comes
            // again.
            scene.change(|registry| registry.disconnect(&"b".into()));
            scene.connect("b", Attributes::default());
            for name in ["a", "s00999x", "z"] {
                scene.register(
                    "b",
                    &key("", "g", &format!("{name}{round}")),
                    &[instance(2)],
                );
            }
        }
        service
    }));
    assert!(
        lasting
            .iter()
            .all(|service| met.binary_search(service).is_ok()),
        "each was met"
    );
    assert!(
        met.is_sorted() && met.windows(2).all(|pair| pair[0] != pair[1]),
        "none twice"
    );
}

#[test]
fn names_come_in_pages_however_long_the_list_is() {
    let mut scene = Scene::new();
    let all: Vec<CompactString> = (0..2_500)
        .map(|number| format!("s{number:04}").into())
        .collect();
    for name in &all {
        scene.register("a", &key("", "", name), &[instance(1)]);
    }
    scene.register("a", &key("", "later", "s"), &[instance(1)]);
    scene.subscribe("a", &key("", "", "wanted"), "");
    let names = |page, size| scene.registry.views().names(&key("", "", ""), page, size);
    assert_eq!(names(1, 2), (2_500, all[..2].to_vec()));
    assert_eq!(names(2, 1_200), (2_500, all[1_200..2_400].to_vec()));
    assert_eq!(names(1, usize::MAX), (2_500, all));
    assert_eq!(names(3, 1_250), (2_500, vec![]));
    assert_eq!(names(1, 0), (2_500, vec![]));
    assert_eq!(names(i32::MAX as usize, 10), (2_500, vec![]));
    assert_eq!(names(usize::MAX, usize::MAX), (2_500, vec![]));
}

#[test]
fn a_search_goes_on_after_any_key() {
    let mut directory = Directory::default();
    let parts = ["a", "b", "c"];
    let all = || {
        parts
            .into_iter()
            .flat_map(|n| parts.map(|g| parts.map(|s| (n, g, s))))
            .flatten()
    };
    let keys: Vec<_> = all()
        .filter(|(n, g, s)| [n, g, s] != [&"b"; 3])
        .map(|(n, g, s)| key(n, g, s))
        .collect();
    for (number, key) in keys.iter().enumerate() {
        directory.insert(
            key,
            Service::new(
                ServiceNo::of(number),
                key.clone().into(),
                HybridTime::default(),
                0,
            )
            .into(),
        );
    }
    let others = [key("0", "0", "0"), key("z", "z", "z"), key("b", "bb", "a")];
    for after in all().map(|(n, g, s)| key(n, g, s)).chain(others) {
        let behind: Vec<_> = directory
            .services_after(&after)
            .map(|service| &*service.key)
            .collect();
        let expected: Vec<_> = keys.iter().filter(|key| **key > after).collect();
        assert_eq!(behind, expected, "after {after}");
    }
}

#[test]
fn services_are_found_by_what_they_have() {
    let mut scene = Scene::new();
    let (filled, empty, wanted) = (
        key("", "", "filled"),
        key("", "", "empty"),
        key("", "", "wanted"),
    );
    scene.register("a", &filled, &[instance(1)]);
    scene.register("a", &empty, &[]);
    scene.subscribe("a", &wanted, "");
    let found = |wanted: fn(&ServiceView) -> bool| {
        keys(
            scene
                .registry
                .views()
                .services(None)
                .filter(|service| wanted(&service.view())),
        )
    };
    assert_eq!(found(|view| view.listed), [empty.clone(), filled.clone()]);
    assert_eq!(found(|view| view.instances > 0), [filled]);
    assert_eq!(found(|view| !view.subscribers.is_empty()), [wanted]);
    assert_eq!(
        scene.view(&empty).expect("listed").summary(),
        ServiceSummary::default()
    );
}

#[test]
fn a_summary_counts_what_operators_see() {
    let mut scene = Scene::new();
    let service = key("", "", "s");
    let cluster = |port, cluster: &str| Instance {
        cluster: cluster.into(),
        ..instance(port)
    };
    let sick = Instance {
        healthy: false,
        ..cluster(2, "c1")
    };
    let disabled = Instance {
        enabled: false,
        ..cluster(3, "c2")
    };
    scene.register("a", &service, &[cluster(1, "c1"), sick, disabled]);
    scene.connect("b", Attributes::default());
    // Hides the first one, as in every list.
    scene.register("b", &service, &[cluster(1, "c1")]);
    let summary = ServiceSummary {
        clusters: 2,
        instances: 3,
        healthy: 2,
        threshold: None,
    };
    assert_eq!(scene.view(&service).expect("listed").summary(), summary);
    let metadata = ServiceMetadata {
        protect_threshold: Some(0.5),
        ..ServiceMetadata::default()
    };
    let set = CommittedValue::Service {
        service: service.clone(),
        ephemeral: true,
        metadata,
    };
    scene.change(|registry| registry.apply_committed(CommittedChange::Put(set)));
    assert_eq!(
        scene.view(&service).expect("listed").summary(),
        ServiceSummary {
            threshold: Some(0.5),
            ..summary
        }
    );
}

#[test]
fn subscribers_come_by_address_with_what_they_say_of_themselves() {
    let mut scene = Scene::new();
    let service = key("", "", "s");
    let attributes = |agent: &str| Attributes {
        agent: agent.into(),
        app: "shop".into(),
        ..Attributes::default()
    };
    for (client, agent) in [
        ("9_10.0.0.2_80", "x"),
        ("10_10.0.0.1_90", "y"),
        ("10.0.0.1:80#true", "z"),
    ] {
        scene.connect(client, attributes(agent));
        scene.subscribe(client, &service, "c1,c2");
    }
    let view = scene
        .registry
        .views()
        .find(&service)
        .expect("wanted")
        .view();
    let found = view.subscriptions();
    let agents: Vec<_> = found
        .iter()
        .map(|subscription| subscription.attributes().clone())
        .collect();
    assert_eq!(agents, ["z", "y", "x"].map(attributes));
    assert!(
        found
            .iter()
            .all(|subscription| subscription.subscriber.clusters == "c1,c2")
    );
}

#[test]
fn all_clients_are_listed_in_order() {
    let mut scene = Scene::new();
    let ids: Vec<CompactString> = (0..SCAN_BATCH + 1)
        .map(|n| format!("c{n:05}").into())
        .collect();
    for id in &ids {
        scene.connect(id, Attributes::default());
    }
    let found: Vec<_> = scene
        .registry
        .views()
        .clients()
        .map(|client| client.id.clone())
        .collect();
    assert_eq!(found.len(), ids.len() + 1, "and the one of the scene");
    assert!(found.is_sorted());
}

#[test]
fn a_client_shows_what_it_does_and_since_when() {
    let mut scene = Scene::new();
    let (s, t) = (key("", "", "s"), key("", "", "t"));
    scene.now = Tick(10);
    scene.register("a", &t, &[instance(2)]);
    scene.register("a", &s, &[instance(1)]);
    scene.now = Tick(20);
    scene.subscribe("a", &t, "");
    let detail = scene.registry.views().client(&"a".into()).expect("there");
    let batch = |port| Published::Batch([instance(port)].into());
    assert_eq!(
        detail.publishes,
        [(s.clone().into(), batch(1)), (t.clone().into(), batch(2))]
    );
    assert_eq!(
        (detail.subscribes, detail.updated),
        (vec![(t.clone().into(), Attributes::default())], Tick(10)),
        "a subscription publishes nothing"
    );
    scene.deregister("a", &t);
    let detail = scene.registry.views().client(&"a".into()).expect("there");
    assert_eq!((detail.publishes.len(), detail.updated), (1, Tick(20)));
    assert_eq!(scene.registry.views().client(&"nobody".into()), None);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it tests concurrent readers")]
fn readers_and_the_node_never_deadlock() {
    let mut scene = Scene::new();
    let (views, group) = (scene.registry.views().clone(), key("", "", ""));
    let done = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let is_done = done.clone();
    let reader = std::thread::spawn(move || {
        while !is_done.load(std::sync::atomic::Ordering::Relaxed) {
            let (_, names) = views.names(&group, 1, 10);
            let services = views
                .services(None)
                .map(|service| service.view().subscriptions().len());
            let client = views.clients().last().expect("one is there");
            std::hint::black_box((names, services.sum::<usize>(), views.client(&client.id)));
            views.stamped(&key("", "", "s0"), |floor| floor);
        }
    });
    // Like the property tests, this one tries more interleavings in `make verify-all`.
    for round in 0..100 * proptest::test_runner::Config::default().cases {
        let service = key("", "", &format!("s{}", round % 7));
        scene.subscribe("a", &service, "");
        scene.register("a", &service, &[instance(1)]);
        scene.deregister("a", &service);
        let (service, client) = scene
            .registry
            .numbers(&service, &"a".into())
            .expect("both are there");
        scene.change(|registry| registry.unsubscribe(service, client));
        scene.now = scene.now + 60_001;
        scene.change(Registry::expire);
    }
    done.store(true, std::sync::atomic::Ordering::Relaxed);
    reader.join().expect("no panic");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it tests concurrent readers")]
fn a_reader_that_sees_the_first_instance_sees_the_service_listed() {
    let mut scene = Scene::new();
    let service = key("", "", "s");
    // The subscriber keeps the service in the registry while it is unlisted.
    scene.subscribe("a", &service, "");
    let shared = scene.registry.views().find(&service).expect("subscribed");

    let node = std::thread::spawn(move || {
        for _ in 0..100 * proptest::test_runner::Config::default().cases {
            scene.register("a", &service, &[instance(1)]);
            scene.deregister("a", &service);
            scene.now = scene.now + 60_001;
            scene.change(Registry::expire);
        }
    });
    while !node.is_finished() {
        let view = shared.view();
        assert!(view.listed || view.publications.is_empty());
    }
    node.join().expect("no panic");
}
