//! Callers that write and read through random nodes all the time, and record every answer.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use roster_chaos::linearizability::{Histories, RegisterOperation};
use roster_engine_test_support::Chance;
use tokio::{sync::oneshot, time::sleep};

use super::{
    machine::Machine,
    requests::{Answer, Call, OVERRIDES, Request},
    trace::Trace,
};

/// Number of callers. Each makes one request at a time. With more of them the linearizability check
/// takes much longer.
pub(super) const CALLERS: u64 = 5;
/// Number of registers of each kind: enough that few requests with an unknown outcome concern the
/// same one.
const INSTANCES: u16 = 16;
const OVERRIDDEN: u16 = 4;
/// The longest pause of a caller between two requests, in milliseconds.
const PAUSE: u64 = 60;
/// Every request must be answered within this time. It covers a strong read followed by a write.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(5_200);

/// What all callers share.
pub(super) struct Callers {
    machines: Mutex<Vec<Arc<Mutex<Machine>>>>,
    pub(super) histories: Histories<u16>,
    trace: Trace,
    versions: AtomicU64,
    pub(super) stop: AtomicBool,
    /// For each acknowledged write: when it was requested, and when it was acknowledged.
    done: Mutex<Vec<(Duration, Duration)>>,
    pub(super) unknown: AtomicUsize,
}

pub(super) fn registers() -> impl Iterator<Item = u16> {
    (1..=INSTANCES).chain(OVERRIDES..OVERRIDES + OVERRIDDEN)
}

impl Callers {
    pub(super) fn new(trace: Trace) -> Arc<Self> {
        Arc::new(Self {
            machines: Mutex::default(),
            histories: Histories::default(),
            trace,
            versions: AtomicU64::new(1),
            stop: AtomicBool::new(false),
            done: Mutex::default(),
            unknown: AtomicUsize::new(0),
        })
    }

    /// Sets the nodes that callers use.
    pub(super) fn set_machines(&self, machines: &[Arc<Mutex<Machine>>]) {
        *self.machines.lock() = machines.to_vec();
    }

    pub(super) fn writes(&self) -> usize {
        self.done.lock().len()
    }

    /// When the first write was acknowledged that was requested after `moment`.
    pub(super) fn first_write_after(&self, moment: Duration) -> Option<Duration> {
        self.done
            .lock()
            .iter()
            .find(|(asked, _)| *asked > moment)
            .map(|(_, acknowledged)| *acknowledged)
    }

    pub(super) async fn call(self: Arc<Self>, mut chance: Chance) {
        let mut caller = self.histories.caller();
        while !self.stop.load(Relaxed) {
            sleep(Duration::from_millis(chance.within(1, PAUSE))).await;
            let key = registers()
                .nth(chance.index(registers().count()))
                .expect("one of them");
            let operation = match chance.below(10) {
                0..=4 => RegisterOperation::Put(self.versions.fetch_add(1, Relaxed)),
                5..=6 if key < OVERRIDES => RegisterOperation::Delete,
                _ => RegisterOperation::Read(None),
            };
            let node = {
                let machines = self.machines.lock();
                let machine = machines[chance.index(machines.len())].lock();
                machine
                    .requests
                    .clone()
                    .map(|requests| (requests, machine.name.clone()))
            };
            let Some((requests, name)) = node else {
                continue;
            };
            let (answer, answered) = oneshot::channel();
            self.histories.called(key, caller, operation);
            let asked = self.trace.now();
            let request = match operation {
                RegisterOperation::Put(version) => Request::Put(key, version),
                RegisterOperation::Delete => Request::Delete(key),
                RegisterOperation::Read(_) => Request::Read(key),
            };
            let answer = match requests.try_send(Call { request, answer }) {
                Ok(()) => answered
                    .await
                    .unwrap_or_else(|_| Answer::Unknown("the node ended".into())),
                Err(_) => Answer::NotDone("the node ended".into()),
            };
            self.trace.note(&format!(
                "caller {caller} asked {name} for {key} {operation:?}: {answer:?}"
            ));
            assert!(
                self.trace.now() - asked < ANSWER_TIMEOUT,
                "{name} answered too late"
            );
            if !self.record(caller, key, operation, &answer, asked) {
                caller = self.histories.caller();
            }
        }
    }

    /// Records an answer. Returns false if the outcome of the request is unknown.
    fn record(
        &self,
        caller: usize,
        key: u16,
        operation: RegisterOperation,
        answer: &Answer,
        asked: Duration,
    ) -> bool {
        match (answer, operation) {
            (Answer::Seen(seen), _) => {
                self.histories
                    .answered(key, caller, RegisterOperation::Read(*seen));
            }
            (Answer::Done, _) => {
                self.histories.answered(key, caller, operation);
                self.done.lock().push((asked, self.trace.now()));
            }
            // "Nothing changed" is a promise, so such a write counts as never made. A failed read
            // has no effect either.
            (Answer::NotDone(_), _) | (Answer::Unknown(_), RegisterOperation::Read(_)) => {
                self.histories.take_back(key, caller);
            }
            (Answer::Unknown(_), _) => {
                self.unknown.fetch_add(1, Relaxed);
                return false;
            }
        }
        true
    }

    /// Records what a register contains at the end.
    pub(super) fn record_final(&self, key: u16, seen: Option<u64>) {
        let caller = self.histories.caller();
        self.histories
            .called(key, caller, RegisterOperation::Read(None));
        self.histories
            .answered(key, caller, RegisterOperation::Read(seen));
    }
}
