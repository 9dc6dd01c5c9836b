//! The health status from probes stays with its instance, and is removed with it.

use roster_model::{
    Attributes, ClusterMetadata, CommittedChange, CommittedKey, CommittedValue, HealthChecker,
    HealthStatus, Instance, InstanceHealth, NodeId, Published,
};

use super::*;
use crate::task::steps;

fn unhealthy_since(since: u64) -> HealthStatus {
    HealthStatus {
        healthy: false,
        reason: "connect: refused".into(),
        since: HybridTime(since),
        by: NodeId(1),
    }
}

fn healthy_since(since: u64) -> HealthStatus {
    HealthStatus {
        healthy: true,
        ..unhealthy_since(since)
    }
}

fn persistent(port: u16) -> ClientId {
    ClientId::persistent("10.0.0.1", port)
}

/// An ephemeral instance that asks for a check.
fn checked(port: u16) -> Instance {
    Instance {
        metadata: [("roster.check".into(), "tcp".into())]
            .into_iter()
            .collect(),
        ..instance(port)
    }
}

impl Checked {
    fn put(&mut self, instance: Instance) {
        let change = CommittedChange::Put(CommittedValue::Instance {
            service: key("db"),
            instance: Box::new(instance),
        });
        self.change(|registry| registry.apply_committed(change));
    }

    /// Notes a health status. Returns whether it counts, and whether readers see a change.
    fn judge(
        &mut self,
        client: &ClientId,
        service: &str,
        port: u16,
        status: &HealthStatus,
    ) -> (bool, bool) {
        let (service, client) = self
            .registry
            .numbers(&key(service), client)
            .expect("both are there");
        let mut counts = false;
        let changes = self.change(|registry| {
            counts =
                registry.set_health_status((service, client, address(&instance(port))), status);
        });
        (counts, !changes.is_empty())
    }

    fn healthy(&self, service: &str) -> Vec<(u16, bool)> {
        let view = self
            .registry
            .views()
            .find(&key(service))
            .expect("there")
            .view();
        view.visible()
            .map(|(_, instance)| (instance.port, instance.healthy))
            .collect()
    }
}

#[test]
fn a_status_in_a_large_batch_takes_no_more_steps_than_in_a_small_one() {
    let [small, large] = [10, 5_000].map(|count| {
        let mut registry = Checked::new();
        for client in ["a", "b"] {
            registry.connect(client);
            registry.register(
                client,
                "s",
                Published::Batch((1..=count).map(checked).collect()),
            );
        }
        let (service, client) = registry
            .registry
            .numbers(&key("s"), &"b".into())
            .expect("both are there");
        steps::take();
        assert!(registry.registry.set_health_status(
            (service, client, address(&instance(count))),
            &unhealthy_since(5)
        ));
        steps::take()
    });
    assert!(large <= small, "{large} steps against {small}");
}

#[test]
fn the_newest_status_wins_over_the_registered_health() {
    let mut registry = Checked::new();
    registry.put(instance(1));
    let empty = registry.registry.status_digest();
    assert_eq!(
        registry.judge(&persistent(1), "db", 1, &unhealthy_since(5)),
        (true, true)
    );
    assert_eq!(registry.healthy("db"), [(1, false)]);
    assert_eq!(
        registry.judge(&persistent(1), "db", 1, &healthy_since(5)),
        (false, false),
        "a repeated message"
    );
    assert_eq!(
        registry.judge(&persistent(1), "db", 1, &healthy_since(4)),
        (false, false),
        "a late message"
    );
    assert_eq!(
        registry.judge(&persistent(1), "db", 2, &unhealthy_since(9)),
        (false, false),
        "no such instance"
    );
    assert_eq!(
        registry.judge(&persistent(1), "db", 1, &unhealthy_since(6)),
        (true, false),
        "nobody sees a change"
    );
    let metadata = [("a".into(), "b".into())].into_iter().collect();
    registry.put(Instance {
        metadata,
        ..instance(1)
    });
    assert_eq!(
        registry.healthy("db"),
        [(1, false)],
        "it was registered again"
    );
    registry.change(|registry| {
        registry.apply_committed(CommittedChange::Gone(CommittedKey::Instance(
            key("db"),
            "10.0.0.1".into(),
            1,
        )));
    });
    assert_eq!(registry.registry.status_digest(), empty);
    registry.put(instance(1));
    assert_eq!(
        registry.healthy("db"),
        [(1, true)],
        "nobody has checked the new one"
    );
}

#[test]
fn a_new_status_with_the_same_health_wakes_watchers_but_no_subscribers() {
    let mut checked = Checked::new();
    checked.put(instance(1));
    checked.judge(&persistent(1), "db", 1, &unhealthy_since(5));
    let (service, client) = checked
        .registry
        .numbers(&key("db"), &persistent(1))
        .expect("both are there");
    checked.registry.set_health_status(
        (service, client, address(&instance(1))),
        &unhealthy_since(6),
    );
    let changes = checked.registry.take_changes();
    assert_eq!(
        (changes.events, changes.unpushed),
        (vec![], vec![key("db").into()])
    );
}

#[test]
fn without_checks_the_registered_health_counts() {
    let mut registry = Checked::new();
    registry.put(instance(1));
    registry.judge(&persistent(1), "db", 1, &unhealthy_since(5));
    assert!(
        registry
            .hosts("db", &Selection::default())
            .contains(r#""healthy":false"#)
    );
    let metadata = ClusterMetadata {
        checker: HealthChecker::None,
        ..ClusterMetadata::default()
    };
    let change = CommittedChange::Put(CommittedValue::Cluster {
        service: key("db"),
        cluster: "DEFAULT".into(),
        metadata,
    });
    registry.change(|registry| registry.apply_committed(change));
    assert_eq!(registry.healthy("db"), [(1, true)]);
    assert!(
        registry
            .hosts("db", &Selection::default())
            .contains(r#""healthy":true"#),
        "the history has the change"
    );
    registry.put(Instance {
        healthy: false,
        ..instance(1)
    });
    assert_eq!(registry.healthy("db"), [(1, false)]);
}

#[test]
fn a_status_about_one_of_a_batch_ends_when_the_instance_does_not_ask_for_checks_any_more() {
    let mut registry = Checked::new();
    registry.connect("a");
    registry.register(
        "a",
        "s",
        Published::Batch([checked(1), checked(2), instance(3)].into()),
    );
    for port in [1, 2] {
        assert_eq!(
            registry.judge(&"a".into(), "s", port, &unhealthy_since(5)),
            (true, true)
        );
    }
    assert_eq!(
        registry.judge(&"a".into(), "s", 3, &unhealthy_since(5)),
        (false, false),
        "nobody checks it"
    );
    registry.register("a", "s", Published::Batch([instance(1), checked(2)].into()));
    assert_eq!(registry.healthy("s"), [(1, true), (2, false)]);
    registry.judge(&"a".into(), "s", 2, &healthy_since(6));
    registry.register(
        "a",
        "s",
        Published::Batch(
            [
                instance(1),
                Instance {
                    healthy: false,
                    ..checked(2)
                },
            ]
            .into(),
        ),
    );
    assert_eq!(
        registry.healthy("s"),
        [(1, true), (2, false)],
        "its client says that it does not work"
    );
    registry.disconnect("a");
    assert_eq!(registry.registry.status_digest(), 0);
}

#[test]
fn pages_have_each_status_once_and_a_copy_has_the_same_digest() {
    let mut registry = Checked::new();
    let mut copy = Checked::new();
    for both in [&mut registry, &mut copy] {
        // Other numbers of clients and services.
        (1..40).for_each(|port| both.put(instance(port)));
        both.change(|registry| registry.connect(&"a".into(), Attributes::default()));
        both.register("a", "s", Published::Batch((1..20).map(checked).collect()));
        both.register("a", "t", one(1));
    }
    for port in 1..40 {
        registry.judge(&persistent(port), "db", port, &unhealthy_since(port.into()));
    }
    for port in 1..20 {
        registry.judge(&"a".into(), "s", port, &unhealthy_since(port.into()));
    }
    let (mut after, mut pages) = (None, 0);
    loop {
        let (some, next) = registry.registry.statuses(after.as_ref(), 7);
        pages += 1;
        assert!(some.len() <= 7);
        for InstanceHealth {
            publication,
            address,
            status,
        } in some
        {
            let counts = copy.judge(
                &publication.client,
                &publication.service.name,
                address.port,
                &status,
            );
            assert_eq!(counts, (true, true), "{address:?} comes once");
        }
        after = next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(pages, 58_usize.div_ceil(7));
    assert_ne!(copy.registry.status_digest(), 0);
    assert_eq!(
        copy.registry.status_digest(),
        registry.registry.status_digest()
    );
}
