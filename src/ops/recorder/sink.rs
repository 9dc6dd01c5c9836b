//! Appends the queued events of the flight recorder to its files.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use roster_model::{EventKind, Millis};
use roster_runtime::{
    Runtime,
    write_queue::{Record, Sink, WriteProgress},
};

use crate::recorder::{RecordingTime, record::EventBlock, segments::Segments};

/// Events that wait for the disk.
pub(super) struct QueuedBlock {
    pub(super) block: EventBlock,
    /// The hybrid time at which the block was queued.
    pub(super) now: Millis,
}

impl Record for QueuedBlock {
    fn heap_bytes(&self) -> usize {
        self.block.bytes()
    }

    fn entries(&self) -> u64 {
        self.block.len()
    }
}

/// Writes blocks to the newest file, and [`EventKind::Lost`] in place of dropped events.
pub(super) struct SegmentSink {
    segments: Arc<Mutex<Segments>>,
    runtime: Arc<Runtime>,
    /// Whether the last write failed.
    is_failing: bool,
}

impl SegmentSink {
    pub(super) fn new(segments: Arc<Mutex<Segments>>, runtime: Arc<Runtime>) -> Self {
        Self {
            segments,
            runtime,
            is_failing: false,
        }
    }
}

impl Sink<QueuedBlock> for SegmentSink {
    fn write(&mut self, queued: QueuedBlock, _: &WriteProgress) -> io::Result<()> {
        let written = self.segments.lock().append(queued.now, &queued.block);
        if let Err(error) = &written
            && !self.is_failing
        {
            tracing::warn!(
                %error,
                "the flight recorder cannot write; `roster explain` will not know what happens now"
            );
        }
        self.is_failing = written.is_err();
        written
    }

    fn write_gap(&mut self, missing: u64, _: &WriteProgress) -> io::Result<()> {
        let time = RecordingTime::read(&self.runtime);
        let mut block = EventBlock::default();
        block.add(&time.node_event(EventKind::Lost(missing)));
        self.segments.lock().append(time.now, &block)
    }
}
