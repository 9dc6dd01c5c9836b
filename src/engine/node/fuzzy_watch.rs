//! Fuzzy watch: clients watch which services or configs match a pattern.

use roster_model::{ClientId, Now, Tick};

use crate::{
    node::{Node, Output, Reply},
    push::{PushNo, WatchedSource},
};

impl Node {
    /// Handles a client's ack or rejection of a push: an instance list, a config notification or a
    /// fuzzy watch notification. If `push` is `None`, the answer is for the client's oldest list or
    /// config push. Replies with the milliseconds from the change to the ack, if a list or config
    /// push succeeded.
    pub(super) fn acked(
        &mut self,
        now: Now,
        client: &ClientId,
        push: Option<PushNo>,
        success: bool,
    ) -> Reply {
        let Some(client) = self.registry.client_no(client) else {
            return Reply::Acked(None);
        };
        if let Some(push) = push {
            self.fuzzy_watches.acked(now.tick, client, push, success);
        }
        let delay = self.push.acked(now.tick, client, push, success);
        self.trace_push_events(now);
        Reply::Acked(delay)
    }

    /// When fuzzy watch notifications are due next. They wait while this node is getting its data.
    pub(super) fn fuzzy_updates_due(&self) -> Option<Tick> {
        if self.policy.is_waiting() {
            return None;
        }
        self.fuzzy_watches.next_due()
    }

    /// Appends one batch of the due fuzzy watch notifications to `out`. They tell clients which
    /// services or configs matching their patterns exist, have appeared or have disappeared.
    pub(super) fn push_fuzzy_updates(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.fuzzy_updates_due().is_some_and(|due| due <= now.tick) {
            let rules = self.reader.access();
            let configs = self.reader.configs();
            let watched = WatchedSource {
                registry: &self.registry,
                configs: &configs,
                rules: &rules,
                policy: &self.policy,
            };
            self.fuzzy_watches
                .poll(now.tick, watched, || self.push.take_number(), out);
        }
    }
}
