//! Outages and harmless changes of a registry, and what counts as a loss.

use roster_engine::registry::{Registry, RegistryLimits, address};
use roster_engine_test_support::newest_publication;
use roster_model::{
    ClientId, CloseReason, Event, EventKind, HybridTime, Instance, InstanceDiff, Publication,
    Published, Tick,
};

use super::{tracker::CAPACITY, *};

const KILLED: Cause = Cause::Closed(CloseReason::TransportBroke);
const DISABLED: (bool, f64) = (false, 1.0);
const WEIGHTLESS: (bool, f64) = (true, 0.0);
const AVAILABLE: (bool, f64) = (true, 1.0);
const MINUTE: Millis = 60_000;
const DAY: Millis = 24 * MISSING_MILLIS;

/// Each instance has its own client. Hosts from 100 on are in the zone `b`, the others in `a`.
/// A service `app:name` is an interface of the application `app`.
struct Fleet {
    registry: Registry,
    tracker: LossTracker,
    now: Millis,
    registered: BTreeMap<(String, u8), HybridTime>,
}

fn key(name: &str) -> Arc<ServiceKey> {
    Arc::new(ServiceKey::new("", "", name).expect("legal"))
}

fn instance(host: u8) -> Instance {
    let metadata = [("zone".into(), if host < 100 { "a" } else { "b" }.into())]
        .into_iter()
        .collect();
    Instance {
        ip: format!("10.0.0.{host}").into(),
        port: 80,
        healthy: true,
        metadata,
        ..Instance::default()
    }
}

impl Fleet {
    /// These instances have run for an hour.
    fn of(services: &[&str], hosts: &[u8]) -> Self {
        let limits = RegistryLimits {
            empty_service_retention: 1,
            encodings: 0,
            client: usize::MAX,
            metadata: 0,
        };
        let (registry, (tracker, registered)) = (Registry::new(limits), Default::default());
        let mut fleet = Self {
            registry,
            tracker,
            now: DAY,
            registered,
        };
        services
            .iter()
            .for_each(|service| hosts.iter().for_each(|host| fleet.start(service, *host)));
        fleet.wait(MISSING_MILLIS);
        fleet
    }

    fn publish(
        &mut self,
        service: &str,
        host: u8,
        content: Published,
        kind: impl FnOnce(ClientId) -> EventKind,
    ) {
        let (client, at) = (
            ClientId::from(format!("{service}-{host}").as_str()),
            HybridTime::at(self.now),
        );
        let published = self.registered[&(service.into(), host)];
        self.registry.replicate(
            &client,
            &key(service),
            Publication {
                published,
                ..newest_publication(content)
            },
        );
        let (service, address) = (Some(key(service)), Some(address(&instance(host))));
        self.tracker.note(&Event {
            at,
            ahead: 0,
            service,
            address,
            kind: kind(client),
        });
    }

    fn start(&mut self, service: &str, host: u8) {
        let published = HybridTime::at(self.now);
        self.registered.insert((service.into(), host), published);
        let kind = |client| EventKind::Registered {
            client,
            agent: "".into(),
            published,
            cause: Cause::Client,
        };
        self.publish(service, host, Published::One(instance(host)), kind);
    }

    fn stop(&mut self, service: &str, host: u8, cause: Cause) {
        let (published, zone) = (
            self.registered[&(service.into(), host)],
            instance(host).zone().into(),
        );
        let healthy = !matches!(cause, Cause::Silence(_));
        let nothing = Published::Batch([].into());
        self.publish(service, host, nothing, |client| EventKind::Ended {
            client,
            published,
            cause,
            zone,
            app: service.split_once(':').unwrap_or_default().0.into(),
            client_app: "".into(),
            healthy,
        });
    }

    fn fall_silent(&mut self, service: &str, host: u8) {
        let kind = |client| EventKind::Health {
            client,
            healthy: false,
            cause: Cause::Silence(15_000),
        };
        self.publish(
            service,
            host,
            Published::One(Instance {
                healthy: false,
                ..instance(host)
            }),
            kind,
        );
    }

    /// Lets the client of an instance register it with this `enabled` and this weight.
    fn change(&mut self, service: &str, host: u8, (enabled, weight): (bool, f64)) {
        let changes = InstanceDiff {
            enabled: (!enabled).then_some(false),
            weight: Some((1.0, weight)),
            metadata: Vec::new(),
        };
        let changed = Published::One(Instance {
            enabled,
            weight,
            ..instance(host)
        });
        self.publish(service, host, changed, |client| EventKind::Changed {
            client,
            published: HybridTime::default(),
            changes,
            cause: Cause::Client,
        });
    }

    /// Lets time pass. Returns how many instances each service with a loss has lost, and how many
    /// are left.
    fn wait(&mut self, millis: Millis) -> Vec<(usize, usize)> {
        self.tracker.judge(
            self.now,
            Tick(self.now),
            DAY,
            self.registry.views(),
            &|id| id == "prod",
        );
        self.now += millis;
        self.tracker.judge(
            self.now,
            Tick(self.now),
            DAY,
            self.registry.views(),
            &|id| id == "prod",
        );
        self.tracker
            .current(self.registry.views())
            .map(|loss| (loss.lost, loss.left))
            .collect()
    }

    /// The cause of each incident, and its number of services.
    fn incidents(&mut self) -> Vec<(Option<CommonCause>, usize)> {
        self.wait(0);
        let of = |loss| ServiceLoss::new(&self.tracker, loss);
        incidents(self.tracker.losses().map(of).collect())
            .into_iter()
            .map(|one| (one.cause, one.services.len()))
            .collect()
    }
}

#[test]
fn an_outage_is_a_loss_until_the_instances_are_back() {
    for cause in [KILLED, Cause::Client] {
        let mut fleet = Fleet::of(&["orders"], &[1, 2, 3]);
        for host in 1..=3 {
            fleet.wait(1_000);
            fleet.stop("orders", host, cause.clone());
        }
        assert_eq!(fleet.wait(2 * MINUTE), [(3, 0)], "{cause:?}");
        let absent = fleet
            .tracker
            .summary(&mut 0, fleet.registry.views())
            .map(|summary| summary.absent);
        assert_eq!(
            absent,
            Some([(key("orders"), Absence::LostAllInstances)].into())
        );
        [1, 7, 8]
            .into_iter()
            .for_each(|host| fleet.start("orders", host));
        assert_eq!(fleet.wait(0), []);
    }
}

#[test]
fn instances_that_lose_their_access_are_counted_until_they_are_back() {
    let closed = Cause::Closed(CloseReason::PermissionsChanged);
    let not_back = Cause::ReconnectLeaseOver(CloseReason::Reauthorization);
    for cause in [closed, not_back] {
        let mut fleet = Fleet::of(&["cart", "orders", "search"], &[1, 2]);
        fleet.stop("search", 1, KILLED);
        assert_eq!(fleet.wait(0), [(1, 1)]);
        assert_eq!(access::AccessLosses::of(&fleet.tracker), None);

        fleet.stop("cart", 2, cause.clone());
        for host in [1, 2] {
            fleet.stop("orders", host, cause.clone());
        }
        fleet.wait(0);
        let expected = access::AccessLosses {
            instances: 3,
            services: 2,
            example: key("orders"),
            has_outage: true,
        };
        assert_eq!(access::AccessLosses::of(&fleet.tracker), Some(expected));

        for (service, host) in [("cart", 2), ("orders", 1), ("orders", 2)] {
            fleet.start(service, host);
        }
        fleet.wait(0);
        assert_eq!(access::AccessLosses::of(&fleet.tracker), None);
    }
}

#[test]
fn rolling_updates_and_a_scale_in_are_no_losses() {
    for pause in [0, 100, 20_000] {
        for (cause, is_surge) in [
            (Cause::Client, true),
            (Cause::Client, false),
            (KILLED, true),
            (KILLED, false),
        ] {
            let mut fleet = Fleet::of(&["orders"], &[1, 2, 3, 4]);
            for host in 1..=4 {
                for starts in [is_surge, !is_surge] {
                    if starts {
                        fleet.start("orders", host + 10);
                    } else {
                        fleet.stop("orders", host, cause.clone());
                    }
                    // Nobody can know yet that a killed instance will be replaced.
                    let is_open = cause == KILLED && !is_surge && !starts;
                    assert!(
                        pause == 0 || fleet.wait(pause).is_empty() != is_open,
                        "{cause:?} {is_surge} {host}"
                    );
                }
            }
            assert_eq!(fleet.wait(1_000), [], "{cause:?} {is_surge} {pause}");

            fleet.stop("orders", 11, KILLED);
            assert_eq!(
                fleet.wait(0),
                [(1, 3)],
                "a crash afterwards: {cause:?} {is_surge} {pause}"
            );
        }
    }

    // A scale-in.
    let mut fleet = Fleet::of(&["orders"], &[1, 2, 3]);
    fleet.stop("orders", 1, Cause::Client);
    fleet.stop("orders", 2, Cause::Client);
    assert_eq!(fleet.wait(MINUTE), []);
}

#[test]
fn a_rolling_update_right_after_the_start_adds_nothing_to_a_later_outage() {
    let mut fleet = Fleet::of(&[], &[]);
    (1..=3).for_each(|host| fleet.start("orders", host));
    for host in 1..=3 {
        fleet.now += 100;
        fleet.stop("orders", host, Cause::Client);
        assert_eq!(fleet.wait(100), []);
        fleet.start("orders", host + 10);
    }
    fleet.wait(100);
    (11..=13).for_each(|host| fleet.stop("orders", host, KILLED));
    assert_eq!(fleet.wait(0), [(3, 0)]);
}

#[test]
fn neither_a_reconnect_nor_a_rolling_update_hides_a_crash() {
    let mut fleet = Fleet::of(&["orders"], &[1, 2, 3]);
    fleet.stop("orders", 1, KILLED);
    fleet.wait(1_000);
    fleet.stop("orders", 2, Cause::Replaced);
    fleet.start("orders", 2);
    assert_eq!(fleet.wait(1_000), [(1, 2)]);
    fleet.stop("orders", 3, Cause::Client);
    assert_eq!(fleet.wait(1_000), [(1, 1)]);
    fleet.start("orders", 4);
    assert_eq!(fleet.wait(1_000), [(1, 2)]);
    assert_eq!(
        fleet
            .tracker
            .lost(&key("orders"))
            .map(|one| &one.address.ip)
            .collect::<Vec<_>>(),
        ["10.0.0.1"]
    );
    assert_eq!(fleet.wait(MISSING_MILLIS), [], "then it is the normal size");
}

#[test]
fn a_client_that_reconnected_replaces_no_other_instance() {
    let mut fleet = Fleet::of(&["orders"], &[1, 2, 3]);
    fleet.stop("orders", 2, Cause::Replaced);
    fleet.start("orders", 2);
    assert_eq!(fleet.wait(15_000), []);
    fleet.stop("orders", 1, Cause::LeaseOver(NodeId(7)));
    assert_eq!(fleet.wait(0), [(1, 2)]);
}

#[test]
fn a_young_instance_hides_nothing_of_a_total_outage() {
    let mut fleet = Fleet::of(&["orders"], &[1, 2]);
    fleet.start("orders", 3);
    for host in 1..=3 {
        fleet.wait(500);
        fleet.stop("orders", host, KILLED);
    }
    assert_eq!(fleet.wait(0), [(3, 0)]);
}

#[test]
fn an_instance_is_lost_once_when_it_falls_silent_and_then_expires() {
    let mut fleet = Fleet::of(&[], &[]);
    (1..=4).for_each(|host| fleet.start("orders", host));
    for host in 1..=3 {
        fleet.wait(5_000);
        fleet.fall_silent("orders", host);
    }
    assert_eq!(fleet.wait(15_000), [(3, 1)]);
    (1..=3).for_each(|host| fleet.stop("orders", host, Cause::Silence(30_000)));
    assert_eq!(fleet.wait(0), [(3, 1)]);
}

#[test]
fn a_scale_in_is_no_part_of_a_later_outage() {
    let mut fleet = Fleet::of(&["orders"], &[1, 2, 3]);
    fleet.stop("orders", 1, Cause::Client);
    fleet.wait(MINUTE);
    [2, 3]
        .into_iter()
        .for_each(|host| fleet.stop("orders", host, KILLED));
    assert_eq!(fleet.wait(0), [(2, 0)]);
}

#[test]
fn losses_with_a_common_cause_are_one_incident() {
    let services = ["a", "b", "c"];
    let incidents = |hosts: &[u8], cause: Cause| {
        let mut fleet = Fleet::of(&services, &[1, 2, 101, 102]);
        services.iter().for_each(|service| {
            hosts
                .iter()
                .for_each(|host| fleet.stop(service, *host, cause.clone()));
        });
        fleet.incidents()
    };
    assert_eq!(
        incidents(&[1], KILLED),
        [(Some(CommonCause::Host("10.0.0.1".into())), 3)]
    );
    assert_eq!(
        incidents(&[101, 102], KILLED),
        [(Some(CommonCause::Zone("b".into())), 3)]
    );
    assert_eq!(
        incidents(&[1, 101], Cause::LeaseOver(NodeId(7))),
        [(Some(CommonCause::Node(NodeId(7))), 3)]
    );
    assert_eq!(incidents(&[1, 101], KILLED).len(), 3);

    let mut fleet = Fleet::of(&services, &[1, 2, 3]);
    fleet.stop("a", 2, KILLED);
    fleet.wait(4_000);
    services
        .iter()
        .for_each(|service| fleet.stop(service, 1, KILLED));
    assert_eq!(
        fleet.incidents(),
        [(Some(CommonCause::Host("10.0.0.1".into())), 3)],
        "despite an earlier loss"
    );

    let mut fleet = Fleet::of(&["a", "b"], &[1, 2]);
    ["a", "b"].iter().for_each(|service| {
        [1, 2]
            .into_iter()
            .for_each(|host| fleet.stop(service, host, KILLED));
    });
    assert_eq!(
        fleet.incidents().len(),
        2,
        "nothing shows that their zone is the cause"
    );

    let mut fleet = Fleet::of(&["a", "b", "later", "orders"], &[1, 2]);
    [("a", 1), ("b", 1), ("orders", 1), ("orders", 2)]
        .into_iter()
        .for_each(|(name, host)| fleet.stop(name, host, KILLED));
    fleet.wait(5 * MINUTE);
    fleet.stop("later", 1, KILLED);
    assert_eq!(
        fleet.incidents(),
        [
            (Some(CommonCause::Host("10.0.0.1".into())), 2),
            (None, 1),
            (None, 1)
        ]
    );
}

#[test]
#[ignore = "slow; the gate runs it"]
fn slow_a_flood_of_harmless_departures_is_bounded_and_displaces_no_loss() {
    let mut fleet = Fleet::of(&["orders"], &[1]);
    fleet.stop("orders", 1, KILLED);
    for name in (0..12_000).map(|number| format!("job-{number}")) {
        [1, 2].into_iter().for_each(|host| fleet.start(&name, host));
        fleet.stop(&name, 1, Cause::Client);
        if fleet.tracker.is_full() {
            fleet.wait(1);
            assert!(!fleet.tracker.is_full());
        }
    }
    assert_eq!(fleet.wait(0), [(1, 0)]);
}

#[test]
fn the_losses_of_deleted_namespaces_are_evicted_first() {
    let mut fleet = Fleet::of(&[], &[]);
    let previews = (0..CAPACITY / 2).map(|number| (format!("preview-{number}"), 0));
    let prod = (0..CAPACITY / 4).map(|number| ("prod".to_owned(), number));
    for (namespace, number) in prod.chain(previews) {
        let service = ServiceKey::new(&namespace, "", &number.to_string()).expect("legal");
        fleet.tracker.note(&Event {
            at: HybridTime::at(fleet.now),
            ahead: 0,
            service: Some(Arc::new(service)),
            address: Some(address(&instance(1))),
            kind: EventKind::Ended {
                client: "client".into(),
                published: HybridTime::default(),
                cause: KILLED,
                zone: "".into(),
                app: "".into(),
                client_app: "".into(),
                healthy: true,
            },
        });
    }

    assert!(fleet.wait(0).len() < CAPACITY / 2, "some are evicted");
    let losses = fleet.tracker.losses();
    let of_prod = losses.filter(|loss| loss.service.namespace == "prod");
    assert_eq!(of_prod.count(), CAPACITY / 4);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn slow_large_outages_keep_their_numbers_and_displace_no_other() {
    let (names, hosts) = (
        Vec::from_iter((0..40).map(|number| format!("large-{number}"))),
        Vec::from_iter(1..=250),
    );
    let mut fleet = Fleet::of(&Vec::from_iter(names.iter().map(String::as_str)), &hosts);
    for name in &names {
        hosts
            .iter()
            .for_each(|host| fleet.stop(name, *host, KILLED));
        fleet.wait(1);
    }
    assert_eq!(fleet.wait(MINUTE), [(250, 0); 40]);
    names.iter().for_each(|name| {
        let named = Vec::from_iter(
            fleet
                .tracker
                .lost(&key(name))
                .map(|one| one.address.ip.clone()),
        );
        let stays_away = hosts
            .iter()
            .find(|host| !named.contains(&instance(**host).ip))
            .unwrap_or(&1);
        hosts
            .iter()
            .filter(|host| *host != stays_away)
            .for_each(|host| fleet.start(name, *host));
    });
    assert_eq!(fleet.wait(20 * MINUTE), [(1, 249); 40]);
}

#[test]
fn only_the_withdrawal_of_the_last_available_instance_is_a_loss() {
    for withdrawn in [DISABLED, WEIGHTLESS] {
        let mut fleet = Fleet::of(&["orders"], &[1, 2]);
        fleet.change("orders", 1, withdrawn);
        assert_eq!(fleet.wait(20 * MINUTE), [], "{withdrawn:?}");

        let began = fleet.now;
        fleet.change("orders", 2, withdrawn);
        assert_eq!(fleet.wait(MINUTE), [(0, 2)], "{withdrawn:?}");
        let loss = fleet.tracker.losses().next().expect("a loss");
        assert!(loss.is_outage && loss.is_orderly, "{loss:?}");
        assert_eq!(loss.wall, began);

        fleet.change("orders", 1, AVAILABLE);
        assert_eq!(fleet.wait(0), [], "{withdrawn:?}");
    }
}

#[test]
fn a_scale_in_that_leaves_only_disabled_instances_is_a_loss() {
    let mut fleet = Fleet::of(&["orders"], &[1, 2]);
    fleet.change("orders", 1, DISABLED);
    fleet.wait(20 * MINUTE);
    fleet.stop("orders", 2, Cause::Client);

    assert_eq!(fleet.wait(0), [(0, 1)]);
}

#[test]
fn a_withdrawal_expires_and_is_then_kept_for_subscribers_until_the_retention_ends() {
    let mut fleet = Fleet::of(&["orders"], &[1]);
    fleet.change("orders", 1, DISABLED);

    assert_eq!(fleet.wait(11 * MINUTE), []);
    assert_eq!(fleet.tracker.losses().count(), 1);
    fleet.wait(DAY);
    assert_eq!(fleet.tracker.losses().count(), 0);
}

/// The registry of the fleet has no drains, like that of a node that replays old events.
#[test]
fn a_replayed_drain_makes_a_kill_harmless_unless_it_was_undone() {
    let drained = Some(HybridTime::default());
    for (drains, losses) in [(vec![drained], vec![]), (vec![drained, None], vec![(1, 1)])] {
        let mut fleet = Fleet::of(&["orders"], &[1, 2]);
        for at in drains {
            let kind = |_| EventKind::Drained { at, by: None };
            fleet.publish("orders", 1, Published::One(instance(1)), kind);
        }
        let held = |client| EventKind::Held {
            client,
            lease: 5_000,
            cause: KILLED,
        };
        fleet.publish("orders", 1, Published::One(instance(1)), held);
        fleet.stop("orders", 1, KILLED);

        assert_eq!(fleet.wait(0), losses);
    }
}

/// `roster chaos` takes a later time for a new loss, and it restarts nodes.
#[test]
fn a_replayed_loss_keeps_the_time_at_which_its_instance_fell_silent() {
    let mut fleet = Fleet::of(&["orders"], &[1, 2]);
    let began = fleet.now;
    fleet.fall_silent("orders", 1);
    fleet.now += 15_000;
    fleet.stop("orders", 1, Cause::Silence(30_000));

    assert_eq!(fleet.wait(0), [(1, 1)]);
    let loss = fleet.tracker.losses().next().expect("a loss");
    assert_eq!((loss.at, loss.wall), (began, began));
}

#[test]
fn the_callers_before_an_outage_count_until_it_expires_and_not_for_the_next_one() {
    let mut fleet = Fleet::of(&["orders"], &[1, 2]);
    let orders = key("orders");
    let service = fleet.registry.views().find(&orders).expect("it exists");
    service.note_read(Tick(fleet.now));

    // The second instance ends when the caller is long gone.
    fleet.change("orders", 2, DISABLED);
    fleet.stop("orders", 1, KILLED);
    fleet.wait(5 * MINUTE);
    fleet.stop("orders", 2, Cause::Client);
    fleet.wait(0);
    assert_eq!(fleet.tracker.former_callers(&orders), 1);
    fleet.wait(MISSING_MILLIS);
    assert_eq!(fleet.tracker.former_callers(&orders), 0);

    fleet.start("orders", 3);
    fleet.wait(MINUTE);
    fleet.stop("orders", 3, KILLED);
    assert!(!fleet.wait(0).is_empty());
    assert_eq!(fleet.tracker.former_callers(&orders), 0);
}

#[test]
fn the_providers_of_a_chaos_run_are_no_loss() {
    for (namespace, losses) in [
        ("roster-chaos-0123abcd", 0),
        ("roster-chaos-payments", 1),
        ("roster-chaos-1", 1),
    ] {
        let mut fleet = Fleet::of(&[], &[]);
        let service = ServiceKey::new(namespace, "", "dying").expect("legal");
        fleet.tracker.note(&Event {
            at: HybridTime::at(fleet.now),
            ahead: 0,
            service: Some(Arc::new(service)),
            address: Some(address(&instance(1))),
            kind: EventKind::Health {
                client: ClientId::from("client"),
                healthy: false,
                cause: Cause::Silence(15_000),
            },
        });

        assert_eq!(fleet.wait(0).len(), losses, "{namespace}");
    }
}

#[test]
fn a_disabled_instance_does_not_hide_an_outage() {
    let mut fleet = Fleet::of(&["orders"], &[1, 2]);
    let is_outage = |fleet: &mut Fleet| {
        fleet.wait(0) == [(1, 1)] && fleet.tracker.losses().all(|loss| loss.is_outage)
    };
    fleet.stop("orders", 1, KILLED);
    assert!(!is_outage(&mut fleet));
    let disabled = Published::One(Instance {
        enabled: false,
        ..instance(2)
    });
    fleet.publish("orders", 2, disabled, |_| EventKind::Drained {
        at: None,
        by: None,
    });
    assert!(is_outage(&mut fleet));
}

#[test]
fn the_interfaces_of_an_application_are_one_incident() {
    let services = ["shop", "shop:a", "shop:b", "other:a"];
    let mut fleet = Fleet::of(&services, &[1, 2]);
    for service in services {
        fleet.stop(service, 1, KILLED);
        fleet.stop(service, 2, KILLED);
    }

    let shop = CommonCause::Application("public".into(), "shop".into());
    assert_eq!(fleet.incidents(), [(Some(shop), 3), (None, 1)]);
}

/// The number of services in each incident, after services on hosts of their own have lost all
/// instances. Their causes take turns, and `gap` lies between two services.
fn incident_sizes(services: u8, causes: &[Cause], gap: Millis) -> Vec<usize> {
    let mut fleet = Fleet::of(&[], &[]);
    let hosts = |number: u8| [number, 100 + number];
    for number in 0..services {
        for host in hosts(number) {
            fleet.start(&format!("s{number}"), host);
        }
    }
    fleet.wait(MISSING_MILLIS);

    for (number, cause) in (0..services).zip(causes.iter().cycle()) {
        for host in hosts(number) {
            fleet.stop(&format!("s{number}"), host, cause.clone());
        }
        fleet.wait(gap);
    }
    let incidents = fleet.incidents();
    incidents.into_iter().map(|(_, size)| size).collect()
}

#[test]
fn losses_that_something_else_has_triggered_are_one_incident() {
    let revoked = Cause::Closed(CloseReason::PermissionsChanged);
    let at_all_nodes = [
        Cause::Reported(NodeId(7), Some(Box::new(revoked.clone()))),
        Cause::ReconnectLeaseOver(CloseReason::Reauthorization),
        revoked,
    ];
    assert_eq!(incident_sizes(15, &at_all_nodes, 0), [15]);
    assert_eq!(incident_sizes(2, &at_all_nodes, 30_000), [2]);
    assert_eq!(incident_sizes(2, &at_all_nodes, 2 * MINUTE), [1, 1]);

    let proxy = Cause::ReconnectLeaseOver(CloseReason::ProxyOutage);
    let two_events = [Cause::Closed(CloseReason::PermissionsChanged), proxy];
    assert_eq!(incident_sizes(6, &two_events, 0), [3, 3]);
}

#[test]
fn a_trigger_counts_more_than_a_shared_host() {
    let mut fleet = Fleet::of(&["a", "b"], &[1]);
    for service in ["a", "b"] {
        fleet.stop(
            service,
            1,
            Cause::ReconnectLeaseOver(CloseReason::ProxyOutage),
        );
    }

    let incidents = fleet.incidents();
    assert!(
        matches!(incidents[..], [(Some(CommonCause::Trigger(_)), 2)]),
        "{incidents:?}"
    );
}

#[test]
fn crashes_are_one_incident_only_if_many_come_at_once() {
    assert_eq!(incident_sizes(15, &[KILLED], 1_000), [15]);
    assert_eq!(incident_sizes(4, &[KILLED], 0), [1; 4]);
    assert_eq!(incident_sizes(15, &[KILLED], 20_000), [1; 15]);
    assert_eq!(incident_sizes(8, &[KILLED, Cause::Client], 0), [1; 8]);
}
