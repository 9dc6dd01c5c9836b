//! Subscriptions of gRPC clients. `polling.rs` has those of clients that are reached over UDP.

use compact_str::CompactString;
use roster_model::{Attributes, Cause, ClientId, ClusterFilter, HybridTime, Now, ServiceKey};
use roster_wire::Compression;

use crate::{
    node::{ListSnapshot, Node, NodeError, Reply},
    registry::{ClientNo, Selection, ServiceNo, Subscriber},
};

impl Node {
    /// Subscribes a client to a service, replacing its previous subscription to it, and replies
    /// with the list. `clusters` is a comma-separated filter. A non-empty `app` overrides the
    /// client's application name for this subscription. `compression` is that of its pushes. Fails
    /// if the client is disconnected or over its memory limit.
    ///
    /// If a member is silent or not yet in sync, it also plans a second push of the list. The
    /// client may come from that member, whose clock may be ahead, and would then ignore the first
    /// list.
    pub(super) fn subscribe(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        clusters: CompactString,
        app: &str,
        compression: Compression,
    ) -> Result<Reply, NodeError> {
        // The subscription needs its own attributes only if they differ from the client's.
        let mut attributes = None;
        if let Some(number) = self.registry.client_no(client) {
            let of_client = self.registry.client(number).attributes();
            if !app.is_empty() && of_client.app != app {
                attributes = Some(Box::new(Attributes::new(&of_client.agent, app)));
            }
        }

        let filter = ClusterFilter::parse(&clusters);
        let selection = Selection {
            filter: filter.clone(),
            ..Selection::default()
        };
        let subscriber = Subscriber {
            clusters,
            filter,
            attributes,
            compression,
        };
        let (service_no, client_no) = self.change(now, Cause::Client, |registry| {
            registry.subscribe(client, service, subscriber)
        })?;

        // The client may ignore this list, if it has a later timestamp from an unreachable member.
        if !self.members.are_all_current() {
            self.push.plan_refresh(now.tick, service_no, client_no);
        }
        Ok(self.answer_subscriber(now, service_no, client_no, selection))
    }

    /// Ends a client's subscription to a service, if it has one, and replies with the list.
    /// `clusters` filters only that reply. Fails if the client is disconnected.
    pub(super) fn unsubscribe(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        clusters: &str,
    ) -> Result<Reply, NodeError> {
        let client_no = self.registry.connected(client)?;
        if let Some(service_no) = self.registry.find(service) {
            self.end_subscription(now, service_no, client_no);
        }

        let selection = Selection {
            filter: ClusterFilter::parse(clusters),
            ..Selection::default()
        };
        let (service_and_view, stamp) = self
            .registry
            .views()
            .stamped(service, |floor| self.clock.lock().stamp(now, floor));
        let snapshot = ListSnapshot::new(service_and_view, selection, stamp);
        Ok(Reply::Snapshot(snapshot.ignored_by_client()))
    }

    /// Removes a subscription. A client without a connection is removed with its last subscription,
    /// unless it publishes something.
    pub(super) fn end_subscription(&mut self, now: Now, service: ServiceNo, client: ClientNo) {
        self.change(now, Cause::Client, |registry| {
            registry.unsubscribe(service, client);
            if registry.client(client).id.is_address() {
                registry.disconnect_idle(client);
            }
        });
    }

    /// Finds the subscribers of a service that have not acknowledged a revision later than
    /// `before`, because a drain waits for them. Checks one batch, beginning behind the subscriber
    /// `after`, and replies with the cursor for the next batch. UDP subscribers are left out.
    pub(super) fn unacked(
        &self,
        service: &ServiceKey,
        before: HybridTime,
        after: Option<ClientNo>,
    ) -> Reply {
        let Some(service) = self.registry.find(service) else {
            return Reply::Unacked(Vec::new(), None);
        };
        let (late, next) = self.push.unacked(service, before, after);
        let subscription =
            |(client, since)| Some((self.registry.subscriber(service, client)?, since));
        Reply::Unacked(late.into_iter().filter_map(subscription).collect(), next)
    }

    /// Takes the list with which a subscription or a poll is answered. Its timestamp is recorded,
    /// because the client ignores pushes that do not have a later one.
    pub(super) fn answer_subscriber(
        &mut self,
        now: Now,
        service: ServiceNo,
        client: ClientNo,
        selection: Selection,
    ) -> Reply {
        let above = self.push.last_stamp(service, client);
        let stamp = self
            .registry
            .stamp(service, above, |floor| self.clock.lock().stamp(now, floor));
        self.push.record_stamp(service, client, stamp);
        let number = service;
        let (service, view) = self.registry.shared(number);

        // An empty list becomes an error, but the subscription stays. So it needs a push when the
        // wait is over.
        if self.policy.check_registered(Some(&view)).is_err() {
            self.push
                .note_withheld(now.tick, number, &self.policy, &self.registry);
        }

        let selection = self.registry.views().select_for(
            &self.registry.client(client).id,
            &service.key.namespace,
            &view,
            selection,
        );
        Reply::Snapshot(ListSnapshot::new(Some((service, view)), selection, stamp))
    }
}
