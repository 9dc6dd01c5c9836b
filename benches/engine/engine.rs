//! Short benchmarks of the engine. Run them with `cargo bench`, or some with `cargo bench -- push`.
//!
//! Each one asserts, outside the measured time, that its iterations have done their work.

mod driver;

use std::cell::RefCell;

use divan::Bencher;
use roster_engine::task::DelayedTasks;
use roster_model::Tick;

use crate::driver::{Driver, Pair, SETTINGS};

fn main() {
    divan::main();
}

/// Alternates between `prepare` and `measure`, and times only the latter. Returns the number of
/// iterations.
///
/// The benchmark needs `sample_size = 1`, because divan prepares all iterations of a sample before
/// it measures the first.
fn alternate<State, Prepared, Measured>(
    bencher: Bencher,
    state: &mut State,
    mut prepare: impl FnMut(&mut State) -> Prepared,
    mut measure: impl FnMut(&mut State, Prepared) -> Measured,
) -> u64 {
    let state = RefCell::new(state);
    let mut iterations = 0;

    bencher
        .with_inputs(|| {
            iterations += 1;
            prepare(&mut state.borrow_mut())
        })
        .bench_local_values(|prepared| measure(&mut state.borrow_mut(), prepared));
    iterations
}

/// A provider adds its instance to a service, which then has so many instances.
#[divan::bench(args = [10, 1_000, 10_000], sample_size = 1, sample_count = 10_000)]
fn registration(bencher: Bencher, instances: usize) {
    let mut driver = Driver::alone();
    let provider = &driver.add_providers(instances)[instances / 2];

    let prepare = |driver: &mut Driver| {
        // This also checks that the previous iteration has registered the instance.
        driver.deregister(provider);
        driver.advance(SETTINGS.push.window);
        driver.poll_until_idle();
        driver.registration(provider)
    };
    alternate(bencher, &mut driver, prepare, Driver::handle);

    assert_eq!(driver.query().count, instances);
}

/// A query for an unchanged service with so many instances, which the cache answers.
#[divan::bench(args = [10, 1_000, 10_000])]
fn query(bencher: Bencher, instances: usize) {
    let mut driver = Driver::alone();
    driver.add_providers(instances);
    let first = driver.query();
    assert_eq!(first.count, instances);

    bencher.bench_local(|| driver.query());

    // Only the cache can return the same buffer.
    assert_eq!(driver.query().hosts.as_ptr(), first.hosts.as_ptr());
}

/// The first query after one of so many instances has changed, which must encode the list.
#[divan::bench(args = [10, 1_000, 10_000], sample_size = 1, sample_count = 500)]
fn query_after_change(bencher: Bencher, instances: usize) {
    let mut driver = Driver::alone();
    let provider = &driver.add_providers(instances)[instances / 2];
    let mut previous = driver.query();
    assert_eq!(previous.count, instances);
    driver.register(provider);

    let prepare = |driver: &mut Driver| {
        // The cache still has the list of the previous iteration, which must have been a new one.
        let latest = driver.query();
        assert!(latest.hosts != previous.hosts);
        previous = latest;

        driver.advance(SETTINGS.push.window);
        driver.register(provider);
        driver.poll_until_idle();
    };
    alternate(bencher, &mut driver, prepare, |driver, ()| driver.query());

    assert!(driver.query().hosts != previous.hosts);
}

/// The list of a changed service with ten instances is encoded and pushed to so many subscribers,
/// and all of them acknowledge it.
#[divan::bench(args = [100, 1_000, 10_000], sample_size = 1, sample_count = 200)]
fn push(bencher: Bencher, subscribers: usize) {
    let mut driver = Driver::alone();
    let provider = &driver.add_providers(10)[0];
    driver.add_subscribers(subscribers);
    driver.poll_until_idle();
    let acked_before = driver.node.stats().pushes.acked;

    let prepare = |driver: &mut Driver| {
        // After the longest merge window, a change is pushed at once.
        driver.advance(SETTINGS.push.window_max);
        driver.register(provider);
    };
    let measure = |driver: &mut Driver, ()| driver.poll_until_idle();
    let iterations = alternate(bencher, &mut driver, prepare, measure);

    let acked = driver.node.stats().pushes.acked - acked_before;
    assert_eq!(acked, iterations * subscribers as u64);
}

/// A node merges one message in which another node sends so many changed publications.
#[divan::bench(args = [1, 16, 256], sample_size = 1, sample_count = 1_000)]
fn distro_merge(bencher: Bencher, publications: usize) {
    let mut pair = Pair::start();
    let providers = pair.owner.add_providers(publications);
    pair.run_for(SETTINGS.member.sync_window);
    let merged_before = pair.replica.node.stats().distro.taken;

    let prepare = |pair: &mut Pair| {
        // Heartbeats, digests and acks are exchanged here, so that only the changes remain.
        pair.run_for(SETTINGS.member.sync_window);
        for provider in &providers {
            pair.owner.register(provider);
        }

        let [sync] = pair
            .owner
            .poll_until_idle()
            .try_into()
            .expect("one message");
        sync
    };
    let measure = |pair: &mut Pair, sync| pair.replica.handle(sync);
    let iterations = alternate(bencher, &mut pair, prepare, measure);

    let merged = pair.replica.node.stats().distro.taken - merged_before;
    assert_eq!(merged, iterations * publications as u64);
}

/// One of so many waiting tasks comes due and is scheduled again, as the timeout of a heartbeat is.
#[divan::bench(args = [1_000, 10_000, 100_000], sample_size = 1_000)]
fn delayed_tasks(bencher: Bencher, waiting: u64) {
    // One task is due in each millisecond.
    let mut tasks = DelayedTasks::default();
    for key in 0..waiting {
        tasks.add(key, (), Tick(key));
    }

    let mut now = Tick(0);
    bencher.bench_local(|| {
        let (key, task) = tasks.pop_due(now).expect("a task is due");
        tasks.add(key, task, now + waiting);
        now = now + 1;
    });

    let remaining = std::iter::from_fn(|| tasks.pop_due(now + waiting)).count();
    assert_eq!(remaining as u64, waiting);
}
