//! Measures the operations of a node without sockets: registrations, reads, encoded lists and pushes.
//!
//! `cargo bench --features microbench --bench registry`

mod cluster;

use std::{cell::RefCell, hint::black_box};

use bytes::Bytes;
use cluster::{INSTANCES, SERVICES, instance, service};
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput};
use roster::{
    engine::{
        node::{Input, Membership, Node, NodeSettings, Output, Reply, WriteOperation},
        push, registry,
        registry::Selection,
    },
    model::{Attributes, ClientId, CloseReason, NodeId, Now, Published, Tick},
    ops::search::{SearchIndex, SearchQuery},
    wire::EncodedList,
};

const NOW: Now = Now { tick: Tick(0), wall: 1_700_000_000_000 };

/// A node that pushes without delay. `encodings` is the size of its cache for encoded lists, in bytes.
fn settings(encodings: usize) -> NodeSettings {
    NodeSettings {
        registry: registry::RegistryLimits {
            empty_service_expiry: 60_000,
            encodings,
            client: 64 << 20,
            metadata: 64 << 10,
        },
        push: push::PushSettings {
            window: 0,
            window_max: 0,
            storm_bytes: u64::MAX,
            ack_timeout: 5_000,
            retry: 1_000,
            retry_max: 30_000,
        },
        ..NodeSettings::DEFAULT
    }
}

const CACHE_BYTES: usize = 64 << 20;
const NO_CACHE: usize = 0;

fn handle(node: &mut Node, input: Input) -> Reply {
    node.handle(NOW, input).expect("the client is there")
}

/// The client that publishes instance number `number` of a service.
fn client(service: usize, number: usize) -> ClientId {
    format!("1700000000000_10.{}.{}.{number}_40123", service / 250, service % 250).as_str().into()
}

fn register(service: usize, number: usize, version: u64) -> Input {
    let content = Published::One(instance(service, number, version));
    Input::write(client(service, number), cluster::service(service), WriteOperation::Register(content))
}

fn query(node: &Node, service: usize) -> EncodedList {
    let service = cluster::service(service);
    node.reader().query(NOW, &service, Selection::default(), usize::MAX).expect("nothing to refuse")
}

/// A node with all instances of the example registry.
fn filled(encodings: usize) -> Node {
    let mut node = Node::new(settings(encodings), Membership::alone(NodeId(1), "n1:8848"), NOW, 0);
    handle(&mut node, Input::CeilingStored(u64::MAX / 2));
    for service in 0..SERVICES {
        for number in 0..INSTANCES {
            handle(&mut node, Input::Connect(client(service, number), Attributes::default()));
            handle(&mut node, register(service, number, 0));
        }
    }
    node
}

/// One page of a search, with few and many services. The times should hardly differ.
fn searches(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("search");
    for services in [1_000, 100_000] {
        let mut node = Node::new(settings(NO_CACHE), Membership::alone(NodeId(1), "n1:8848"), NOW, 0);
        handle(&mut node, Input::CeilingStored(u64::MAX / 2));
        for service in 0..services {
            handle(&mut node, Input::Connect(client(service, 0), Attributes::default()));
            handle(&mut node, register(service, 0, 0));
        }
        let mut search = SearchIndex::new(true);
        search.follow(node.reader().views());
        let name = cluster::service(700).name;
        for text in ["", "s", &name, "10.0"] {
            let query = SearchQuery { text: text.to_owned(), size: 50, ..SearchQuery::default() };
            group.bench_function(BenchmarkId::new(format!("'{text}'"), services), |bencher| {
                bencher.iter(|| search.find(black_box(&query), |_| true));
            });
        }
    }
    group.finish();
}

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    writes(&mut criterion);
    searches(&mut criterion);
    heartbeats(&mut criterion);
    reads(&mut criterion);
    views(&mut criterion);
    large_list(&mut criterion);
    pushes(&mut criterion);
    criterion.final_summary();
}

fn writes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("write");
    let mut node = filled(CACHE_BYTES);
    let (subject, mut version) = (SERVICES / 2, 0);
    group.bench_function("register and deregister", |bencher| {
        bencher.iter(|| {
            handle(&mut node, Input::write(client(subject, 0), service(subject), WriteOperation::Deregister));
            handle(&mut node, register(subject, 0, 0))
        });
    });
    group.bench_function("register the same again", |bencher| {
        bencher.iter(|| handle(&mut node, register(subject, 1, 0)));
    });
    group.bench_function("register another content", |bencher| {
        bencher.iter(|| {
            version += 1;
            handle(&mut node, register(subject, 1, version))
        });
    });
    group.bench_function("connect and disconnect with one instance", |bencher| {
        bencher.iter(|| {
            handle(&mut node, Input::Disconnect(client(subject, 2), CloseReason::TransportEnded));
            handle(&mut node, Input::Connect(client(subject, 2), Attributes::default()));
            handle(&mut node, register(subject, 2, 0))
        });
    });
    group.finish();
}

/// Ten thousand instances send heartbeats in turn, and nothing changes.
fn heartbeats(criterion: &mut Criterion) {
    let mut node = Node::new(settings(CACHE_BYTES), Membership::alone(NodeId(1), "n1:8848"), NOW, 0);
    handle(&mut node, Input::CeilingStored(u64::MAX / 2));
    let numbers: Vec<(ClientId, usize, usize)> = (0..10_000 / INSTANCES)
        .flat_map(|service| (0..INSTANCES).map(move |number| (service, number)))
        .map(|(service, number)| (ClientId::address(&format!("10.1.{service}.{number}"), 8080), service, number))
        .collect();
    for (client, at, number) in &numbers {
        let instance = Box::new(instance(*at, *number, 0));
        handle(&mut node, Input::write(client.clone(), service(*at), WriteOperation::RegisterBeating(instance)));
    }
    let services: Vec<_> = (0..10_000 / INSTANCES).map(service).collect();
    let mut turn = numbers.iter().cycle();
    criterion.bench_function("beat", |bencher| {
        bencher.iter(|| {
            let (client, at, _) = turn.next().expect("a cycle");
            handle(&mut node, Input::write(client.clone(), services[*at].clone(), WriteOperation::Beat(None)))
        });
    });
}

fn reads(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("read");
    let node = filled(CACHE_BYTES);
    group.bench_function("query an encoded list", |bencher| {
        bencher.iter(|| query(&node, black_box(SERVICES / 2)));
    });
    group.bench_function("query a service nobody knows", |bencher| {
        bencher.iter(|| query(&node, black_box(SERVICES)));
    });
    group.bench_function("list the first names of a group", |bencher| {
        let group = service(0);
        bencher.iter(|| node.reader().complete().expect("it is").names(&group, 1, 1_000));
    });
    group.finish();
}

/// Builds and encodes a list that is not cached.
fn views(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("build and encode a view");
    for hosts in [INSTANCES, 10 * INSTANCES] {
        let mut node = filled(NO_CACHE);
        for number in INSTANCES..hosts {
            handle(&mut node, Input::Connect(client(0, number), Attributes::default()));
            handle(&mut node, register(0, number, 0));
        }
        group.throughput(Throughput::Elements(hosts as u64));
        group.bench_function(BenchmarkId::from_parameter(hosts), |bencher| {
            bencher.iter(|| query(&node, black_box(0)));
        });
    }
    group.finish();
}

/// The list of 2,000 instances after one of them changed. It should take no longer than two copies.
fn large_list(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("large list");
    let (node, mut version) = (RefCell::new(filled(CACHE_BYTES)), 0);
    let register = |number: usize, version| {
        let content = Published::One(instance(number / 100, number % 100, version));
        let client = ClientId::address("large", number as u16);
        handle(&mut node.borrow_mut(), Input::write(client, service(0), WriteOperation::Register(content)));
    };
    (0..2_000).for_each(|number| register(number, 0));
    let mut list = query(&node.borrow(), 0).hosts;
    group.bench_function("copy", |bencher| bencher.iter(|| list = Bytes::copy_from_slice(&list)));
    group.bench_function("follow a change", |bencher| {
        let change = || {
            version += 1;
            register(1_000, version);
        };
        bencher.iter_batched(change, |()| drop(query(&node.borrow(), 0)), BatchSize::PerIteration);
    });
    group.finish();
}

/// One change, until all subscribers have acknowledged it.
fn pushes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("change, push and ack");
    for subscribers in [1, 100] {
        let mut node = filled(CACHE_BYTES);
        for number in 0..subscribers {
            let client: ClientId = format!("subscriber-{number}").as_str().into();
            handle(&mut node, Input::Connect(client.clone(), Attributes::default()));
            handle(&mut node, Input::Subscribe { client, service: service(0), clusters: "".into(), app: "".into() });
        }
        settle(&mut node);
        let mut version = 0;
        group.throughput(Throughput::Elements(subscribers));
        group.bench_function(BenchmarkId::new("subscribers", subscribers), |bencher| {
            bencher.iter(|| {
                version += 1;
                handle(&mut node, register(0, 0, version));
                assert_eq!(settle(&mut node), subscribers, "one push to each");
            });
        });
    }
    group.finish();
}

/// Creates and acknowledges all pushes that are due, and returns their number.
fn settle(node: &mut Node) -> u64 {
    let (mut outputs, mut count) = (Vec::new(), 0);
    loop {
        node.poll(NOW, &mut outputs);
        if outputs.is_empty() {
            return count;
        }
        for output in outputs.drain(..) {
            let push = match output {
                Output::Encode(task) => {
                    handle(node, node.reader().encode(NOW.tick, task));
                    continue;
                }
                Output::Push(push) => push,
                _ => panic!("the lists are small"),
            };
            count += 1;
            handle(node, Input::Acked { client: push.client, push: Some(push.number), success: true });
        }
    }
}
