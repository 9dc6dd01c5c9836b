//! The lists that the clients of the fleet hold, and what is wrong with them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use parking_lot::{Mutex, RwLock};
use roster_chaos::client::{CallCounters, ListedService};

/// The numbers of the running clients, by the service that they publish. An instance has the number of its client as
/// its version.
#[derive(Default)]
pub(super) struct RunningClients(pub(super) RwLock<BTreeMap<CompactString, BTreeSet<u32>>>);

/// The lists of one client. They stay when it reconnects.
pub(super) struct HeldLists {
    /// The stamp and the sorted instances, by service.
    lists: Mutex<BTreeMap<CompactString, (i64, Vec<u32>)>>,
    running: Arc<RunningClients>,
    tally: Arc<CallCounters>,
}

impl HeldLists {
    pub(super) fn new(running: Arc<RunningClients>, tally: Arc<CallCounters>) -> Self {
        Self { lists: Mutex::default(), running, tally }
    }

    /// Stores a received list if it is newer than the held one, as SDKs do. Counts a wrong answer if the instance of a
    /// running client has vanished from it.
    pub(super) fn offer(&self, offered: &ListedService) {
        let numbers = offered.hosts.iter().map(|host| host.metadata.version.parse().unwrap_or(u32::MAX));
        let mut numbers: Vec<u32> = numbers.collect();
        numbers.sort_unstable();
        let mut lists = self.lists.lock();
        let (stamp, held) = lists.entry(offered.name.clone()).or_default();
        if offered.last_ref_time <= *stamp {
            return;
        }
        let runs = |number: &&u32| self.running.0.read().get(&offered.name).is_some_and(|all| all.contains(number));
        if let Some(missing) = held.iter().filter(|number| numbers.binary_search(number).is_err()).find(runs) {
            self.tally.wrong(&format!("{}: the instance of the running client {missing} vanished", offered.name));
        }
        *stamp = offered.last_ref_time;
        *held = numbers;
    }

    /// The first service whose held list does not have exactly the instances of the running clients. `None` if all
    /// lists are right.
    pub(super) fn outdated(&self) -> Option<CompactString> {
        let lists = self.lists.lock();
        let running = self.running.0.read();
        let differs = |name, held: &Vec<u32>| !running.get(name).into_iter().flatten().eq(held);
        lists.iter().find(|(name, (_, held))| differs(*name, held)).map(|(name, _)| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use roster_chaos::client::ClientInstance;

    use super::*;

    fn list(last_ref_time: i64, numbers: &[u64]) -> ListedService {
        let hosts = numbers.iter().map(|number| ClientInstance::new(0, 80, *number).host()).collect();
        ListedService { name: "s".into(), last_ref_time, hosts }
    }

    #[test]
    fn late_lists_are_outdated_and_lost_instances_are_wrong() {
        let (running, tally) = (Arc::new(RunningClients::default()), Arc::new(CallCounters::default()));
        running.0.write().insert("s".into(), [1, 2].into());
        let held = HeldLists::new(running, tally.clone());
        held.offer(&list(1, &[1, 3]));
        assert_eq!(held.outdated().as_deref(), Some("s"));
        held.offer(&list(3, &[2, 1]));
        held.offer(&list(2, &[]));
        assert_eq!((held.outdated(), tally.failures()), (None, (0, 0, 0)));
        held.offer(&list(4, &[2]));
        assert_eq!(tally.failures(), (0, 1, 0));
    }
}
