//! A bounded cache by name, in two generations: when the newer one is full, the older one is
//! dropped.

use std::{collections::HashMap, mem, sync::Arc};

/// Values by the encoded name that was asked for.
#[derive(Debug)]
pub(super) struct NameCache<T> {
    newer: HashMap<Box<[u8]>, Arc<T>>,
    older: HashMap<Box<[u8]>, Arc<T>>,
    /// The memory of the newer half.
    bytes: usize,
    /// The most memory of each half.
    max_bytes: usize,
}

impl<T> NameCache<T> {
    /// A cache of `budget` bytes.
    pub(super) fn new(budget: usize) -> Self {
        Self {
            newer: HashMap::new(),
            older: HashMap::new(),
            bytes: 0,
            max_bytes: budget / 2,
        }
    }

    /// Finds a value, and moves it into the newer generation so that it stays. `bytes` returns the
    /// value's memory size.
    pub(super) fn get(&mut self, name: &[u8], bytes: impl FnOnce(&T) -> usize) -> Option<Arc<T>> {
        if let Some(found) = self.newer.get(name) {
            return Some(found.clone());
        }
        let (name, found) = self.older.remove_entry(name)?;
        let bytes = bytes(&found);
        self.insert(name, found.clone(), bytes);
        Some(found)
    }

    /// Caches a value that takes `bytes` bytes, unless it exceeds half of the budget. If the newer
    /// generation is full, it first replaces the older one, whose entries are evicted.
    pub(super) fn insert(&mut self, name: Box<[u8]>, value: Arc<T>, bytes: usize) {
        let bytes = bytes + name.len();
        if bytes > self.max_bytes {
            return;
        }
        self.older.remove(&name);
        if self.bytes + bytes > self.max_bytes {
            self.older = mem::take(&mut self.newer);
            self.bytes = 0;
        }
        // A replaced value is still counted, so the cache is rather too small than too large.
        self.bytes += bytes;
        self.newer.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_read_stays_and_the_size_is_bounded() {
        let mut cache = NameCache::new(2_000);
        for number in 0..10_000_u32 {
            cache.insert(number.to_be_bytes().into(), Arc::new(number), 96);
            assert_eq!(
                cache.get(&0_u32.to_be_bytes(), |_| 96).as_deref(),
                Some(&0),
                "after {number}"
            );
            assert!(cache.newer.len() + cache.older.len() <= 20);
        }
        assert!(cache.get(&5_000_u32.to_be_bytes(), |_| 96).is_none());
        cache.insert([1].into(), Arc::new(1), 1_000);
        assert!(cache.get(&[1], |_| 96).is_none(), "too large");
    }
}
