//! The sizes of the entries in the log, for limits that count bytes.

use std::collections::VecDeque;

/// Running totals, so that the size of any suffix of the log is one subtraction.
#[derive(Debug, Default)]
pub(crate) struct LogSizes {
    /// For each entry, the oldest first: the total before it was appended.
    starts: VecDeque<u64>,
    total: u64,
}

impl LogSizes {
    /// Records the size of an entry that was appended to the log.
    pub(crate) fn push(&mut self, bytes: usize) {
        self.starts.push_back(self.total);
        self.total += bytes as u64;
    }

    /// Forgets the `count` newest entries.
    pub(crate) fn drop_newest(&mut self, count: u64) {
        self.total -= self.bytes_of_newest(count);
        self.starts.truncate(self.position_of_newest(count));
    }

    /// Forgets all but the `count` newest entries.
    pub(crate) fn keep_newest(&mut self, count: u64) {
        self.starts.drain(..self.position_of_newest(count));
    }

    /// The total size of the `count` newest entries, or of all if there are fewer.
    pub(crate) fn bytes_of_newest(&self, count: u64) -> u64 {
        self.starts
            .get(self.position_of_newest(count))
            .map_or(0, |start| self.total - start)
    }

    /// How many of the newest entries fit into so many bytes.
    pub(crate) fn count_within(&self, bytes: u64) -> u64 {
        (self.starts.len()
            - self
                .starts
                .partition_point(|start| self.total - start > bytes)) as u64
    }

    /// The position in `starts` at which the `count` newest entries begin.
    fn position_of_newest(&self, count: u64) -> usize {
        (self.starts.len() as u64).saturating_sub(count) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_truncation_and_purging() {
        let mut sizes = LogSizes::default();
        [1, 20, 300, 4_000]
            .into_iter()
            .for_each(|bytes| sizes.push(bytes));
        sizes.drop_newest(1);
        sizes.push(50_000);
        sizes.keep_newest(3);
        assert_eq!(
            [0, 1, 3, 9].map(|count| sizes.bytes_of_newest(count)),
            [0, 50_000, 50_320, 50_320]
        );
        assert_eq!(
            [49_999, 50_300, u64::MAX].map(|bytes| sizes.count_within(bytes)),
            [0, 2, 3]
        );
    }
}
