//! A gRPC client that can send any message.

use bytes::{Buf, BufMut, Bytes};
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message as _;
use roster_model::ClientId;
use roster_net::grpc::{
    bi_request_stream_client::BiRequestStreamClient, request_client::RequestClient,
};
use roster_wire::proto::{Metadata, Payload, google::protobuf::Any};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    task::JoinSet,
};
use tokio_stream::StreamExt;
use tonic::{
    Request, Status, Streaming,
    body::Body,
    client::Grpc,
    codec::{Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder},
};
use tower::Service;

use super::{
    BiStream,
    transport::{self, Transport},
};
use crate::DEADLINE;

/// The result of a unary call.
pub type Outcome = Result<Answer, Status>;

/// The response to a unary call.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The type of the response.
    pub kind: String,
    /// The body of the response.
    pub body: Value,
}

impl Answer {
    fn read(payload: Payload) -> Self {
        let metadata = payload.metadata.expect("an answer has metadata");
        assert_eq!(metadata.client_ip, "", "answers name no address");
        assert!(metadata.headers.is_empty(), "answers have no headers");
        let body = payload.body.expect("an answer has a body");
        assert_eq!(body.type_url, "", "answers have no type url");
        Self {
            kind: metadata.r#type,
            body: serde_json::from_slice(&body.value).expect("an answer is JSON"),
        }
    }
}

/// A message of the type `kind`, from a client that claims the address 10.9.9.9.
pub fn payload(kind: &str, body: impl Into<Bytes>) -> Payload {
    let metadata = Metadata {
        r#type: kind.to_owned(),
        client_ip: "10.9.9.9".to_owned(),
        headers: Default::default(),
    };
    Payload {
        metadata: Some(metadata),
        body: Some(Any {
            type_url: String::new(),
            value: body.into(),
        }),
    }
}

/// The body of a gRPC request for a service in the default namespace and group.
pub fn named(service: &str, mut request: Value) -> String {
    request["namespace"] = "public".into();
    request["serviceName"] = service.into();
    request["groupName"] = "DEFAULT_GROUP".into();
    request.to_string()
}

/// One connection to a node. To the node it is one client.
pub struct RawClient {
    transport: Transport,
    /// What the client says it has connected to. Unless that is the node, the node assumes a proxy.
    origin: hyper::Uri,
    /// Whether the following calls and streams announce that they can decode gzip.
    pub accepts_gzip: bool,
    _driver: JoinSet<hyper::Result<()>>,
}

/// Above the limits of all SDKs, because the tests check that the node respects these limits.
const LONGEST: usize = 64 * 1024 * 1024;

const ORIGIN: &str = "http://127.0.0.1";

impl RawClient {
    /// Connects to the gRPC port.
    pub async fn open(port: u16) -> Self {
        let socket = TcpStream::connect(("127.0.0.1", port))
            .await
            .expect("the node accepts");
        socket.set_nodelay(true).expect("a TCP socket");
        let origin = format!("http://127.0.0.1:{port}").parse().expect("a URL");
        Self {
            origin,
            ..Self::over(socket).await.expect("the node speaks HTTP/2")
        }
    }

    /// Uses an open connection, for example one with TLS.
    pub async fn over(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> hyper::Result<Self> {
        let (transport, driver) = transport::over(socket).await?;
        Ok(Self {
            transport,
            origin: hyper::Uri::from_static(ORIGIN),
            accepts_gzip: false,
            _driver: driver,
        })
    }

    /// The connection id that the node assigned.
    pub async fn id(&self) -> ClientId {
        let check = self
            .call("ServerCheckRequest", "{}")
            .await
            .expect("a server check is answered");
        ClientId::from(check.body["connectionId"].as_str().expect("an id"))
    }

    /// Sends a request of the type `kind`.
    pub async fn call(&self, kind: &str, body: impl Into<String>) -> Outcome {
        self.unary(payload(kind, body.into())).await
    }

    /// Registers an instance. Returns the body of the response.
    pub async fn register(&self, service: &str, instance: Value) -> Value {
        let body = named(
            service,
            json!({"type": "registerInstance", "instance": instance}),
        );
        self.call("InstanceRequest", body)
            .await
            .expect("answered")
            .body
    }

    /// Subscribes to these clusters of a service, which must succeed.
    pub async fn subscribe(&self, service: &str, clusters: &str) {
        let body = named(service, json!({"subscribe": true, "clusters": clusters}));
        let answer = self
            .call("SubscribeServiceRequest", body)
            .await
            .expect("answered");
        assert_eq!(answer.body["resultCode"], 200, "{}", answer.body);
    }

    /// Sends any message as a unary call.
    pub async fn unary(&self, payload: Payload) -> Outcome {
        let client = RequestClient::with_origin(self.transport.clone(), self.origin.clone());
        let mut client = client.max_decoding_message_size(LONGEST);
        if self.accepts_gzip {
            client = client.accept_compressed(CompressionEncoding::Gzip);
        }
        let answer = in_time(client.request(payload)).await?;
        Ok(Answer::read(answer.into_inner()))
    }

    /// Sends a compressed message.
    pub async fn gzipped(&self, payload: Payload) -> Outcome {
        let client = RequestClient::with_origin(self.transport.clone(), self.origin.clone());
        let mut client = client.send_compressed(CompressionEncoding::Gzip);
        let answer = in_time(client.request(payload)).await?;
        Ok(Answer::read(answer.into_inner()))
    }

    /// Sends any bytes to any path.
    pub async fn bytes(&self, path: &'static str, message: &'static [u8]) -> Outcome {
        let mut client = Grpc::with_origin(self.transport.clone(), self.origin.clone());
        client
            .ready()
            .await
            .map_err(|fault| Status::unavailable(fault.to_string()))?;
        let path = hyper::http::uri::PathAndQuery::from_static(path);
        let answer =
            in_time(client.unary(Request::new(Bytes::from_static(message)), path, BytesCodec))
                .await?;
        Ok(Answer::read(
            Payload::decode(answer.into_inner()).expect("an answer is a payload"),
        ))
    }

    /// Sends only the first `sent` bytes of a message, and never reads the response. Dropping the
    /// task cancels the call.
    pub fn start_call(&self, payload: &Payload, sent: usize) -> JoinSet<()> {
        let message = payload.encode_to_vec();
        let whole = [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat();
        let (sent, whole) = (sent.min(whole.len()), Bytes::from(whole));
        let first = tokio_stream::once(Ok::<_, Status>(Frame::data(whole.slice(..sent))));
        let body = match sent < whole.len() {
            true => Body::new(StreamBody::new(first.chain(tokio_stream::pending()))),
            false => Body::new(StreamBody::new(first)),
        };
        let request = hyper::Request::post(format!("{ORIGIN}/Request/request"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let call = self
            .transport
            .clone()
            .call(request.body(body).expect("a request"));
        let holding = async {
            let _unread = call.await;
            std::future::pending::<()>().await;
        };
        JoinSet::from_iter([holding])
    }

    /// Opens a stream that acknowledges each push.
    pub async fn stream(&self) -> BiStream {
        self.stream_acking(super::stream::acknowledge).await
    }

    /// Opens a stream and drops it. Fails if the node rejects it.
    pub async fn try_stream(&self) -> Result<(), Status> {
        let mut client =
            BiRequestStreamClient::with_origin(self.transport.clone(), self.origin.clone());
        let opening = client.request_bi_stream(tokio_stream::pending::<Payload>());
        in_time(opening).await.map(drop)
    }

    /// Opens a stream and sends one message. The stream is never read.
    pub async fn unread_stream(&self, first: Payload) -> Streaming<Payload> {
        let mut client =
            BiRequestStreamClient::with_origin(self.transport.clone(), self.origin.clone());
        let outgoing = tokio_stream::once(first).chain(tokio_stream::pending());
        in_time(client.request_bi_stream(outgoing))
            .await
            .expect("a stream opens")
            .into_inner()
    }

    /// Opens a stream. `ack` creates the answer to each message.
    pub async fn stream_acking(
        &self,
        ack: impl Fn(&super::Message) -> Option<Payload> + Send + 'static,
    ) -> BiStream {
        let mut client =
            BiRequestStreamClient::with_origin(self.transport.clone(), self.origin.clone());
        if self.accepts_gzip {
            client = client.accept_compressed(CompressionEncoding::Gzip);
        }
        BiStream::open(client.max_decoding_message_size(LONGEST), ack).await
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    tokio::time::timeout(DEADLINE, call)
        .await
        .expect("a call is answered in time")
}

/// Sends and receives messages without encoding them.
struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
