//! Pushes of one topic to all its subscribers.

use roster_model::Tick;

use crate::{
    push::{
        PushEngine, PushSettings, PushTask,
        encode::{ListSource, Recipients},
        throttle::{Burst, PushThrottle},
    },
    registry::{ClientNo, Registry, Topic},
};

/// About how many bytes are sent in the time of one push.
const PUSH_BYTES: usize = 8 * 1024;
/// About the bytes of one instance in a list.
const HOST_BYTES: usize = 384;
/// About the bytes of a push that tells of a changed config.
const CONFIG_PUSH_BYTES: usize = 256;

/// A fan-out in progress: a topic is being pushed to all its subscribers, some at a time. After
/// each turn the topic is marked again, so other topics get their turn in between.
#[derive(Debug, Default)]
pub(super) struct FanOut {
    /// The state of the service that it pushes, between two turns.
    pub(super) source: Option<ListSource>,
    /// The last subscriber that had its turn.
    pub(super) after: Option<ClientNo>,
    /// What one push costs, in pushes of a short list.
    pub(super) cost_per_push: usize,
    /// The changes since it began. They wait for its end.
    pub(super) later: Option<Burst>,
    /// Whether operators were warned of its length.
    pub(super) is_warned: bool,
}

impl PushEngine {
    /// Whether a push of the topic to all subscribers is planned and has not begun. A fan-out in
    /// progress does not count. If one is planned, a separate push to a single subscriber is
    /// unnecessary.
    pub(super) fn is_fan_out_scheduled(&self, topic: Topic) -> bool {
        match self.fan_outs.get(&topic) {
            Some(fan_out) => fan_out.later.is_some(),
            None => self.scheduled.get(PushTask::All(topic)).is_some(),
        }
    }

    /// Returns the fan-out of a topic that is in progress, or starts one. `None` if the push is
    /// expensive and was rescheduled to merge more changes.
    pub(super) fn start_or_continue_fan_out(
        &mut self,
        now: Tick,
        topic: Topic,
        burst: Burst,
        registry: &Registry,
    ) -> Option<&mut FanOut> {
        if self.fan_outs.contains_key(&topic) {
            return self.fan_outs.get_mut(&topic);
        }

        // Estimate the bytes for all subscribers. An expensive push waits for more changes.
        let throttle = self.throttles.get(&topic);
        let bytes_per_push = match topic {
            Topic::Service(service) => {
                let longest_sent = throttle.map_or(0, |throttle| throttle.longest);
                longest_sent.max(registry.instances(service) * HOST_BYTES)
            }
            Topic::Config(_) => CONFIG_PUSH_BYTES,
        };
        let total_bytes = (bytes_per_push * registry.count_subscribers(topic)) as u64;
        if let Some(later) =
            throttle.and_then(|throttle| throttle.postpone(now, burst, total_bytes, &self.settings))
        {
            self.schedule(PushTask::All(topic), burst, later);
            return None;
        }

        // Later changes merge for a window, which is longer while the node is overloaded.
        let window = self
            .queue_delay
            .min(self.settings.window_max)
            .max(self.settings.window);
        let settings = PushSettings {
            window,
            ..self.settings
        };
        self.throttles
            .insert(topic, PushThrottle::after(now, total_bytes, &settings));

        if let Topic::Service(service) = topic {
            // The new list may be shorter. If not, `check_size` marks the service as large again.
            self.large.services.remove(&service);
            self.acks.begin(service, registry.revision_of(service));
        }
        let fan_out = FanOut {
            // In the budget of a poll, a long list counts as several pushes.
            cost_per_push: 1 + bytes_per_push / PUSH_BYTES,
            ..FanOut::default()
        };
        Some(self.fan_outs.entry(topic).or_insert(fan_out))
    }

    /// Finishes one batch of pushes. Schedules the next batch of the fan-out or, after the last
    /// batch, a push for the changes that came meanwhile.
    pub(super) fn finish_batch(
        &mut self,
        now: Tick,
        topic: Topic,
        burst: Burst,
        recipients: Recipients,
    ) {
        match recipients {
            Recipients::One => {}
            Recipients::NonFinalBatch => self.schedule(PushTask::All(topic), burst, now),
            Recipients::FinalBatch => {
                if let Topic::Service(service) = topic {
                    self.acks.end(service);
                }
                // Changes that came during this fan-out get the next one.
                if let Some(fan_out) = self.fan_outs.remove(&topic)
                    && let Some(later) = fan_out.later
                {
                    self.schedule(PushTask::All(topic), later, self.due(now, topic));
                }
            }
        }
    }
}
