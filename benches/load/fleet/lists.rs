//! The lists that the clients of the fleet hold, and what is wrong with them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
};

use compact_str::CompactString;
use parking_lot::{Mutex, RwLock};
use roster_harness::client::{CallCounters, ListedService};

/// The numbers of the running clients, by the service that they publish. An instance has the number
/// of its client as its version.
#[derive(Default)]
pub(super) struct RunningClients {
    pub(super) by_service: RwLock<BTreeMap<CompactString, BTreeSet<u32>>>,
    /// The clients with lower numbers were running when all lists were last right. So each later
    /// list must have them.
    settled_below: AtomicU32,
}

impl RunningClients {
    /// The first running client of `service` that the `offered` list lacks, although it is settled
    /// or in the `held` list. Both lists are sorted.
    fn find_vanished(&self, service: &str, held: &[u32], offered: &[u32]) -> Option<u32> {
        let running = self.by_service.read();
        let settled_below = self.settled_below.load(SeqCst);
        for number in running.get(service)? {
            let is_expected = *number < settled_below || held.binary_search(number).is_ok();
            if is_expected && offered.binary_search(number).is_err() {
                return Some(*number);
            }
        }
        None
    }

    /// Records that all lists have all running clients.
    pub(super) fn settle(&self) {
        let last = self
            .by_service
            .read()
            .values()
            .filter_map(BTreeSet::last)
            .max()
            .copied();
        self.settled_below
            .fetch_max(last.map_or(0, |last| last + 1), SeqCst);
    }
}

/// The sorted numbers of the clients whose instances are in `list`.
fn client_numbers(list: &ListedService) -> Vec<u32> {
    // An instance carries the number of its client as its version.
    let mut numbers: Vec<u32> = list
        .hosts
        .iter()
        .map(|host| host.metadata.version.parse().unwrap_or(u32::MAX))
        .collect();
    numbers.sort_unstable();
    numbers
}

/// The newest list of one service that a client has received.
#[derive(Default)]
struct HeldList {
    last_ref_time: i64,
    /// See [`client_numbers`].
    numbers: Vec<u32>,
}

/// The lists of one client. They stay when it reconnects.
pub(super) struct HeldLists {
    /// By service.
    lists: Mutex<BTreeMap<CompactString, HeldList>>,
    running: Arc<RunningClients>,
    tally: Arc<CallCounters>,
}

impl HeldLists {
    pub(super) fn new(running: Arc<RunningClients>, tally: Arc<CallCounters>) -> Self {
        Self {
            lists: Mutex::default(),
            running,
            tally,
        }
    }

    /// Stores a received list if it is newer than the held one, as SDKs do. Counts a wrong answer
    /// if the instance of a running client has vanished from it.
    pub(super) fn offer(&self, offered: &ListedService) {
        let numbers = client_numbers(offered);

        let mut lists = self.lists.lock();
        let held = lists.entry(offered.name.clone()).or_default();
        if offered.last_ref_time <= held.last_ref_time {
            return;
        }

        let vanished = self
            .running
            .find_vanished(&offered.name, &held.numbers, &numbers);
        if let Some(missing) = vanished {
            self.tally.wrong(&format!(
                "{}: the instance of the running client {missing} vanished",
                offered.name
            ));
        }
        held.last_ref_time = offered.last_ref_time;
        held.numbers = numbers;
    }

    /// The first service whose held list does not have exactly the instances of the running
    /// clients. `None` if all lists are right.
    pub(super) fn outdated(&self) -> Option<CompactString> {
        let lists = self.lists.lock();
        let running = self.running.by_service.read();
        let differs = |name, held: &Vec<u32>| !running.get(name).into_iter().flatten().eq(held);
        lists
            .iter()
            .find(|(name, held)| differs(*name, &held.numbers))
            .map(|(name, _)| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use roster_harness::client::ClientInstance;

    use super::*;

    fn list(last_ref_time: i64, numbers: &[u64]) -> ListedService {
        let hosts = numbers
            .iter()
            .map(|number| ClientInstance::new(0, 80, *number).host())
            .collect();
        ListedService {
            name: "s".into(),
            last_ref_time,
            hosts,
        }
    }

    #[test]
    fn late_lists_are_outdated_and_lost_instances_are_wrong() {
        let (running, tally) = (
            Arc::new(RunningClients::default()),
            Arc::new(CallCounters::default()),
        );
        running.by_service.write().insert("s".into(), [1, 2].into());
        let held = HeldLists::new(running, tally.clone());
        held.offer(&list(1, &[1, 3]));
        assert_eq!(held.outdated().as_deref(), Some("s"));
        held.offer(&list(3, &[2, 1]));
        held.offer(&list(2, &[]));
        assert_eq!((held.outdated(), tally.failures()), (None, (0, 0, 0)));
        held.offer(&list(4, &[2]));
        assert_eq!(tally.failures(), (0, 1, 0));
    }

    #[test]
    fn a_first_list_must_have_the_instances_that_were_settled() {
        let (running, tally) = (
            Arc::new(RunningClients::default()),
            Arc::new(CallCounters::default()),
        );
        running.by_service.write().insert("s".into(), [1].into());
        running.settle();
        running.by_service.write().insert("s".into(), [1, 2].into());
        HeldLists::new(running.clone(), tally.clone()).offer(&list(1, &[1]));
        assert_eq!(tally.failures(), (0, 0, 0));
        HeldLists::new(running, tally.clone()).offer(&list(1, &[2]));
        assert_eq!(tally.failures(), (0, 1, 0));
    }
}
