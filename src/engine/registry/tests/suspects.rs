//! The limit on ejections, who sees an ejected instance, and what a suspicion must not trigger.

use roster_model::{
    Amended, Amendment, CommittedValue, Origin, OriginSettings, Publication, Selector,
    ServiceMetadata, SiteLink, SitePolicy, SuspicionTime,
};
use roster_wire::Compression;

use super::*;
use crate::{import::mirrored, task::steps, test_support::newest_publication};

/// Stores the publication of a numbered client, which is suspected since that second, if any.
fn publish(registry: &mut Registry, client: u16, content: Published, second: Option<u64>) {
    let publication = Publication {
        suspected_at: second.map(|second| SuspicionTime::at(second * 1_000)),
        ..newest_publication(content)
    };
    registry.replicate(&client.to_string().as_str().into(), &key("s"), publication);
}

/// A service with `count` instances, of which the first `suspected` are suspected.
fn service_with(count: u16, suspected: u16) -> Checked {
    let mut checked = Checked::new();
    for port in 0..count {
        let second = (port < suspected).then_some(1);
        checked.change(|registry| publish(registry, port, one(port), second));
    }
    checked
}

fn view(checked: &Checked) -> ServiceView {
    checked
        .registry
        .views()
        .find(&key("s"))
        .expect("published")
        .view()
}

fn list(checked: &Checked, selection: &Selection) -> EncodedHosts {
    let views = checked.registry.views();
    let (service, view) = views.find(&key("s")).expect("published").with_view();
    let list = views.encoded(
        Tick(0),
        (&service, &view),
        selection,
        usize::MAX,
        Compression::None,
    );
    list.expect("there is no limit")
}

/// The ports in a list. Those of unhealthy hosts have a `!`.
fn hosts(checked: &Checked, selection: &Selection) -> String {
    let list = list(checked, selection);
    let hosts: Vec<serde_json::Value> = serde_json::from_slice(&list.hosts).expect("JSON");
    assert_eq!(hosts.len(), list.count);

    let mut words = Vec::new();
    for host in hosts {
        let suffix = if host["healthy"] == true { "" } else { "!" };
        words.push(format!("{}{suffix}", host["port"]));
    }
    words.join(" ")
}

fn of_clusters(names: &str) -> Selection {
    Selection {
        filter: ClusterFilter::parse(names),
        ..Selection::default()
    }
}

fn only_healthy(selection: Selection) -> Selection {
    Selection {
        healthy_only: true,
        ..selection
    }
}

fn for_operators(selection: Selection) -> Selection {
    Selection {
        audience: Audience::Operators,
        ..selection
    }
}

fn in_zone(port: u16, zone: &str) -> Instance {
    Instance {
        metadata: [("zone".into(), zone.into())].into_iter().collect(),
        ..instance(port)
    }
}

/// The selection of a caller in this zone.
fn of_zone(zone: &str) -> Selection {
    Selection {
        labels: RequiredLabels::new(&["zone".into()], [&in_zone(0, zone)]),
        ..Selection::default()
    }
}

fn zone_selector() -> ServiceMetadata {
    ServiceMetadata {
        selector: Selector::Label {
            expression: None,
            labels: vec!["zone".into()],
        },
        ..ServiceMetadata::default()
    }
}

/// An empty registry whose cache keeps the lists of all selections.
fn with_large_cache() -> Checked {
    let mut checked = Checked::new();
    checked.registry = Registry::new(RegistryLimits {
        encodings: 1 << 20,
        ..LIMITS
    });
    checked
}

/// Publishes each instance by a client of its own. The first client is suspected.
fn with_first_suspected(instances: impl IntoIterator<Item = Instance>) -> Checked {
    let mut checked = with_large_cache();
    for (client, instance) in (0..).zip(instances) {
        let second = (client == 0).then_some(1);
        checked.change(|registry| publish(registry, client, Published::One(instance), second));
    }
    checked
}

fn set_enabled(checked: &mut Checked, port: u16, enabled: bool) {
    let amendment = Amendment {
        enabled: Amended::Set(enabled),
        ..Amendment::default()
    };
    let operation = MetadataOperation::Override {
        service: key("s"),
        amendments: vec![(address(&instance(port)), amendment)],
    };
    checked.operate(operation).expect("never rejected");
}

fn configure(checked: &mut Checked, metadata: ServiceMetadata) {
    checked.agree(vec![CommittedChange::Put(CommittedValue::Service {
        service: key("s"),
        ephemeral: true,
        metadata,
    })]);
}

#[test]
fn at_most_half_of_the_instances_are_ejected() {
    let available =
        [1, 2, 3, 4, 5].map(|count| view(&service_with(count, count)).available().len());
    assert_eq!(available, [1, 1, 2, 2, 3]);
}

#[test]
fn only_operators_see_an_ejected_instance_and_all_see_a_failed_one() {
    let failed = Instance {
        healthy: false,
        ..instance(2)
    };
    let mut checked = with_first_suspected([instance(0), instance(1), failed]);
    for clusters in ["", "DEFAULT"] {
        let all = || of_clusters(clusters);
        assert_eq!(hosts(&checked, &all()), "1 2!");
        assert_eq!(hosts(&checked, &for_operators(all())), "0! 1 2!");
        assert_eq!(hosts(&checked, &only_healthy(all())), "1");
        assert_eq!(hosts(&checked, &only_healthy(for_operators(all()))), "1");
    }

    checked.change(|registry| publish(registry, 0, one(0), None));
    assert_eq!(hosts(&checked, &Selection::default()), "0 1 2!");
}

#[test]
fn the_removal_of_an_ejected_instance_needs_no_push() {
    let mut checked = with_first_suspected([instance(0), instance(1)]);
    let ejected = list(&checked, &Selection::default());

    set_enabled(&mut checked, 0, false);
    let removed = list(&checked, &Selection::default());
    assert_eq!(removed.hosts, ejected.hosts);
    assert_eq!(removed.fingerprint, ejected.fingerprint);
}

#[test]
fn a_selector_falls_back_to_other_zones_only_if_its_last_available_instance_is_ejected() {
    for (weight, expected) in [(1.0, "1"), (0.0, "1 2")] {
        let neighbour = Instance {
            weight,
            ..in_zone(1, "a")
        };
        let mut checked = with_first_suspected([in_zone(0, "a"), neighbour, in_zone(2, "b")]);
        configure(&mut checked, zone_selector());

        assert_eq!(hosts(&checked, &of_zone("a")), expected);
        assert_eq!(hosts(&checked, &only_healthy(of_zone("a"))), expected);
        assert_eq!(hosts(&checked, &of_zone("b")), "2");
    }
}

#[test]
fn an_ejected_instance_returns_if_a_failover_hides_the_rest_of_its_cluster() {
    let mut checked = with_first_suspected([instance(0), instance(1)]);
    let west = Origin {
        name: "west".into(),
        settings: Some(OriginSettings::Site(SiteLink::default())),
        ..Origin::default()
    };
    checked.change(|registry| registry.set_origins(Tick(0), [&west].into_iter()));
    let policy = ServiceMetadata {
        metadata: [(SitePolicy::LABEL.into(), "failover:3".into())]
            .into_iter()
            .collect(),
        ..ServiceMetadata::default()
    };
    configure(&mut checked, policy);

    // The other site has enough instances. One of them has the address of the ejected instance.
    let far = |port| Instance {
        cluster: "far".into(),
        ..instance(port)
    };
    for imported in [instance(0), far(5), far(6)] {
        let client = ClientId::imported("west", &address(&imported));
        let publication = newest_publication(Published::One(imported));
        checked.change(|registry| {
            registry.replicate(&client, &key("s"), publication);
        });
    }
    assert_eq!(view(&checked).standby_site(), Some("west"));

    // The two lists with the same host must not share their bytes in the cache.
    let near = || of_clusters("DEFAULT");
    assert_eq!(hosts(&checked, &for_operators(near())), "0!");
    assert_eq!(hosts(&checked, &near()), "0");
    assert_eq!(hosts(&checked, &only_healthy(near())), "0");
    assert_eq!(hosts(&checked, &Selection::default()), "5 6");
}

#[test]
fn a_suspect_that_is_called_for_lack_of_others_is_no_working_instance() {
    assert!(view(&service_with(2, 1)).has_working_instance());

    let all_suspected = view(&service_with(2, 2));
    assert_eq!(all_suspected.available().len(), 1);
    assert!(!all_suspected.has_working_instance());
}

#[test]
fn a_suspect_returns_when_it_is_the_last_available_instance_of_its_cluster() {
    let mut checked = service_with(2, 1);
    let elsewhere = Instance {
        cluster: "east".into(),
        ..instance(2)
    };
    checked.change(|registry| publish(registry, 2, Published::One(elsewhere), None));
    assert!(view(&checked).is_ejected(&instance(0)));

    set_enabled(&mut checked, 1, false);
    assert!(!view(&checked).is_ejected(&instance(0)));
    assert_eq!(hosts(&checked, &of_clusters("DEFAULT")), "0");
}

#[test]
fn suspicion_does_not_reach_the_protection_threshold() {
    let mut checked = service_with(4, 2);
    let metadata = ServiceMetadata {
        protect_threshold: Some(0.8),
        ..ServiceMetadata::default()
    };
    configure(&mut checked, metadata);
    for clusters in ["", "DEFAULT"] {
        assert!(!list(&checked, &of_clusters(clusters)).protected);
        assert_eq!(hosts(&checked, &of_clusters(clusters)), "2 3");
    }
    assert_eq!(view(&checked).available().len(), 2);

    // A real failure still reaches it.
    let failed = Instance {
        healthy: false,
        ..instance(3)
    };
    checked.change(|registry| publish(registry, 3, Published::One(failed), None));
    assert!(list(&checked, &Selection::default()).protected);
    assert_eq!(hosts(&checked, &Selection::default()), "0 1 2 3");
    assert_eq!(view(&checked).available().len(), 4);
}

#[test]
fn callers_whose_zone_is_ejected_get_the_other_zones_without_protection() {
    let mut checked = with_first_suspected((0..5).map(|port| Instance {
        healthy: port < 2,
        ..in_zone(port, if port == 0 { "a" } else { "b" })
    }));
    let metadata = ServiceMetadata {
        protect_threshold: Some(0.5),
        ..zone_selector()
    };
    configure(&mut checked, metadata);

    assert!(!list(&checked, &of_zone("a")).protected);
    assert_eq!(hosts(&checked, &of_zone("a")), "1 2! 3! 4!");
}

#[test]
fn suspicion_changes_no_export() {
    let suspected = view(&service_with(2, 1));
    assert_eq!(suspected.without_suspicion().available().len(), 2);
    assert_eq!(
        mirrored(&suspected, "here"),
        mirrored(&view(&service_with(2, 0)), "here")
    );
}

#[test]
fn the_cost_of_a_suspicion_does_not_grow_with_the_service() {
    let mut registry = Registry::new(LIMITS);
    for port in 0..2_000 {
        publish(&mut registry, port, one(port), None);
    }
    for second in [Some(1), None] {
        for port in 0..2_000 {
            steps::take();
            publish(&mut registry, port, one(port), second);
            assert!(steps::take() < 50, "at port {port}");
        }
        registry.assert_invariants();
    }
}

/// Compares the lists of Nacos clients with the instances that operators see.
fn assert_only_ejected_are_left_out(checked: &Checked) {
    let view = view(checked);
    for clusters in ["", "DEFAULT", "east"] {
        let selection = of_clusters(clusters);
        let mut enabled: Vec<_> = view.visible().map(|(_, instance)| instance).collect();
        enabled.retain(|instance| instance.enabled && selection.filter.matches(&instance.cluster));

        let mut expected = Vec::new();
        for instance in enabled.iter().filter(|instance| !view.is_ejected(instance)) {
            let suffix = if instance.healthy { "" } else { "!" };
            expected.push(format!("{}{suffix}", instance.port));
        }
        assert_eq!(hosts(checked, &selection), expected.join(" "));
        assert_eq!(expected.is_empty(), enabled.is_empty());
        assert_eq!(
            list(checked, &for_operators(selection)).count,
            enabled.len()
        );
    }
}

proptest! {
    /// The invariants compare the ejections and the encoded list with a computation from scratch.
    #[test]
    fn ejections_follow_any_changes(
        changes in prop::collection::vec(
            (0..8, 0..8_u16, prop::collection::vec(0..9_u16, 1..3), prop::option::of(1..4_u64)),
            1..80,
        )
    ) {
        let mut checked = with_large_cache();
        checked.change(|registry| publish(registry, 0, one(0), Some(1)));

        for (kind, client, ports, second) in changes {
            match kind {
                0 => checked.disconnect(&client.to_string()),
                1 => set_enabled(&mut checked, client, second.is_some()),
                _ => {
                    let instances = ports.into_iter().map(|port| Instance {
                        cluster: if port < 6 { "DEFAULT" } else { "east" }.into(),
                        healthy: kind != 2,
                        ..instance(port)
                    });
                    let batch = Published::Batch(instances.collect());
                    checked.change(|registry| publish(registry, client, batch, second));
                }
            }
            assert_only_ejected_are_left_out(&checked);
            checked.registry.assert_invariants();
        }
    }
}
