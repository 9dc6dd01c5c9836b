//! The bidirectional stream: the client sends its set-up and acks, and the server sends pushes.

use std::sync::Arc;

use futures_util::stream;
use hyper::http::uri::Authority;
use roster_model::CloseReason;
use roster_net::grpc::bi_request_stream_server;
use roster_runtime::{
    Quoted,
    connection::{Connection, Connections, Outbound},
};
use roster_wire as wire;
use roster_wire::proto::Payload;
use tonic::{Code, Request, Response, Status, Streaming, async_trait};

use crate::nacos::grpc::status;

/// The gRPC service `BiRequestStream`.
pub(crate) struct BiStreamService {
    pub(super) connections: Arc<Connections>,
}

#[async_trait]
impl bi_request_stream_server::BiRequestStream for BiStreamService {
    /// The [`Outbound`] in the extensions of the response takes its place.
    type requestBiStreamStream = stream::Empty<Result<Payload, Status>>;

    /// Opens a client's stream: spawns the task that reads its messages, and attaches the queue of
    /// pushes to the response. Rejects if the node takes no clients.
    async fn request_bi_stream(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Self::requestBiStreamStream>, Status> {
        let connection = request
            .extensions()
            .get::<Arc<Connection>>()
            .cloned()
            .ok_or_else(status::unreadable)?;

        let policy = self.connections.runtime().policy();
        policy
            .check_new_client()
            .map_err(|error| status::not_serving(&error))?;

        let compression = request.extensions().get().copied().unwrap_or_default();
        let outbound = self.connections.outbound(&connection, compression);
        let reader = InboundStream {
            connections: self.connections.clone(),
            connection,
            outbound: outbound.clone(),
            carries_pushes: false,
            dialed: request.extensions().get().cloned(),
        };

        // The response must start before the client sends a message: some SDKs wait for its
        // headers.
        tokio::spawn(reader.run(request.into_inner()));

        // The messages come from `outbound`. The empty stream only satisfies tonic's signature.
        let mut response = Response::new(stream::empty());
        response.extensions_mut().insert(outbound);
        Ok(response)
    }
}

/// Reads the messages of the client on one stream.
struct InboundStream {
    connections: Arc<Connections>,
    connection: Arc<Connection>,
    outbound: Arc<Outbound>,
    /// Whether pushes are sent on this stream.
    carries_pushes: bool,
    /// The host and port that the client has connected to. They may be those of a proxy.
    dialed: Option<Authority>,
}

impl InboundStream {
    /// Handles the client's messages until the stream ends. If pushes were sent on this stream, the
    /// connection is closed too.
    async fn run(mut self, mut inbound: Streaming<Payload>) {
        let (observed_reason, error_status) = loop {
            match inbound.message().await {
                Ok(Some(payload)) => self.handle_message(&payload),
                Ok(None) => break (CloseReason::StreamEnded, None),
                // A client that shuts down cancels its streams, which is an orderly end. A killed
                // process cannot do that, so its connection just breaks.
                Err(error) if error.code() == Code::Cancelled => {
                    break (CloseReason::StreamEnded, Some(status::unreadable()));
                }
                Err(_) => break (CloseReason::TransportBroke, Some(status::unreadable())),
            }
        };

        if !self.carries_pushes {
            self.outbound.end(error_status);
            return;
        }

        // The client cannot receive pushes any more. Nacos would keep the connection, but here it
        // is closed.
        let now = self.connections.runtime().clock().tick();
        let dialed = self.dialed.as_ref();
        // The real cause may be another, such as a stall of this node or a broken path through a
        // proxy, which the address that the client dialed can reveal.
        let reason = self.connection.close_reason(now, observed_reason, dialed);
        self.connections.close(&self.connection, reason);
    }

    /// Handles one message of the client: the set-up of the connection, or the ack of a push.
    /// Others are ignored.
    fn handle_message(&mut self, payload: &Payload) {
        let Some(metadata) = &payload.metadata else {
            return;
        };
        let body = payload.body.as_ref().map_or(&[][..], |body| &body.value);

        if metadata.r#type == "ConnectionSetupRequest" {
            self.set_up(body, &metadata.client_ip);
        } else if metadata.r#type.ends_with("Response") {
            let Some((request_id, success)) = wire::ack(body) else {
                return;
            };
            self.connections
                .acked(&self.connection, request_id, success);
        } else {
            // The Node.js SDK sends health checks here and expects no response. Unknown messages
            // are ignored too.
            tracing::trace!(
                connection = %self.connection.id(), kind = %Quoted(&metadata.r#type),
                "ignored on the stream"
            );
        }
    }

    /// Handles a `ConnectionSetupRequest`: registers the connection, or closes it if that is
    /// rejected. The stream of the first set-up carries the pushes. A client that negotiates
    /// abilities gets a `SetupAckRequest`. A malformed body is ignored.
    fn set_up(&mut self, body: &[u8], client_ip: &str) {
        let Some(setup) = wire::decode_setup(body) else {
            tracing::debug!(connection = %self.connection.id(), "malformed set-up ignored");
            return;
        };

        let is_first_set_up = !self.connection.is_registered();
        if let Err(rejected) =
            self.connections
                .register(&self.connection, &setup, client_ip, &self.outbound)
        {
            tracing::info!(connection = %self.connection.id(), %rejected, "setup rejected");
            self.outbound.end(None);
            self.connections
                .close(&self.connection, CloseReason::Rejected);
            return;
        }
        // A connection may have several streams. Pushes use the one that has set it up first.
        self.carries_pushes |= is_first_set_up;

        // Only a client that has sent its table of abilities expects an ack.
        if setup.negotiates {
            let sent = self.outbound.send("SetupAckRequest", wire::setup_ack());
            if sent.is_err() {
                self.connections
                    .close(&self.connection, CloseReason::TooSlow);
            }
        }
    }
}
