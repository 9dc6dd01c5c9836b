//! The flight recorder: persists the events of instances, services and nodes for `roster explain`
//! and `roster doctor`.
//!
//! The engine traces events in a few steps (`engine/registry/trace.rs`). Ten times a second at
//! most, the recorder takes these traces, describes and encodes them, and appends them to a file.
//! It works only when something happened. A reader has the newest traces written first, and then
//! searches the files, the newest first. So events are not kept in memory, and there is no index.
//! Each event also goes to the tracker of losses.

mod flapping;
mod record;
mod segments;

use std::{io, sync::Arc, time::Duration};

pub(crate) use flapping::FlappingInstance;
use parking_lot::Mutex;
use roster_engine::registry::{TraceEntry, Views};
use roster_model::{Event, EventKind, HybridTime, Millis, ServiceKey};
use roster_runtime::{DataDir, Runtime, propagate_panic};

use crate::{
    OpsError,
    blocking::run_blocking,
    losses::{LossTracker, MISSING_MILLIS},
    reads::tracked_views,
    recorder::{
        record::EventBlock,
        segments::{SegmentSnapshot, Segments},
    },
};

/// How long the recorder collects events before it writes them. A killed node loses these.
const PAUSE: Duration = Duration::from_millis(100);
/// The encoded events of one write, in bytes. More are written in several steps.
const BLOCK_BYTES: usize = 1 << 16;
/// The most entries for which memory is kept between two writes.
const TRACE_BUFFER_CAPACITY: usize = 4_096;

/// The retention of the recorder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecorderSettings {
    /// The most bytes of all files.
    pub bytes: u64,
    /// How long events are kept.
    pub age: Duration,
}

/// Which events to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// Only events of services in this namespace, and those of nodes.
    pub namespace: Option<String>,
    /// Only events of this service, and those of nodes. None for all services. Then only events
    /// with an address are read.
    pub service: Option<ServiceKey>,
    /// Only events of instances with this IP or host name, and those without an address.
    pub ip: Option<String>,
    /// Only events of instances with this port, and those without an address.
    pub port: Option<u16>,
    /// Only events from this hybrid time on, in milliseconds.
    pub since: Millis,
    /// Limit for the number of events. The newest are kept.
    pub limit: usize,
}

/// Events that were found.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FoundEvents {
    /// The events, the oldest first.
    pub events: Vec<Event>,
    /// The hybrid time from which on the recorder has events, in milliseconds.
    pub begins: Millis,
    /// Whether there are older events that match.
    pub is_cut: bool,
}

/// The flight recorder of a node.
pub struct FlightRecorder {
    runtime: Arc<Runtime>,
    writer: Mutex<EventWriter>,
    losses: Mutex<LossTracker>,
    /// How long events are kept.
    retention: Millis,
}

struct EventWriter {
    segments: Segments,
    trace_buffer: Vec<TraceEntry>,
    block: EventBlock,
    /// Events that could not be kept, and are not yet in a file as [`EventKind::Lost`].
    dropped_events: u64,
    /// Whether the last write failed.
    is_failing: bool,
}

impl FlightRecorder {
    /// Creates the flight recorder of a node, and finds the event files of earlier runs in its data
    /// directory. Fails if their folder cannot be created or read. The caller must start `run`,
    /// which writes new events.
    pub fn open(
        settings: RecorderSettings,
        runtime: Arc<Runtime>,
        data: &DataDir,
    ) -> io::Result<Arc<Self>> {
        let segments = Segments::open(data.events(), settings)?;
        let writer = EventWriter {
            segments,
            trace_buffer: Vec::new(),
            block: EventBlock::default(),
            dropped_events: 0,
            is_failing: false,
        };

        let retention = settings.age.as_millis() as Millis;
        Ok(Arc::new(Self {
            runtime,
            writer: Mutex::new(writer),
            losses: Mutex::default(),
            retention,
        }))
    }

    /// Writes the engine's events to disk, in batches of `PAUSE`. Never completes.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.runtime.happened().await;
            tokio::time::sleep(PAUSE).await;
            self.note(Vec::new()).await;
        }
    }

    /// Writes the engine's pending events to disk, followed by `events`, which are about nodes.
    pub async fn note(self: &Arc<Self>, events: Vec<EventKind>) {
        let recorder = self.clone();
        propagate_panic(run_blocking(move || recorder.write(events)).await);
    }

    /// Returns the recorded events that match the filter, including all that happened before the
    /// call.
    pub(crate) async fn read(self: &Arc<Self>, filter: EventFilter) -> io::Result<FoundEvents> {
        self.search(move |files| files.find(&filter)).await
    }

    /// Replays recorded events into the loss tracker, so that losses and vanished services survive
    /// a restart. To be called when the node has loaded.
    pub async fn recall_losses(self: &Arc<Self>) {
        let recorder = self.clone();
        let recalled = self.search(move |files| recorder.replay(&files));
        if let Err(error) = recalled.await {
            tracing::warn!(
                %error,
                "the flight recorder cannot be read; earlier losses of instances are unknown"
            );
        }
    }

    /// Passes the recorded events that still matter to the loss tracker.
    fn replay(&self, files: &SegmentSnapshot) -> io::Result<()> {
        let since = self.runtime.time().saturating_sub(MISSING_MILLIS);

        // A vanished service is remembered for as long as its events are kept.
        files.for_each_since(0, |record| {
            let is_about_instance = record.instance_hashes().is_some();
            if !is_about_instance && let Some(event) = record.decode() {
                self.replay_event(&event);
            }
        })?;

        // An instance counts as missing only for a while.
        files.for_each_since(since, |record| {
            let is_about_instance = record.instance_hashes().is_some();
            if is_about_instance
                && let Some(event) = record.decode()
                && event.at.millis() >= since
            {
                self.replay_event(&event);
            }
        })
    }

    fn replay_event(&self, event: &Event) {
        let mut losses = self.losses.lock();
        losses.note(event);
        if losses.is_full() {
            self.recompute_losses(&mut losses);
        }
    }

    /// Brings the loss tracker up to date and runs `read` on it, on a blocking thread.
    pub(crate) async fn with_losses<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&LossTracker, &Views) -> T + Send + 'static,
    ) -> Result<T, OpsError> {
        let recorder = self.clone();
        run_blocking(move || recorder.read_losses(read))
            .await
            .map_err(|_| OpsError::Search)
    }

    /// Brings the loss tracker up to date and runs `read` on it. Blocks, because it first writes
    /// the pending events.
    pub(crate) fn read_losses<T>(&self, read: impl FnOnce(&LossTracker, &Views) -> T) -> T {
        self.write(Vec::new());
        let mut losses = self.losses.lock();
        self.recompute_losses(&mut losses);
        read(&losses, tracked_views(&self.runtime))
    }

    /// Lets the tracker recompute its losses against the current registry.
    fn recompute_losses(&self, losses: &mut LossTracker) {
        losses.judge(
            self.runtime.time(),
            self.retention,
            tracked_views(&self.runtime),
        );
    }

    /// Writes the pending events, and then runs `search` on a snapshot of the files, on a blocking
    /// thread.
    async fn search<T: Send + 'static>(
        self: &Arc<Self>,
        search: impl FnOnce(SegmentSnapshot) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let recorder = self.clone();
        run_blocking(move || {
            recorder.write(Vec::new());
            let now = recorder.runtime.time();
            let files = recorder.writer.lock().segments.files(now);
            search(files)
        })
        .await?
    }

    /// Takes the engine's pending events, passes them to the loss tracker, and appends them and
    /// `events` to the newest file. If events were dropped, it records their number, so that
    /// readers know of the gap. Blocks.
    fn write(&self, events: Vec<EventKind>) {
        let mut writer = self.writer.lock();
        let mut trace_buffer = std::mem::take(&mut writer.trace_buffer);
        writer.dropped_events += self.runtime.take_trace(&mut trace_buffer);

        // Each event records how far the hybrid clock is ahead, so that readers get its wall time.
        let now = self.runtime.time();
        let ahead = now.saturating_sub(self.runtime.clock().now().wall);

        // Turn the engine's trace into events, for both the loss tracker and the file.
        let mut losses = self.losses.lock();
        for entry in trace_buffer.drain(..) {
            entry.describe(|event| {
                let event = Event { ahead, ..event };
                losses.note(&event);
                writer.block.add(&event);
            });
            // Bound the memory of both: recomputing shrinks the tracker, and appending clears
            // the block.
            if losses.is_full() {
                self.recompute_losses(&mut losses);
            }
            if writer.block.bytes() >= BLOCK_BYTES {
                writer.append(now);
            }
        }
        drop(losses);

        // Reuse the buffer for the next write.
        trace_buffer.shrink_to(TRACE_BUFFER_CAPACITY);
        writer.trace_buffer = trace_buffer;

        writer.finish_write(events, now, ahead);
    }
}

impl EventWriter {
    /// Writes what is left in the block, followed by `events`, which are about nodes, and by an
    /// event that marks the gap if any were dropped.
    fn finish_write(&mut self, mut events: Vec<EventKind>, now: Millis, ahead: Millis) {
        let dropped_events = std::mem::take(&mut self.dropped_events);
        if dropped_events > 0 {
            events.push(EventKind::Lost(dropped_events));
        }
        for kind in events {
            self.block.add(&Event {
                at: HybridTime::at(now),
                ahead,
                service: None,
                address: None,
                kind,
            });
        }

        if self.block.len() > 0 {
            let is_written = self.append(now);
            if !is_written {
                // The record of the gap was dropped too, so the next write must repeat it.
                self.dropped_events += dropped_events;
            }
        }
    }

    /// Writes the buffered block of events to disk, and clears it. If that fails, the events are
    /// dropped and counted as lost, and the result is false.
    fn append(&mut self, now: Millis) -> bool {
        let written = self.segments.append(now, &self.block);
        if let Err(error) = &written {
            self.dropped_events += self.block.len();
            if !self.is_failing {
                tracing::warn!(
                    %error,
                    "the flight recorder cannot write; `roster explain` will not know what \
                     happens now"
                );
            }
        }
        self.is_failing = written.is_err();
        self.block.clear();
        written.is_ok()
    }
}
