//! The lists that the clients of the fleet hold, and what is wrong with them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
};

use compact_str::CompactString;
use parking_lot::{Mutex, RwLock};
use roster_harness::client::{CallCounters, ListedService, ReceivedPush};
use xxhash_rust::xxh3::xxh3_128;

/// The cache of parsed lists is cleared when it has so many.
const CACHED_LISTS: usize = 50_000;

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

/// What the fleet checks of a list.
pub(super) struct OfferedList {
    name: CompactString,
    last_ref_time: i64,
    /// The sorted numbers of the clients whose instances are in the list.
    numbers: Arc<[u32]>,
}

impl From<ListedService> for OfferedList {
    fn from(list: ListedService) -> Self {
        // An instance carries the number of its client as its version.
        let mut numbers: Vec<u32> = list
            .hosts
            .iter()
            .map(|host| host.metadata.version.parse().unwrap_or(u32::MAX))
            .collect();
        numbers.sort_unstable();
        Self {
            name: list.name,
            last_ref_time: list.last_ref_time,
            numbers: numbers.into(),
        }
    }
}

/// Parses the pushes of all clients of a process, and each distinct array of instances only once.
#[derive(Default)]
pub(super) struct PushParser {
    /// The numbers of the clients in a list, by the hash of its JSON array.
    numbers: Mutex<HashMap<u128, Arc<[u32]>>>,
}

impl PushParser {
    /// Parses a push of Roster, in which the instances are the last field.
    pub(super) fn parse(&self, push: &ReceivedPush) -> serde_json::Result<OfferedList> {
        const KEY: &[u8] = br#""hosts":"#;
        let Some(key_start) = push.body.windows(KEY.len()).position(|bytes| bytes == KEY) else {
            return Ok(push.view()?.into());
        };
        let (head, hosts) = push.body.split_at(key_start + KEY.len());
        let hash = xxh3_128(hosts);

        let cached = self.numbers.lock().get(&hash).cloned();
        if let Some(numbers) = cached {
            // The head differs between subscribers, because it has the timestamp.
            let without_hosts = ReceivedPush {
                arrived: push.arrived,
                body: [head, b"[]}}"].concat().into(),
            };
            return Ok(OfferedList {
                numbers,
                ..without_hosts.view()?.into()
            });
        }

        let list = OfferedList::from(push.view()?);
        let mut cache = self.numbers.lock();
        if cache.len() >= CACHED_LISTS {
            cache.clear();
        }
        cache.insert(hash, list.numbers.clone());
        Ok(list)
    }
}

/// The newest list of one service that a client has received.
#[derive(Default)]
struct HeldList {
    last_ref_time: i64,
    /// See [`OfferedList::numbers`].
    numbers: Arc<[u32]>,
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
    pub(super) fn offer(&self, offered: OfferedList) {
        let mut lists = self.lists.lock();
        let held = lists.entry(offered.name.clone()).or_default();
        if offered.last_ref_time <= held.last_ref_time {
            return;
        }

        let vanished = self
            .running
            .find_vanished(&offered.name, &held.numbers, &offered.numbers);
        if let Some(missing) = vanished {
            self.tally.wrong(&format!(
                "{}: the instance of the running client {missing} vanished",
                offered.name
            ));
        }
        held.last_ref_time = offered.last_ref_time;
        held.numbers = offered.numbers;
    }

    /// The first service whose held list does not have exactly the instances of the running
    /// clients. `None` if all lists are right.
    pub(super) fn outdated(&self) -> Option<CompactString> {
        let lists = self.lists.lock();
        let running = self.running.by_service.read();
        let differs = |name, held: &[u32]| !running.get(name).into_iter().flatten().eq(held);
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

    fn list(last_ref_time: i64, numbers: &[u64]) -> OfferedList {
        let hosts = numbers
            .iter()
            .map(|number| ClientInstance::new(0, 80, *number).host())
            .collect();
        ListedService {
            name: "s".into(),
            last_ref_time,
            hosts,
        }
        .into()
    }

    #[test]
    fn pushes_share_their_instances_and_keep_their_own_timestamps() {
        let parser = PushParser::default();
        let parse = |time: i64, version: u32| {
            let head = format!(r#"{{"serviceInfo":{{"name":"s","lastRefTime":{time},"hosts":"#);
            let hosts = format!(r#"[{{"metadata":{{"version":"{version}"}}}}]"#);
            let push = ReceivedPush {
                arrived: std::time::Instant::now(),
                body: (head + &hosts + "}}").into(),
            };
            parser.parse(&push).unwrap()
        };

        let [first, same, other] = [parse(1, 7), parse(2, 7), parse(3, 8)];
        assert!(Arc::ptr_eq(&first.numbers, &same.numbers));
        assert_eq!((same.last_ref_time, &*same.numbers), (2, &[7][..]));
        assert_eq!((other.last_ref_time, &*other.numbers), (3, &[8][..]));
    }

    #[test]
    fn late_lists_are_outdated_and_lost_instances_are_wrong() {
        let (running, tally) = (
            Arc::new(RunningClients::default()),
            Arc::new(CallCounters::default()),
        );
        running.by_service.write().insert("s".into(), [1, 2].into());
        let held = HeldLists::new(running, tally.clone());
        held.offer(list(1, &[1, 3]));
        assert_eq!(held.outdated().as_deref(), Some("s"));
        held.offer(list(3, &[2, 1]));
        held.offer(list(2, &[]));
        assert_eq!((held.outdated(), tally.failures()), (None, (0, 0, 0)));
        held.offer(list(4, &[2]));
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
        HeldLists::new(running.clone(), tally.clone()).offer(list(1, &[1]));
        assert_eq!(tally.failures(), (0, 0, 0));
        HeldLists::new(running, tally.clone()).offer(list(1, &[2]));
        assert_eq!(tally.failures(), (0, 1, 0));
    }
}
