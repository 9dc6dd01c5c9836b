//! Searches in a registry that changes, compared with a look at every service.

use std::collections::BTreeSet;

use roster_engine::registry::{Registry, RegistryLimits};
use roster_engine_test_support::newest_publication;
use roster_model::{Instance, Published};

use super::*;

const GROUPS: [&str; 2] = ["", "billing"];
const NAMES: [&str; 6] = [
    "orders",
    "order-archive",
    "com.acme.OrderService",
    "OldOrders",
    "users",
    "user_orders",
];
/// What the random queries search for.
const WORDS: [&str; 10] = [
    "",
    "order",
    "ORDERS",
    "service",
    "acme.ord",
    "10.0.0.1",
    "10.0.0.1:80",
    "zone=b",
    "b2",
    "none",
];

fn registry() -> Registry {
    Registry::new(RegistryLimits {
        empty_service_retention: 1,
        encodings: 0,
        client: usize::MAX,
        metadata: 0,
    })
}

fn instance(chance: &mut fastrand::Rng) -> Instance {
    let pairs = [
        ("zone", ["a", "b", "B2"][chance.usize(..3)]),
        ("version", ["1.0", "2.0"][chance.usize(..2)]),
    ];
    Instance {
        ip: format!("10.0.0.{}", chance.u8(1..20)).into(),
        port: 80,
        healthy: chance.bool(),
        enabled: chance.u8(..4) > 0,
        weight: f64::from(chance.u8(..4)),
        metadata: pairs
            .into_iter()
            .map(|(key, value)| (key.into(), value.into()))
            .collect(),
        ..Instance::default()
    }
}

/// All pages of a search.
fn all(search: &SearchIndex, query: &SearchQuery) -> Vec<SearchHit> {
    let (mut query, mut found) = (query.clone(), Vec::new());
    loop {
        let page = search.find(&query, |_| true).expect("a known place");
        assert!(page.found.len() <= query.limit);
        assert!(
            query.after.is_none() || !page.found.is_empty(),
            "the last page had a cursor: {query:?}"
        );
        found.extend(page.found);
        query.after = page.next;
        if query.after.is_none() {
            return found;
        }
    }
}

/// What a search should find, from the registry itself.
fn expected(views: &Views, query: &SearchQuery) -> BTreeSet<Arc<ServiceKey>> {
    let matches = |service: &Arc<ServiceKey>| {
        let view = views.find(service).expect("listed").view();
        let instances: Vec<Instance> = view
            .visible()
            .map(|(_, instance)| instance.into_owned())
            .collect();
        let mut texts = terms::of_name(service);
        texts.extend(
            instances
                .iter()
                .flat_map(|instance| terms::of_instance(&address(instance), instance)),
        );
        let has = |word: &str| {
            texts
                .iter()
                .any(|text| text.starts_with(&word.to_lowercase()))
        };
        let fails = !instances.is_empty() && !instances.iter().any(Instance::is_available);
        view.listed
            && query.text.split_whitespace().all(has)
            && (fails || !query.failing)
            && (instances.iter().any(|one| !one.healthy) || !query.unhealthy)
    };
    views
        .services(query.namespace.as_deref())
        .map(|service| service.key.clone())
        .filter(matches)
        .collect()
}

/// Replaces a few random publications, and updates the index.
fn change_randomly(registry: &mut Registry, search: &mut SearchIndex, rng: &mut fastrand::Rng) {
    for _ in 0..rng.usize(1..8) {
        let namespace = ["", "prod"][rng.usize(..2)];
        let service = ServiceKey::new(namespace, GROUPS[rng.usize(..2)], NAMES[rng.usize(..6)]);
        let count = rng.usize(0..4);
        let published = Published::Batch((0..count).map(|_| instance(rng)).collect());
        let client = format!("client{}", rng.u8(..3)).as_str().into();
        registry.replicate(
            &client,
            &service.expect("legal"),
            newest_publication(published),
        );
    }

    search.follow(registry.views());
}

fn random_query(rng: &mut fastrand::Rng) -> SearchQuery {
    SearchQuery {
        text: format!("{} {}", WORDS[rng.usize(..10)], WORDS[rng.usize(..10)]),
        namespace: [None, Some("public".into()), Some("prod".into())][rng.usize(..3)].clone(),
        failing: rng.u8(..4) == 0,
        unhealthy: rng.u8(..4) == 0,
        after: None,
        skipped: BTreeSet::new(),
        limit: rng.usize(1..5),
    }
}

#[test]
fn pages_have_each_service_that_matches_once_with_its_counts() {
    let (mut registry, mut search) = (registry(), SearchIndex::new(true));
    let mut rng = fastrand::Rng::with_seed(7);

    let mut total_hits = 0;
    for round in 0..300 {
        change_randomly(&mut registry, &mut search, &mut rng);
        let query = random_query(&mut rng);

        let hits = all(&search, &query);
        total_hits += hits.len();

        let names: BTreeSet<_> = hits.iter().map(|hit| hit.service.clone()).collect();
        assert_eq!(names.len(), hits.len(), "no service twice: {query:?}");
        assert_eq!(
            names,
            expected(registry.views(), &query),
            "round {round}: {query:?}"
        );

        for hit in hits {
            let service = registry.views().find(&hit.service).expect("listed");
            let summary = service.view().summary();
            assert_eq!(hit.instances, summary.instances, "{:?}", hit.service);
            assert_eq!(hit.healthy, summary.healthy, "{:?}", hit.service);
        }
    }

    assert!(
        total_hits > 500,
        "the searches find something: {total_hits}"
    );
}

#[test]
fn the_totals_are_the_sums_of_all_services() {
    let (mut registry, mut search) = (registry(), SearchIndex::new(true));
    let mut rng = fastrand::Rng::with_seed(7);
    for _ in 0..300 {
        change_randomly(&mut registry, &mut search, &mut rng);
    }

    let everything = SearchQuery {
        limit: 7,
        ..SearchQuery::default()
    };
    let hits = all(&search, &everything);
    let sum = |count: fn(&SearchHit) -> usize| hits.iter().map(count).sum::<usize>();
    let failing = hits
        .iter()
        .filter(|hit| hit.instances > 0 && hit.available == 0);

    let totals = search.totals(&|_| true);
    assert_eq!(totals.service_count, hits.len());
    assert_eq!(totals.instance_count, sum(|hit| hit.instances));
    assert_eq!(totals.healthy_count, sum(|hit| hit.healthy));
    assert_eq!(totals.failing_count, failing.count());
}

#[test]
fn a_request_looks_at_a_limited_number_of_entries() {
    let mut registry = registry();
    for number in 0..limits::SEARCHED + 10 {
        let service = ServiceKey::new("", "", &format!("s{number}")).expect("legal");
        let instance = Instance {
            ip: "10.0.0.1".into(),
            port: 80,
            ..Instance::default()
        };
        registry.replicate(
            &"a".into(),
            &service,
            newest_publication(Published::One(instance)),
        );
    }
    let mut search = SearchIndex::new(true);
    search.follow(registry.views());

    let query = SearchQuery {
        limit: 100,
        text: "s".into(),
        failing: true,
        ..SearchQuery::default()
    };
    let page = search.find(&query, |_| true).expect("the first page");
    assert!(
        page.found.is_empty() && page.next.is_some(),
        "the rest is on the next page"
    );

    let next = SearchQuery {
        after: page.next,
        ..query
    };
    assert_eq!(
        search.find(&next, |_| true),
        Ok(SearchPage::default()),
        "the last page"
    );

    assert_eq!(
        search.find(
            &SearchQuery {
                after: Some("s1".into()),
                ..next
            },
            |_| true
        ),
        Err(CursorError)
    );
}

#[test]
fn a_large_service_of_others_is_in_no_cursor_and_hides_nothing() {
    let (mut registry, mut search) = (registry(), SearchIndex::new(true));
    for (namespace, count) in [("others", limits::SEARCHED as u16 + 1), ("own", 1)] {
        let all = (0..count).map(|port| Instance {
            ip: "127.0.0.1".into(),
            port,
            ..Instance::default()
        });
        let service = ServiceKey::new(namespace, "", "orders").expect("legal");
        registry.replicate(
            &"client".into(),
            &service,
            newest_publication(Published::Batch(all.collect())),
        );
    }
    search.follow(registry.views());
    let query = SearchQuery {
        text: "127".into(),
        limit: 10,
        ..SearchQuery::default()
    };
    let page = search
        .find(&query, |service| service.namespace == "own")
        .expect("the first page");
    assert_eq!((page.found.len(), page.next), (1, None));
    let query = SearchQuery {
        skipped: ["others".into()].into(),
        ..query
    };
    assert_eq!(
        search.find(&query, |_| true).map(|page| page.found),
        Ok(page.found),
        "it is not looked at"
    );
}
