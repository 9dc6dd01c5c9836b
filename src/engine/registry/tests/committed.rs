//! Overrides and service metadata: they win over the values of clients, outlast an absence, and end
//! with their service.

use roster_model::{
    Address, Amended, AmendedMetadata, Amendment, Cause, ClusterMetadata, HealthChecker, Instance,
    Metadata, MetadataOperation, PersistentOperation, Published, RegistryError, ServiceMetadata,
};

use super::*;

const ENABLED: Amended<bool> = Amended::Set(true);
const DISABLED: Amended<bool> = Amended::Set(false);
const MINUTE: u64 = 60_000;

fn labels(pairs: &[(&str, &str)]) -> Metadata {
    pairs
        .iter()
        .map(|(key, value)| ((*key).into(), (*value).into()))
        .collect()
}

fn with_threshold(threshold: f64) -> ServiceMetadata {
    ServiceMetadata {
        protect_threshold: Some(threshold),
        ..ServiceMetadata::default()
    }
}

impl Checked {
    fn set(&mut self, port: u16, weight: f64, enabled: Amended<bool>, metadata: AmendedMetadata) {
        let amendment = Amendment {
            weight: Amended::Set(weight),
            enabled,
            metadata,
            ..Amendment::default()
        };
        let amendments = vec![(address(&instance(port)), amendment)];
        self.operate(MetadataOperation::Override {
            service: key("s"),
            amendments,
        })
        .expect("never rejected");
    }

    fn detail(&self, service: &ServiceKey) -> Option<ServiceDetail> {
        let view = self.registry.views().find(service)?.view();
        view.listed.then(|| view.detail())
    }

    fn shown(&self, port: u16) -> Instance {
        let service = key("s");
        let view = self.registry.views().find(&service).expect("listed").view();
        let mut all = view.visible();
        let (client, shown) = all
            .find(|(_, shown)| shown.port == port)
            .expect("published");
        let (client, shown) = (client.clone(), shown.into_owned());
        assert_eq!(
            view.instance(&address(&shown)),
            Some((client, shown.clone()))
        );
        shown
    }
}

#[test]
fn an_override_wins_over_the_published_values() {
    let mut registry = Checked::new();
    registry.connect("a");
    let published = Instance {
        metadata: labels(&[("a", "1"), ("b", "1")]),
        weight: 5.0,
        ..instance(1)
    };
    registry.register("a", "s", Published::One(published));
    registry.set(
        1,
        2.0,
        ENABLED,
        AmendedMetadata::Replace(labels(&[("b", "2"), ("c", "2")])),
    );
    let shown = registry.shown(1);
    assert_eq!(
        (shown.weight, shown.metadata),
        (2.0, labels(&[("a", "1"), ("b", "2"), ("c", "2")]))
    );
    registry.set(1, 2.0, DISABLED, AmendedMetadata::Keep);
    assert_eq!(
        registry.ports("s", &Selection::default()),
        [0; 0],
        "a disabled one is hidden"
    );
    registry.register("a", "s", one(1));
    assert_eq!(
        (registry.shown(1).enabled, registry.shown(1).weight),
        (false, 2.0),
        "a new registration changes nothing"
    );
}

#[test]
fn an_override_outlives_its_instance_by_a_minute() {
    for (away, kept) in [(MINUTE - 1, true), (MINUTE, false)] {
        let mut registry = Checked::new();
        registry.connect("a");
        registry.connect("b");
        registry.register("a", "s", one(1));
        registry.register("b", "s", one(2));
        registry.set(1, 7.0, ENABLED, AmendedMetadata::Keep);
        registry.pass(10 * MINUTE);
        registry.disconnect("a");
        registry.pass(away);
        registry.connect("a");
        registry.register("a", "s", one(1));
        assert_eq!(registry.shown(1).weight == 7.0, kept, "after {away} ms");
    }
}

#[test]
fn an_override_stays_while_another_client_publishes_the_address() {
    let mut registry = Checked::new();
    registry.connect("a");
    registry.connect("b");
    registry.register("a", "s", one(1));
    registry.register("b", "s", one(1));
    registry.set(1, 7.0, ENABLED, AmendedMetadata::Keep);
    registry.disconnect("b");
    registry.pass(10 * MINUTE);
    assert_eq!(registry.shown(1).weight, 7.0);
    registry.register("a", "s", one(2));
    registry.pass(MINUTE);
    registry.register("a", "s", one(1));
    assert_eq!(
        registry.shown(1).weight,
        1.0,
        "a replaced publication is gone as well"
    );
}

#[test]
fn an_override_applies_to_an_instance_that_registers_later() {
    let mut registry = Checked::new();
    registry.connect("a");
    registry
        .operate(MetadataOperation::Create {
            service: key("s"),
            ephemeral: true,
            metadata: with_threshold(0.0),
        })
        .expect("new");
    registry.set(1, 7.0, ENABLED, AmendedMetadata::Keep);
    registry.pass(MINUTE / 2);
    registry.register("a", "s", one(1));
    registry.pass(10 * MINUTE);
    assert_eq!(registry.shown(1).weight, 7.0);
}

#[test]
fn a_service_is_made_changed_and_removed_once() {
    let mut registry = Checked::new();
    let (service, metadata) = (|| key("s"), || with_threshold(0.5));
    let rejected = |result: Result<Vec<Change>, RegistryError>| result.expect_err("rejected");
    let update = || MetadataOperation::Update {
        service: service(),
        metadata: with_threshold(0.7),
    };
    let remove = || MetadataOperation::Remove { service: service() };
    assert_eq!(
        rejected(registry.operate(update())),
        RegistryError::NoService(service())
    );
    assert_eq!(
        rejected(registry.operate(remove())),
        RegistryError::NoService(service())
    );
    let create = || MetadataOperation::Create {
        service: service(),
        ephemeral: false,
        metadata: metadata(),
    };
    registry.operate(create()).expect("new");
    assert_eq!(
        rejected(registry.operate(create())),
        RegistryError::ServiceExists(service())
    );
    registry.operate(update()).expect("there");
    let detail = registry.detail(&service()).expect("listed");
    assert_eq!(
        (detail.ephemeral, detail.metadata),
        (false, with_threshold(0.7))
    );
    registry.operate(remove()).expect("empty");
    assert_eq!(registry.detail(&service()), None);
    assert_eq!(registry.registry.find(&service()), None, "nothing is left");
}

#[test]
fn a_service_takes_instances_of_its_kind_only_and_is_not_removed_with_them() {
    let mut registry = Checked::new();
    registry.connect("a");
    let metadata = ServiceMetadata::default();
    registry
        .operate(MetadataOperation::Create {
            service: key("s"),
            ephemeral: false,
            metadata,
        })
        .expect("new");
    assert_eq!(
        registry.try_register(&"a".into(), "s", one(1)),
        Err(RegistryError::IsPersistent(key("s")))
    );
    registry.pass(MINUTE);
    registry
        .try_register(&"a".into(), "s", one(1))
        .expect("an empty service is unlisted, and its kind forgotten");
    let remove = MetadataOperation::Remove { service: key("s") };
    assert_eq!(
        registry.operate(remove),
        Err(RegistryError::NotEmpty(key("s")))
    );
}

/// An HTTP check for the default cluster of the service `s`.
fn http_check() -> MetadataOperation {
    MetadataOperation::HealthCheck {
        service: key("s"),
        cluster: "DEFAULT".into(),
        metadata: ClusterMetadata {
            checker: HealthChecker::Http {
                path: "/health".into(),
                headers: "".into(),
                expected_response_code: 200,
            },
            ..ClusterMetadata::default()
        },
    }
}

fn protect(threshold: Option<f64>) -> MetadataOperation {
    let service = key("s");
    MetadataOperation::Protect { service, threshold }
}

impl Checked {
    fn pass_minutes(&mut self, minutes: usize) {
        for _ in 0..minutes {
            self.pass(MINUTE);
        }
    }
}

#[test]
fn settings_stay_until_their_service_is_deleted_but_overrides_expire() {
    for setting in [protect(Some(0.5)), http_check()] {
        let mut registry = Checked::new();
        registry.connect("a");
        registry.register("a", "s", one(1));
        registry.operate(setting).expect("exists");
        registry.set(1, 7.0, ENABLED, AmendedMetadata::Keep);
        let configured = registry.detail(&key("s"));

        registry.disconnect("a");
        registry.pass_minutes(10);
        assert!(registry.detail(&key("s")).is_some(), "still listed");

        registry.connect("a");
        registry.register("a", "s", one(1));
        assert_eq!(registry.detail(&key("s")), configured);
        assert_eq!(registry.shown(1).weight, 1.0);

        registry.disconnect("a");
        registry.pass_minutes(10);
        let remove = MetadataOperation::Remove { service: key("s") };
        registry.operate(remove).expect("empty");
        assert_eq!(registry.registry.find(&key("s")), None, "nothing is left");
    }
}

#[test]
fn an_empty_service_expires_once_its_last_setting_is_reset() {
    let mut registry = Checked::new();
    registry.operate(protect(Some(0.5))).expect("creates it");
    registry.pass_minutes(10);

    registry.operate(protect(None)).expect("exists");
    registry.pass_minutes(2);

    assert_eq!(registry.registry.find(&key("s")), None);
}

#[test]
fn a_service_that_only_its_settings_keep_takes_either_kind() {
    for ephemeral in [false, true] {
        let mut registry = Checked::new();
        let create = MetadataOperation::Create {
            service: key("s"),
            ephemeral,
            metadata: with_threshold(0.5),
        };
        registry.operate(create).expect("new");
        registry.pass(MINUTE);

        if ephemeral {
            let register = PersistentOperation::Register {
                service: key("s"),
                instance: Box::new(instance(1)),
            };
            let registered = registry.propose(Proposal::Instance(register));
            registered.expect("takes a persistent instance");
        } else {
            registry.connect("a");
            registry.register("a", "s", one(1));
        }

        let detail = registry.detail(&key("s")).expect("listed");
        assert_eq!(detail.ephemeral, !ephemeral);
        assert_eq!(detail.metadata, with_threshold(0.5));
    }
}

#[test]
fn a_restarted_node_agrees_on_a_service_that_only_its_settings_keep() {
    let create = MetadataOperation::Create {
        service: key("s"),
        ephemeral: false,
        metadata: with_threshold(0.5),
    };
    for setting in [create, http_check()] {
        let (_, stored) = StandaloneMachine::default().propose(Proposal::Metadata(setting));
        let start = |cause: Cause| {
            let mut registry = Checked::new();
            registry.registry.set_cause(cause);
            registry.agree(stored.clone());
            registry
        };
        let mut running = start(Cause::Committed(None));
        running.pass_minutes(10);

        let mut restarted = start(Cause::Loaded);
        restarted.pass(MINUTE);
        assert!(restarted.detail(&key("s")).is_some());
        assert_eq!(
            restarted.registry.views().state(),
            running.registry.views().state()
        );

        // Its providers need not wait until the stored kind is forgotten again.
        let mut restarted = start(Cause::Loaded);
        restarted.connect("a");
        restarted.register("a", "s", one(1));
    }
}

#[test]
fn only_clusters_with_instances_are_listed() {
    let mut registry = Checked::new();
    registry.connect("a");
    registry.register(
        "a",
        "s",
        Published::One(Instance {
            cluster: "c1".into(),
            ..instance(1)
        }),
    );
    for cluster in ["c1", "c2"] {
        let metadata = ClusterMetadata {
            check_port: 81,
            ..ClusterMetadata::default()
        };
        let operation = MetadataOperation::UpdateCluster {
            service: key("s"),
            cluster: cluster.into(),
            metadata,
        };
        registry.operate(operation).expect("the service is there");
    }
    let detail = registry.detail(&key("s")).expect("listed");
    let clusters: Vec<(&str, u16)> = detail
        .clusters
        .iter()
        .map(|(name, set)| (&**name, set.check_port))
        .collect();
    assert_eq!(clusters, [("c1", 81)]);
}

#[test]
fn an_override_for_an_unknown_service_does_nothing() {
    let mut registry = Checked::new();
    let amendment = Amendment {
        weight: Amended::Set(1.0),
        enabled: Amended::Set(true),
        metadata: AmendedMetadata::Keep,
        ..Amendment::default()
    };
    let address = Address {
        ip: "10.0.0.1".into(),
        port: 1,
        cluster: "DEFAULT".into(),
    };
    let operation = MetadataOperation::Override {
        service: key("s"),
        amendments: vec![(address, amendment)],
    };
    assert_eq!(registry.operate(operation), Ok(Vec::new()));
    assert_eq!(registry.registry.find(&key("s")), None);
}
