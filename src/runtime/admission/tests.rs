//! Admission control on a worker that is really saturated. Waits are counted in polls, so the speed
//! of the machine does not matter.

use tokio::task::JoinSet;

use super::*;

const FLOODING_JOBS: u64 = 200;

/// Uses a millisecond of CPU time in each poll, and never ends.
struct FloodJob {
    polls: Arc<AtomicU64>,
}

impl Job for FloodJob {
    type Output = ();

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let end = thread_cpu_time() + Duration::from_millis(1);
        while thread_cpu_time() < end {}
        self.polls.fetch_add(1, Relaxed);
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn enqueue(&mut self) -> SliceRequest {
        SliceRequest {
            class: TrafficClass::Bulk,
            quota_key: QuotaKey::User("flood".into()),
            penalty: Duration::ZERO,
        }
    }
}

#[tokio::test]
async fn neither_the_tasks_of_the_node_nor_other_callers_wait_for_a_whole_flood() {
    let (admission, polls) = (Arc::<Admission>::default(), Arc::<AtomicU64>::default());
    let mut flood = JoinSet::new();
    for _ in 0..FLOODING_JOBS {
        let (admission, mut job) = (
            admission.clone(),
            FloodJob {
                polls: polls.clone(),
            },
        );
        flood.spawn(async move { admission.run(&mut job).await });
    }
    while polls.load(Relaxed) < 2 * FLOODING_JOBS {
        tokio::task::yield_now().await;
    }
    assert!(admission.is_saturated());

    let before = polls.load(Relaxed);
    tokio::spawn(async {}).await.expect("a task of the node");
    admission
        .handshake(QuotaKey::User("other".into()), async {})
        .await;
    let waited = polls.load(Relaxed) - before;
    assert!(
        waited < FLOODING_JOBS / 10,
        "{waited} polls of the flood came first"
    );
}

#[tokio::test(start_paused = true)]
async fn the_run_queue_is_slow_only_while_the_marker_waits_in_it() {
    let admission = Admission::default();
    let sample_period = Duration::from_millis(BUSY_MILLIS);
    for _ in 0..10 {
        assert!(!admission.is_run_queue_slow());
        assert!(
            admission.is_run_queue_slow(),
            "the marker has had no time slice yet"
        );
        sleep(sample_period).await;
    }
}
