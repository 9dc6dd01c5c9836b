//! The gRPC form of watches (`proto/watch.proto`).

use std::{pin::Pin, sync::Arc};

use compact_str::CompactString;
use futures_util::{Stream, stream};
use roster_auth::Principal;
use roster_engine::registry::{RevisionError, WatchScope};
use roster_model::{Address, Instance, Metadata, ServiceKey, ServiceMetadata};
use roster_net::grpc::service_watch_server;
use roster_ops::watch::{
    ServiceUpdate, WatchError, WatchMessage, WatchStart, WatchedInstance, Watches,
};
use roster_runtime::connection::Connection;
use roster_wire::proto::{
    watch as proto,
    watch::{WatchEvent, WatchRequest, watch_event::Event},
};
use tonic::{Request, Response, Status, async_trait};

/// Serves watches on the gRPC port.
pub(crate) struct ServiceWatch {
    pub(crate) watches: Watches,
}

type WatchEventStream = Pin<Box<dyn Stream<Item = Result<WatchEvent, Status>> + Send>>;

#[async_trait]
impl service_watch_server::ServiceWatch for ServiceWatch {
    type WatchStream = WatchEventStream;

    /// Starts a watch of the requested services from the client's revision, and streams its
    /// messages.
    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<WatchEventStream>, Status> {
        let Some(principal) = request.extensions().get::<Principal>().cloned() else {
            return Err(Status::internal("no principal"));
        };
        if let Some(connection) = request.extensions().get::<Arc<Connection>>() {
            // A watcher sends no Nacos set-up. This keeps its connection from being closed for it.
            connection.set_discovery();
            self.watches.register(connection, &principal);
        }

        let request = request.into_inner();
        let scope = WatchScope::parse(&request.namespace, &request.group, &request.service)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let start: WatchStart = request
            .last_revision
            .parse()
            .map_err(|error: RevisionError| Status::invalid_argument(error.to_string()))?;

        let watch = self
            .watches
            .begin(scope, start, principal)
            .await
            .map_err(|why| match why {
                WatchError::TooMany => Status::resource_exhausted(why.to_string()),
                WatchError::Node(_) => Status::unavailable(why.to_string()),
            })?;

        let events = stream::unfold(watch, |mut watch| async {
            // The stream ends when the watch has no next event.
            let next = watch.next().await?;
            let event = event(next);
            Some((Ok(WatchEvent { event }), watch))
        });
        Ok(Response::new(Box::pin(events)))
    }
}

/// Converts a watch message to protobuf. `None` for a keep-alive, which is sent as an empty event.
fn event(update: WatchMessage) -> Option<Event> {
    Some(match update {
        WatchMessage::Reset(reason) => Event::Reset(proto::Reset {
            message: reason.to_owned(),
        }),
        WatchMessage::Service(update) => Event::Service(changed(update)),
        WatchMessage::Deleted(service) => Event::Deleted(name(&service)),
        WatchMessage::Revision(state) => Event::Revision(state.to_string()),
        WatchMessage::KeepAlive => return None,
    })
}

/// Converts the key of a service to protobuf.
fn name(
    ServiceKey {
        namespace,
        group,
        name,
    }: &ServiceKey,
) -> proto::ServiceName {
    let [namespace, group, service] = [namespace, group, name].map(CompactString::to_string);
    proto::ServiceName {
        namespace,
        group,
        service,
    }
}

/// Converts metadata to a protobuf map.
fn labels(metadata: &Metadata) -> std::collections::HashMap<String, String> {
    metadata
        .iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

fn address(ip: &str, port: u16, cluster: &str) -> proto::Address {
    proto::Address {
        ip: ip.to_owned(),
        port: port.into(),
        cluster: cluster.to_owned(),
    }
}

/// Converts an instance and its probe status to protobuf.
fn instance(watched: &WatchedInstance) -> proto::Instance {
    // The watch has no ids. Any other field needs a place in `proto/watch.proto`, or linked sites
    // lose it.
    let Instance {
        ip,
        port,
        cluster,
        weight,
        healthy,
        enabled,
        metadata,
        id: _,
    } = &watched.instance;
    let status = watched.status.as_ref();
    proto::Instance {
        address: Some(address(ip, *port, cluster)),
        weight: *weight,
        healthy: *healthy,
        suspected: watched.suspected,
        enabled: *enabled,
        ephemeral: watched.ephemeral,
        metadata: labels(metadata),
        health_message: status
            .map(|status| status.reason.to_string())
            .unwrap_or_default(),
        health_changed_at: status
            .map(|status| status.since.millis())
            .unwrap_or_default(),
    }
}

/// Converts the update of a service to protobuf.
fn changed(update: ServiceUpdate) -> proto::ServiceUpdate {
    let settings = |(ephemeral, set): (bool, ServiceMetadata)| proto::ServiceSettings {
        ephemeral,
        protect_threshold: set.watched_threshold(),
        metadata: labels(&set.metadata),
    };
    let removed = update
        .removed
        .iter()
        .map(|Address { ip, port, cluster }| address(ip, *port, cluster));
    proto::ServiceUpdate {
        name: Some(name(&update.service)),
        replace: update.replace,
        settings: update.settings.map(settings),
        instances: update.instances.iter().map(instance).collect(),
        removed: removed.collect(),
    }
}
