//! Fuzzy watch: clients watch which services or configs match a pattern.

use roster_model::{ClientId, Now};

use crate::{
    node::{Node, Output, Reply},
    push::{PushNo, WatchedSource},
};

impl Node {
    /// Passes a client's answer to a push to the push engine and to the fuzzy watches, which share their push numbers.
    /// Without a number it is for the oldest list or config push. Replies with the time from the change to the ack, if
    /// such a push succeeded.
    pub(super) fn acked(&mut self, now: Now, client: &ClientId, push: Option<PushNo>, success: bool) -> Reply {
        let Some(client) = self.registry.client_no(client) else { return Reply::Acked(None) };
        if let Some(push) = push {
            self.names.acked(now.tick, client, push, success);
        }
        let delay = self.push.acked(now.tick, client, push, success);
        self.trace_push_events(now);
        Reply::Acked(delay)
    }

    /// Tells watchers which services or configs appeared or disappeared.
    pub(super) fn push_fuzzy_updates(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.names.next_due().is_some_and(|due| due <= now.tick) {
            let rules = self.reader.access();
            let configs = self.reader.configs();
            let watched = WatchedSource { registry: &self.registry, configs: &configs, rules: &rules };
            self.names.poll(now.tick, watched, || self.push.take_number(), out);
        }
    }
}
