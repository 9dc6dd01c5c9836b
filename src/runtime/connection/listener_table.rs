//! Which content of which config each listener has, for operators. Connections and long polls are both here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_model::{ConfigKey, Recipient};
use tokio::{task::AbortHandle, time::Instant};

/// How long a client stays in the table after its long poll was told of a change. It reads the config before it polls again.
const BETWEEN_POLLS: Duration = Duration::from_secs(10);
/// The most configs of all such clients.
const CONFIGS_BETWEEN_POLLS: usize = 100_000;
/// The digits of an MD5. Clients may send any text.
const MD5_BYTES: usize = 32;

/// A client that listens to configs.
#[derive(Clone, Debug, Default)]
pub struct ListeningClient {
    /// The address and the tag, which decide whether the client gets a gray release.
    pub recipient: Recipient,
    /// The SDK with its version.
    pub agent: CompactString,
    /// The application. May be empty.
    pub app: CompactString,
}

/// A client and a config that it listens to. `ConfigListener` in `proto/operator.proto` explains the fields.
#[expect(missing_docs, reason = "described above")]
pub struct HeldContent {
    pub client: Arc<ListeningClient>,
    pub key: Arc<ConfigKey>,
    pub md5: CompactString,
    pub answer_age: Option<Duration>,
    pub arrived: bool,
    pub age: Duration,
}

#[derive(Debug)]
struct ListenerRecord {
    client: Arc<ListeningClient>,
    keys: BTreeSet<Arc<ConfigKey>>,
    since: Instant,
    arrived: bool,
}

/// The address of a listener, and a number.
type ListenerId = (CompactString, u64);

/// All listeners of this node.
#[derive(Debug, Default)]
pub struct ListenerTable(Mutex<ListenerIndex>);

#[derive(Debug, Default)]
struct ListenerIndex {
    listeners: BTreeMap<ListenerId, ListenerRecord>,
    md5s: BTreeMap<(Arc<ConfigKey>, ListenerId), CompactString>,
    /// Long polls that were told of a change, each with that time and the task that ends it.
    answered: BTreeMap<ListenerId, (Instant, AbortHandle)>,
    /// The configs of all of them.
    answered_configs: usize,
    last_number: u64,
}

/// The entry of one listener. Dropping it removes the entry.
#[derive(Debug)]
pub struct ListenerEntry {
    table: Arc<ListenerTable>,
    id: ListenerId,
}

fn ids_at(address: &str) -> std::ops::RangeInclusive<ListenerId> {
    (address.into(), 0)..=(address.into(), u64::MAX)
}

fn cut(md5: &str) -> CompactString {
    md5[..md5.floor_char_boundary(MD5_BYTES)].into()
}

impl ListenerTable {
    /// Adds a client that listens to nothing yet.
    pub fn add(self: &Arc<Self>, client: ListeningClient) -> ListenerEntry {
        let mut index = self.0.lock();
        index.last_number += 1;
        let id = (client.recipient.address.clone(), index.last_number);
        let row =
            ListenerRecord { client: Arc::new(client), keys: BTreeSet::new(), since: Instant::now(), arrived: false };
        index.listeners.insert(id.clone(), row);
        ListenerEntry { table: self.clone(), id }
    }

    /// The listeners of a config.
    pub fn of_config(&self, key: &ConfigKey) -> Vec<HeldContent> {
        let index = self.0.lock();
        let all = index.md5s.range((Arc::new(key.clone()), ListenerId::default())..);
        let all = all.take_while(|((of, _), _)| **of == *key);
        all.map(|((key, id), _)| index.held(key, id)).collect()
    }

    /// The listeners at an address.
    pub fn at_address(&self, address: &str) -> Vec<HeldContent> {
        let index = &*self.0.lock();
        index
            .listeners
            .range(ids_at(address))
            .flat_map(|(id, row)| row.keys.iter().map(|key| index.held(key, id)))
            .collect()
    }
}

impl ListenerIndex {
    fn held(&self, key: &Arc<ConfigKey>, id: &ListenerId) -> HeldContent {
        let row = &self.listeners[id];
        HeldContent {
            client: row.client.clone(),
            key: key.clone(),
            md5: self.md5s[&(key.clone(), id.clone())].clone(),
            answer_age: self.answered.get(id).map(|(at, _)| at.elapsed()),
            arrived: row.arrived,
            age: row.since.elapsed(),
        }
    }

    fn remove(&mut self, id: &ListenerId) {
        let Some(ListenerRecord { keys, .. }) = self.listeners.remove(id) else { return };
        if let Some((_, task)) = self.answered.remove(id) {
            self.answered_configs -= keys.len();
            task.abort();
        }
        for key in keys {
            self.md5s.remove(&(key, id.clone()));
        }
    }
}

impl ListenerEntry {
    /// The client listens to a config, and has the content with this MD5.
    pub fn listen(&self, key: &ConfigKey, md5: &str) {
        let index = &mut *self.table.0.lock();
        let Some(ListenerRecord { keys, .. }) = index.listeners.get_mut(&self.id) else { return };
        let key = Arc::new(key.clone());
        // All listeners of a config share its name.
        let known = index.md5s.range((key.clone(), ListenerId::default())..).next().map(|((known, _), _)| known);
        let key = known.filter(|known| **known == key).cloned().unwrap_or(key);
        keys.insert(key.clone());
        index.md5s.insert((key, self.id.clone()), cut(md5));
    }

    /// The client was given the content with this MD5. Some SDKs do not say so for minutes.
    pub fn given(&self, key: &ConfigKey, md5: &str) {
        if let Some(held) = self.table.0.lock().md5s.get_mut(&(Arc::new(key.clone()), self.id.clone())) {
            *held = cut(md5);
        }
    }

    /// The client does not listen to a config any more.
    pub fn unlisten(&self, key: &ConfigKey) {
        let index = &mut *self.table.0.lock();
        if let Some(key) = index.listeners.get_mut(&self.id).and_then(|row| row.keys.take(key)) {
            index.md5s.remove(&(key, self.id.clone()));
        }
    }

    /// This long poll was told of a change. It stays until its client polls again, so that nobody takes the client for up to date.
    pub fn keep_until_next_poll(self) {
        let (table, id) = (self.table.clone(), self.id.clone());
        let task = tokio::spawn(async move {
            tokio::time::sleep(BETWEEN_POLLS).await;
            drop(self);
        });
        let mut index = table.0.lock();
        match index.listeners.get(&id).map(|row| index.answered_configs + row.keys.len()) {
            Some(count) if count <= CONFIGS_BETWEEN_POLLS => {
                index.answered_configs = count;
                index.answered.insert(id, (Instant::now(), task.abort_handle()));
            }
            _ => task.abort(),
        }
    }

    /// This long poll takes the place of one from the same address, with one of the same configs, that was told of a change.
    pub fn replace_last_poll(&self) {
        let mut index = self.table.0.lock();
        let keys = |id| &index.listeners[id].keys;
        let last =
            index.answered.range(ids_at(&self.id.0)).map(|(id, _)| id).find(|id| !keys(id).is_disjoint(keys(&self.id)));
        if let Some(last) = last.cloned() {
            index.remove(&last);
        } else if let Some(row) = index.listeners.get_mut(&self.id) {
            row.arrived = true;
        }
    }
}

impl Drop for ListenerEntry {
    fn drop(&mut self) {
        self.table.0.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_is_listed_between_two_polls_and_not_after_its_last() {
        let (table, key) = (Arc::new(ListenerTable::default()), ConfigKey::new("", "", "a").expect("legal"));
        let poll = |md5| {
            let entry = table.add(ListeningClient::default());
            entry.listen(&key, md5);
            entry.replace_last_poll();
            entry
        };
        let held = || table.of_config(&key).into_iter().map(|held| held.md5).collect::<Vec<_>>();
        [poll("old"), poll("old")].into_iter().for_each(ListenerEntry::keep_until_next_poll);
        let next = poll("new");
        assert_eq!(held(), ["old", "new"]);
        tokio::time::sleep(2 * BETWEEN_POLLS).await;
        assert_eq!((held(), table.at_address("").len()), (vec!["new".into()], 1));
        drop(next);
        let index = table.0.lock();
        assert!(index.listeners.is_empty() && index.md5s.is_empty() && index.answered.is_empty());
    }
}
