//! Watchers of many services and of large ones.

use roster_model::{Instance, Publication, Published, limits};

use super::*;
use crate::{
    registry::{NamePart, WatchEvent, WatchScope, Watcher},
    test_support::newest_publication,
};

fn registry() -> Registry {
    Registry::new(RegistryLimits {
        empty_service_retention: 1,
        encodings: 0,
        client: usize::MAX,
        metadata: 0,
    })
}

fn service(number: usize) -> ServiceKey {
    ServiceKey::new("", "", &format!("s{number:05}")).expect("legal")
}

/// Copies of `template` with different ports.
fn batch_of(count: usize, template: &Instance) -> Publication {
    let instance = |port| Instance {
        ip: "10.0.0.1".into(),
        port: port as u16,
        ..template.clone()
    };
    newest_publication(Published::Batch((0..count).map(instance).collect()))
}

fn batch(count: usize) -> Publication {
    batch_of(count, &Instance::default())
}

fn scope(name: &str) -> WatchScope {
    let [namespace, group, name] = ["public", "DEFAULT_GROUP", name].map(NamePart::parse);
    WatchScope {
        namespace,
        group,
        name,
    }
}

/// Reads all pending events. Returns them with the last state.
fn drain(watcher: &mut Watcher, registry: &Registry) -> (Vec<WatchEvent>, StateHash) {
    let mut all = Vec::new();
    loop {
        let news = watcher.next(registry.views());
        assert!(
            news.events.len() <= limits::WATCHED_AT_ONCE,
            "a bounded number at a time"
        );
        if news.events.is_empty() {
            return (all, news.state.expect("nothing happens meanwhile"));
        }
        all.extend(news.events);
    }
}

#[test]
fn each_of_many_services_is_reported_once() {
    let mut registry = registry();
    for number in 0..2 * limits::WATCHED_AT_ONCE + 1 {
        registry.replicate(&"a".into(), &service(number), batch(1));
    }
    for (name, count) in [
        ("*", 2 * limits::WATCHED_AT_ONCE + 1),
        ("s0001*", 10),
        ("s00010*", 1),
        ("s00010", 1),
        ("x*", 0),
    ] {
        let (events, _) = drain(&mut Watcher::new(scope(name)), &registry);
        assert!(matches!(events[0], WatchEvent::Reset), "{name}");
        let names = events.iter().filter_map(|it| {
            if let WatchEvent::Service(it, _) = it {
                Some(&it.key)
            } else {
                None
            }
        });
        let names: BTreeSet<_> = names.collect();
        assert_eq!((names.len(), events.len() - 1), (count, count), "{name}");
    }
}

#[test]
fn one_change_of_a_large_service_is_one_change_for_a_watcher() {
    let mut registry = registry();
    registry.replicate(&"a".into(), &service(1), batch(10_000));
    let mut watchers = [Watcher::new(scope("s00001")), Watcher::new(scope("*"))];
    let states = watchers
        .each_mut()
        .map(|watcher| drain(watcher, &registry).1);
    // Others do not matter to a watcher of one service, whatever they do.
    for round in 0..limits::WATCH_HISTORY + 1 {
        let flapping = Instance {
            healthy: round % 2 == 0,
            ..Instance::default()
        };
        registry.replicate(&"b".into(), &service(2), batch_of(1, &flapping));
    }
    let mut changed = batch(10_000);
    changed.content.instances_mut()[77].healthy = false;
    registry.replicate(&"a".into(), &service(1), changed);
    let (events, _) = drain(&mut watchers[0], &registry);
    let [
        WatchEvent::Changed {
            instances,
            settings: false,
            ..
        },
    ] = &events[..]
    else {
        panic!("one change")
    };
    assert_eq!(
        instances
            .iter()
            .map(|address| address.port)
            .collect::<Vec<_>>(),
        [77]
    );
    let resumed = drain(
        &mut Watcher::resume(scope("s00001"), states[0], registry.views()),
        &registry,
    )
    .0;
    assert!(
        matches!(&resumed[..], [WatchEvent::Changed { .. }]),
        "the service remembers its states"
    );
    // A watcher of all services missed more than the history has.
    assert!(matches!(
        drain(&mut watchers[1], &registry).0[0],
        WatchEvent::Reset
    ));
    let resumed = drain(
        &mut Watcher::resume(scope("*"), states[1], registry.views()),
        &registry,
    )
    .0;
    assert!(
        matches!(resumed[0], WatchEvent::Reset),
        "that state is forgotten"
    );
}

#[test]
fn two_nodes_have_the_same_hash_whatever_the_order_of_their_changes() {
    let (mut one, mut two) = (registry(), registry());
    let publications: Vec<Publication> = (0..4).map(|at| batch(at + 1)).collect();
    for number in 0..4 {
        one.replicate(&"a".into(), &service(number), publications[number].clone());
        two.replicate(
            &"a".into(),
            &service(3 - number),
            publications[3 - number].clone(),
        );
    }
    let hash = |registry: &Registry| drain(&mut Watcher::new(scope("*")), registry).1;
    assert_eq!(hash(&one), hash(&two));
    two.set_healthy(
        two.find(&service(1)).expect("there"),
        two.client_no(&"a".into()).expect("there"),
        false,
    );
    assert_ne!(hash(&one), hash(&two));
}
