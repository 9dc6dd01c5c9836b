//! Start-time fair queuing (Goyal, Vin and Cheng 1996), for work whose cost is known only
//! afterwards.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    time::Duration,
};

/// A queue for each key. The key that has used the least time goes next. An idle key saves up no
/// credit.
///
/// The items of one key are ordered as in weighted fair queuing: an item with a `penalty` goes
/// behind those that come later, until the others have got that much time each.
pub(super) struct FlowQueue<K, T> {
    flows: HashMap<K, Flow<T>>,
    /// The keys with waiting items, by their tags.
    order: BTreeMap<StartTag, K>,
    virtual_time: Duration,
    last_number: u64,
}

/// The time that a flow has used, and a number that orders equal times by arrival.
type StartTag = (Duration, u64);

struct Flow<T> {
    tag: StartTag,
    /// The time that an item would have got by now if all waiting items shared it equally.
    virtual_time: Duration,
    waiting: BTreeMap<StartTag, T>,
}

impl<K, T> Default for FlowQueue<K, T> {
    fn default() -> Self {
        Self {
            flows: HashMap::new(),
            order: BTreeMap::new(),
            virtual_time: Duration::ZERO,
            last_number: 0,
        }
    }
}

impl<K: Clone + Eq + Hash, T> FlowQueue<K, T> {
    /// Queues an item under `key`. The larger its `penalty`, the more later items of the same key
    /// may overtake it.
    pub(super) fn push(&mut self, key: K, penalty: Duration, item: T) {
        let flow = self.flows.entry(key.clone()).or_insert(Flow {
            tag: StartTag::default(),
            virtual_time: Duration::ZERO,
            waiting: BTreeMap::new(),
        });
        self.last_number += 1;
        if flow.waiting.is_empty() {
            flow.tag = (flow.tag.0.max(self.virtual_time), self.last_number);
            self.order.insert(flow.tag, key);
        }
        flow.waiting
            .insert((flow.virtual_time + penalty, self.last_number), item);
    }

    /// Takes the next item of the key that has used the least time. Returns `None` if nothing
    /// waits.
    pub(super) fn pop(&mut self) -> Option<T> {
        let first = self.order.first_entry()?;
        let flow = self.flows.get_mut(first.get())?;
        self.virtual_time = self.virtual_time.max(flow.tag.0);
        if flow.waiting.len() == 1 {
            first.remove();
        }
        flow.waiting.pop_first().map(|(_, item)| item)
    }

    /// Adds the `cost` of a finished item to the time that `key` has used, which moves the key back
    /// in the order. Also advances the virtual time at which new keys start.
    pub(super) fn charge(&mut self, key: &K, cost: Duration) {
        // Without this, ever new keys would stay ahead of all that were served once.
        self.virtual_time += cost / self.flows.len().max(1) as u32;
        let Some(flow) = self.flows.get_mut(key) else {
            return;
        };
        let waiting = self.order.remove(&flow.tag);
        flow.tag.0 += cost;
        flow.virtual_time += cost / flow.waiting.len().max(1) as u32;
        if let Some(key) = waiting {
            self.order.insert(flow.tag, key);
        }
    }

    /// Forgets the keys without waiting items, to bound the memory. Returns all items that still
    /// wait.
    pub(super) fn prune(&mut self) -> impl Iterator<Item = &T> {
        self.flows.retain(|_, flow| !flow.waiting.is_empty());
        self.flows.values().flat_map(|flow| flow.waiting.values())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Serves a key whose name is the cost of its items, in milliseconds.
    fn serve(queue: &mut FlowQueue<u64, u64>) -> u64 {
        let key = queue.pop().expect("an item");
        queue.charge(&key, Duration::from_millis(key));
        key
    }

    #[test]
    fn keys_get_equal_time_however_many_items_they_have() {
        let mut queue = FlowQueue::default();
        (0..5_000).for_each(|_| queue.push(10, Duration::ZERO, 10));
        (0..200).for_each(|_| queue.push(1, Duration::ZERO, 1));
        assert_eq!((0..110).filter(|_| serve(&mut queue) == 1).count(), 100);
    }

    #[test]
    fn an_item_with_a_penalty_is_overtaken_but_does_not_starve() {
        let mut queue = FlowQueue::default();
        queue.push((), Duration::from_millis(5), "heavy");
        let overtaken = (0..100).position(|_| {
            queue.push((), Duration::ZERO, "light");
            let served = queue.pop();
            queue.charge(&(), Duration::from_millis(1));
            served == Some("heavy")
        });
        assert_eq!(overtaken, Some(5));
    }

    #[test]
    fn a_new_key_is_served_soon_but_has_no_credit() {
        let mut queue = FlowQueue::default();
        (0..500).for_each(|_| queue.push(2, Duration::ZERO, 2));
        (0..100).for_each(|_| assert_eq!(serve(&mut queue), 2));
        (0..100).for_each(|_| queue.push(1, Duration::ZERO, 1));
        assert_eq!([(); 6].map(|()| serve(&mut queue)), [2, 1, 1, 2, 1, 1]);
    }
}
