//! The limit on ejections, and what a suspicion must not trigger.

use roster_model::{
    Amended, Amendment, CommittedValue, Publication, Selector, ServiceMetadata, SuspicionTime,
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

fn set_enabled(checked: &mut Checked, port: u16, enabled: bool) {
    let amendment = Amendment {
        enabled: Amended::Set(enabled),
        ..Amendment::default()
    };
    let operation = MetadataOperation::Override {
        service: key("s"),
        amendments: vec![(address(&instance(port)), amendment)],
    };
    checked.operate(operation).expect("never refused");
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
    let callable = [1, 2, 3, 4, 5].map(|count| view(&service_with(count, count)).callable().len());
    assert_eq!(callable, [1, 1, 2, 2, 3]);
}

#[test]
fn a_suspect_returns_when_it_is_the_last_callable_instance_of_its_cluster() {
    let mut checked = service_with(2, 1);
    let elsewhere = Instance {
        cluster: "east".into(),
        ..instance(2)
    };
    checked.change(|registry| publish(registry, 2, Published::One(elsewhere), None));
    assert!(view(&checked).is_ejected(&instance(0)));

    set_enabled(&mut checked, 1, false);
    assert!(!view(&checked).is_ejected(&instance(0)));
}

#[test]
fn suspicion_does_not_reach_the_protection_threshold() {
    let mut checked = service_with(4, 2);
    let metadata = ServiceMetadata {
        protect_threshold: Some(0.8),
        ..ServiceMetadata::default()
    };
    configure(&mut checked, metadata);
    let of_cluster = Selection {
        filter: ClusterFilter::parse("DEFAULT"),
        ..Selection::default()
    };
    assert!(!list(&checked, &Selection::default()).protected);
    assert!(!list(&checked, &of_cluster).protected);
    assert_eq!(view(&checked).callable().len(), 2);

    // A real failure still reaches it.
    let failed = Instance {
        healthy: false,
        ..instance(3)
    };
    checked.change(|registry| publish(registry, 3, Published::One(failed), None));
    assert!(list(&checked, &Selection::default()).protected);
    assert_eq!(view(&checked).callable().len(), 4);
}

#[test]
fn callers_whose_zone_is_ejected_get_the_other_zones_without_protection() {
    let in_zone = |port: u16| Instance {
        metadata: [("zone".into(), port.min(1).to_string().into())]
            .into_iter()
            .collect(),
        healthy: port < 2,
        ..instance(port)
    };
    let mut checked = Checked::new();
    for port in 0..5 {
        let second = (port == 0).then_some(1);
        checked.change(|registry| publish(registry, port, Published::One(in_zone(port)), second));
    }
    let metadata = ServiceMetadata {
        protect_threshold: Some(0.5),
        selector: Selector::Label {
            expression: None,
            labels: vec!["zone".into()],
        },
        ..ServiceMetadata::default()
    };
    configure(&mut checked, metadata);

    let selection = Selection {
        labels: RequiredLabels::new(&["zone".into()], [&in_zone(0)]),
        ..Selection::default()
    };
    let widened = list(&checked, &selection);
    assert_eq!((widened.count, widened.protected), (5, false));
}

#[test]
fn suspicion_changes_no_export() {
    let suspected = view(&service_with(2, 1));
    assert_eq!(suspected.without_suspicion().callable().len(), 2);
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

proptest! {
    /// The invariants compare the ejections and the encoded list with a computation from scratch.
    #[test]
    fn ejections_follow_any_changes(
        changes in prop::collection::vec(
            (0..8, 0..8_u16, prop::collection::vec(0..9_u16, 1..3), prop::option::of(1..4_u64)),
            1..80,
        )
    ) {
        let mut checked = Checked::new();
        checked.registry = Registry::new(RegistryLimits { encodings: 1 << 20, ..LIMITS });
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
            list(&checked, &Selection::default());
            checked.registry.assert_invariants();
        }
    }
}
