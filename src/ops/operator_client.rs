//! Calls the gRPC service of `operator_service.rs` on another node.
//!
//! The generated client has a copy of tonic's call path for each method. Here all methods share one
//! call that carries encoded messages, and [`OperatorRequest`] pairs each request with its answer.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use roster_cluster::peer::MESSAGE_BYTES;
use roster_wire::proto::operator as proto;
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
    transport::Channel,
};

/// The request of one method of the operator service.
pub(crate) trait OperatorRequest: Message {
    /// The gRPC path of the method.
    const PATH: &'static str;
    /// The response of the method.
    type Answer: Message + Default;
}

/// Implements [`OperatorRequest`] for each method, and tests the table against the `.proto` file.
macro_rules! operator_methods {
    ($($method:ident($request:ident) -> $answer:ident;)*) => {
        $(impl OperatorRequest for proto::$request {
            const PATH: &'static str =
                concat!("/roster.operator.v1.Operator/", stringify!($method));
            type Answer = proto::$answer;
        })*

        #[test]
        fn methods_match_the_service_definition() {
            let definition = include_str!("../../proto/operator.proto");
            let prefix = format!("/{}/", roster_net::grpc::operator_server::SERVICE_NAME);
            $(
                let method = proto::$request::PATH.strip_prefix(&prefix).expect("the service");
                let request = stringify!($request);
                let answer = stringify!($answer);
                let line = format!("rpc {method}({request}) returns ({answer});");
                assert!(definition.contains(&line), "{line}");
            )*
        }
    };
}

operator_methods! {
    Subscribers(SubscribersRequest) -> SubscribersAnswer;
    SubscriberCounts(SubscriberCountsRequest) -> SubscriberCountsAnswer;
    Connections(ConnectionsRequest) -> ConnectionsAnswer;
    Drain(DrainRequest) -> DrainAnswer;
    Explain(ExplainRequest) -> ExplainAnswer;
    Readers(ReadersRequest) -> ReadersAnswer;
    Clients(ClientsRequest) -> ClientsAnswer;
    Dependencies(DependenciesRequest) -> DependenciesAnswer;
    Load(LoadRequest) -> LoadAnswer;
    Lookup(LookupRequest) -> LookupAnswer;
    ConfigListeners(ConfigListenersRequest) -> ConfigListenersAnswer;
    DepartedListeners(DepartedListenersRequest) -> DepartedListenersAnswer;
    Audit(AuditRequest) -> AuditAnswer;
    Identities(IdentitiesRequest) -> IdentitiesAnswer;
    UserClients(UserClientsRequest) -> UserClientsAnswer;
    Examine(ExamineRequest) -> ExamineAnswer;
    State(StateRequest) -> StateAnswer;
    Bridges(BridgesRequest) -> BridgesAnswer;
}

/// Sends an encoded request to the method at `path`, and returns the encoded answer.
pub(crate) async fn call(
    channel: Channel,
    path: &'static str,
    request: Bytes,
) -> Result<Bytes, Status> {
    let mut client = Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES);
    if let Err(error) = client.ready().await {
        return Err(Status::unknown(format!("Service was not ready: {error}")));
    }

    let path = PathAndQuery::from_static(path);
    let response = client
        .unary(Request::new(request), path, PassThroughCodec)
        .await?;
    Ok(response.into_inner())
}

/// A gRPC codec for messages that the caller encodes and decodes itself.
struct PassThroughCodec;

impl Codec for PassThroughCodec {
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

impl Encoder for PassThroughCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for PassThroughCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
