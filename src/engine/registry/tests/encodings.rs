//! The cache of encoded lists, and how it follows changes.

use std::thread;

use roster_model::{ClusterFilter, Instance, Published, limits};
use roster_wire::Compression;

use super::*;
use crate::{task::steps, test_support::newest_publication};

fn registry(budget: usize) -> Registry {
    Registry::new(RegistryLimits {
        empty_service_retention: 1,
        encodings: budget,
        client: 1 << 30,
        metadata: 1 << 10,
    })
}

/// Registers an instance in one of ten clusters.
fn register(registry: &mut Registry, service: &str, port: u16, weight: f64) -> ServiceNo {
    let instance = Instance {
        port,
        weight,
        cluster: format!("c{}", port % 10).into(),
        ..Instance::default()
    };
    let (client, key) = (
        ClientId::address("", port),
        ServiceKey::new("", "", service).expect("legal"),
    );
    registry
        .register(&client, &key, newest_publication(Published::One(instance)))
        .expect("not rejected")
        .0
}

fn fill(registry: &mut Registry, service: &str, instances: u16) -> ServiceNo {
    (0..instances)
        .map(|port| register(registry, service, port, 1.0))
        .last()
        .expect("some")
}

fn clusters(names: &str) -> Selection {
    Selection {
        filter: ClusterFilter::parse(names),
        ..Selection::default()
    }
}

fn read(registry: &Registry, service: ServiceNo, names: &str) -> EncodedHosts {
    let (service, view) = registry.shared(service);
    registry
        .views
        .encoded(
            Tick(0),
            (&service, &view),
            &clusters(names),
            usize::MAX,
            Compression::None,
        )
        .expect("of any length")
}

fn is_cached(registry: &Registry, service: ServiceNo) -> bool {
    registry.service(service).cached.lock().is_some()
}

#[test]
fn a_change_encodes_only_what_changed_also_for_a_slow_reader() {
    let mut registry = registry(1 << 30);
    let number = fill(&mut registry, "s", 500);
    let (before, (service, old)) = (read(&registry, number, ""), registry.shared(number));
    register(&mut registry, "s", 7, 2.0);
    register(&mut registry, "s", 700, 1.0);
    steps::take();
    let after = read(&registry, number, "");
    assert_eq!(
        (after.count, after.fingerprint == before.fingerprint),
        (501, false)
    );
    let again = registry
        .views
        .encoded(
            Tick(0),
            (&service, &old),
            &clusters(""),
            usize::MAX,
            Compression::None,
        )
        .expect("of any length");
    assert!(steps::take() < 10);
    assert_eq!(
        (again.hosts, again.fingerprint),
        (before.hosts, before.fingerprint)
    );
    assert_eq!(read(&registry, number, "").hosts, after.hosts);
    registry.assert_invariants();
}

#[test]
fn filters_that_select_the_same_instances_share_their_bytes() {
    let mut registry = registry(1 << 30);
    let service = fill(&mut registry, "s", 100);
    let (first, bytes) = (
        read(&registry, service, "c1"),
        registry.size().list_cache_bytes,
    );
    for number in 0..100 {
        assert_eq!(
            read(&registry, service, &format!("c1,other{number}"))
                .hosts
                .as_ptr(),
            first.hosts.as_ptr()
        );
    }
    assert!(
        registry.size().list_cache_bytes < bytes + first.hosts.len(),
        "and only a few filters are kept"
    );
}

#[test]
fn a_full_cache_evicts_a_service_that_was_not_read_again() {
    let mut registry = registry(14_000);
    let [hot, cold, new] = ["a", "b", "c"].map(|name| fill(&mut registry, name, 12));
    for service in [hot, cold, hot, new] {
        read(&registry, service, "");
    }
    assert_eq!(
        [hot, cold, new].map(|service| is_cached(&registry, service)),
        [true, false, true]
    );
    let huge = fill(&mut registry, "d", 100);
    let bytes = read(&registry, huge, "").hosts.len();
    assert!(
        is_cached(&registry, hot) && is_cached(&registry, new),
        "what never fits drives nothing out"
    );

    read(&registry, huge, "none");
    steps::take();
    read(&registry, huge, "none");
    assert!(steps::take() < 10, "its short lists are kept");

    let (service, view) = registry.shared(huge);
    let rejected = || {
        registry
            .views
            .encoded(
                Tick(0),
                (&service, &view),
                &clusters(""),
                bytes - 1,
                Compression::None,
            )
            .map(drop)
    };
    assert_eq!(rejected(), Err(ListTooLongError { bytes }));
    steps::take();
    assert_eq!(
        (rejected(), steps::take()),
        (Err(ListTooLongError { bytes }), 0),
        "its length is kept"
    );
    assert_eq!(read(&registry, huge, "").hosts.len(), bytes);
    registry.assert_invariants();
}

/// Once, bytes were counted twice when more filters were read at the same time than are kept.
#[test]
#[expect(clippy::disallowed_methods, reason = "it tests concurrent readers")]
fn nothing_is_counted_after_concurrent_readers_have_left() {
    let mut registry = registry(60_000);
    let services = ["a", "b", "c"].map(|name| fill(&mut registry, name, 40));
    let (registry, filters) = (&registry, limits::ENCODINGS_PER_SERVICE + 2);
    thread::scope(|scope| {
        for reader in 0..4 {
            scope.spawn(move || {
                for turn in reader..reader + 300 {
                    assert_eq!(
                        read(
                            registry,
                            services[turn / 50 % 3],
                            &format!("c{}", turn % filters)
                        )
                        .count,
                        4
                    );
                }
            });
        }
    });
    registry
        .views
        .forget_unread(Tick(limits::ENCODING_IDLE_MILLIS - 1));
    assert!(registry.size().list_cache_bytes > 0);
    registry
        .views
        .forget_unread(Tick(limits::ENCODING_IDLE_MILLIS));
    assert_eq!(registry.size().list_cache_bytes, 0);
}

#[test]
fn a_list_is_compressed_once_and_only_for_readers_that_accept_gzip() {
    let mut registry = registry(1 << 30);
    let [long, short] =
        [("long", 600), ("short", 1)].map(|(name, instances)| fill(&mut registry, name, instances));
    let compressed = |registry: &Registry, service, names| {
        let (service, view) = registry.shared(service);
        let list = registry.views.encoded(
            Tick(0),
            (&service, &view),
            &clusters(names),
            usize::MAX,
            Compression::Gzip,
        );
        list.expect("of any length").compressed
    };
    assert!(read(&registry, long, "").compressed.is_none());
    let bytes = registry.size().list_cache_bytes;
    let first = compressed(&registry, long, "").expect("long enough");
    assert!(registry.size().list_cache_bytes >= bytes + first.blocks().len());
    for same_instances in ["", "c0,c1,c2,c3,c4,c5,c6,c7,c8,c9"] {
        assert!(Arc::ptr_eq(
            &compressed(&registry, long, same_instances).expect("long enough"),
            &first
        ));
    }
    assert!(compressed(&registry, short, "").is_none());

    register(&mut registry, "long", 7, 2.0);
    let changed = read(&registry, long, "");
    assert!(changed.compressed.is_none());
    assert!(
        registry.size().list_cache_bytes > bytes + first.plain().len(),
        "the previous list is kept, and counted"
    );
    assert_eq!(
        compressed(&registry, long, "")
            .expect("long enough")
            .plain(),
        &changed.hosts
    );
    registry.assert_invariants();
}
