//! Encodes and decodes forwarded writes and their answers.
//!
//! The answer contains what the client publishes now. The forwarding node stores that before it
//! answers its own caller, so the caller can read its own write.

use std::{ops::Range, time::Duration};

use roster_engine::node::{Beat, NodeError, Reply, Write, WriteOperation};
use roster_model::{NodeId, PublicationState, RegistryError, Requester, SteadyTime};
use roster_wire::{
    peer::{
        MessageError, decode_client, decode_content, decode_instance, decode_service, decode_state,
        encode_content, encode_instance, encode_service, encode_state,
    },
    proto::{
        peer as proto,
        peer::{forward_answer::Result as Outcome, forward_request::Write as Kind},
    },
};
use thiserror::Error;

/// The answer to a forwarded write.
#[derive(Debug)]
pub struct ForwardedReply {
    /// The reply or the rejection of the responsible node.
    pub result: Result<Reply, NodeError>,
    /// What the client publishes now. None if the responsible node does not know the client.
    pub state: Option<PublicationState>,
}

/// Why a forwarded write has no answer.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ForwardError {
    /// There is no stream to that node. The write did not happen.
    #[error("this node is not connected to node {0}")]
    NotConnected(NodeId),
    /// No answer came in time. The write may have happened, or may still happen.
    #[error("the responsible node did not answer within {0:?}")]
    TimedOut(Duration),
    /// The request failed. The write may have happened.
    #[error("the request to the responsible node failed: {0}")]
    Failed(String),
    /// The answer cannot be decoded. The write happened.
    #[error("the answer of the responsible node cannot be decoded: {0}")]
    Malformed(#[from] MessageError),
}

impl ForwardError {
    /// The name of the error in metrics.
    pub(super) fn name(&self) -> &'static str {
        match self {
            ForwardError::NotConnected(_) => "not-connected",
            ForwardError::TimedOut(_) => "timed-out",
            ForwardError::Failed(_) => "failed",
            ForwardError::Malformed(_) => "malformed",
        }
    }
}

/// Encodes a write for the responsible node. `valid` lasts from when this node received the write
/// until the receiver must reject it as too late.
pub(super) fn encode_write(write: &Write, valid: Range<SteadyTime>) -> proto::ForwardRequest {
    let kind = match &write.what {
        WriteOperation::Register(content) => Kind::Register(encode_content(content)),
        WriteOperation::RegisterBeating(instance) => {
            Kind::RegisterBeating(encode_instance(instance))
        }
        WriteOperation::Beat(instance) => Kind::Beat(proto::Beat {
            instance: instance.as_deref().map(encode_instance),
        }),
        WriteOperation::Deregister => Kind::Deregister(proto::Deregister {}),
    };
    let by = write.by.as_deref().map(|requester| proto::Requester {
        address: requester.address.to_string(),
        user: requester.user.as_deref().map(Into::into),
    });

    proto::ForwardRequest {
        client: write.client.as_str().into(),
        service: Some(encode_service(&write.service)),
        write: Some(kind),
        received: valid.start.0,
        expires: valid.end.0,
        by,
    }
}

/// Decodes a forwarded write. Fails unless its client is an address, because writes of gRPC
/// connections are never forwarded.
pub(super) fn decode_write(request: proto::ForwardRequest) -> Result<Write, MessageError> {
    let client = decode_client(&request.client)?;
    if !client.is_address() {
        return Err(MessageError::Range(
            "the kind of a forwarded write's client",
        ));
    }

    let what = match request.write.ok_or(MessageError::Missing("a write"))? {
        Kind::Register(content) => WriteOperation::Register(decode_content(Some(content))?),
        Kind::RegisterBeating(instance) => {
            WriteOperation::RegisterBeating(Box::new(decode_instance(instance)?))
        }
        Kind::Beat(beat) => {
            let instance = beat.instance.map(decode_instance).transpose()?;
            WriteOperation::Beat(instance.map(Box::new))
        }
        Kind::Deregister(_) => WriteOperation::Deregister,
    };

    let by = request.by.map(decode_requester).transpose()?.map(Box::new);
    Ok(Write {
        client,
        service: decode_service(request.service.as_ref())?,
        what,
        by,
    })
}

fn decode_requester(requester: proto::Requester) -> Result<Requester, MessageError> {
    let address = requester
        .address
        .parse()
        .map_err(|_| MessageError::Range("the address of a requester"))?;
    Ok(Requester {
        address,
        user: requester.user.map(Into::into),
    })
}

/// Encodes the result of a forwarded write, and what its client publishes now (`state`). `None` if
/// the protocol has no form for the result, as for a full quota. The forwarding node then gets an
/// error, and tries the write itself.
pub(super) fn encode_answer(
    result: Result<Reply, NodeError>,
    state: Option<&PublicationState>,
) -> Option<proto::ForwardAnswer> {
    let outcome = match result {
        Ok(Reply::Done) => Outcome::Done(proto::Done {}),
        Ok(Reply::Deregistered(has_removed)) => Outcome::Deregistered(has_removed),
        Ok(Reply::Beat(Beat::Unknown)) => Outcome::BeatUnknown(proto::BeatUnknown {}),
        Ok(Reply::Beat(Beat::Alive { interval })) => Outcome::Alive(interval),
        Err(NodeError::Registry(RegistryError::ClientGone(client))) => {
            Outcome::ClientGone(client.as_str().into())
        }
        // Both errors mean that the service is persistent: the second is the answer to a batch.
        Err(NodeError::Registry(
            RegistryError::IsPersistent(service) | RegistryError::TakesNoBatch(service),
        )) => Outcome::IsPersistent(encode_service(&service)),
        _ => return None,
    };

    Some(proto::ForwardAnswer {
        result: Some(outcome),
        state: state.map(encode_state),
    })
}

/// Decodes the responsible node's answer: the result of the write, and what the client publishes
/// now.
pub(super) fn decode_answer(answer: proto::ForwardAnswer) -> Result<ForwardedReply, MessageError> {
    let result = match answer.result.ok_or(MessageError::Missing("a result"))? {
        Outcome::Done(_) => Ok(Reply::Done),
        Outcome::Deregistered(has_removed) => Ok(Reply::Deregistered(has_removed)),
        Outcome::BeatUnknown(_) => Ok(Reply::Beat(Beat::Unknown)),
        Outcome::Alive(interval) => Ok(Reply::Beat(Beat::Alive { interval })),
        Outcome::ClientGone(client) => {
            Err(RegistryError::ClientGone(decode_client(&client)?).into())
        }
        Outcome::IsPersistent(service) => {
            Err(RegistryError::IsPersistent(decode_service(Some(&service))?).into())
        }
    };
    Ok(ForwardedReply {
        result,
        state: answer.state.map(decode_state).transpose()?,
    })
}

#[cfg(test)]
mod tests {
    use roster_model::{ClientId, Instance, InstanceId, Published, ServiceKey};

    use super::*;

    fn service() -> ServiceKey {
        ServiceKey::new("dev", "g", "orders").expect("legal")
    }

    #[test]
    fn decoded_writes_are_those_that_were_encoded() {
        let (client, service) = (ClientId::address("10.0.0.1", 80), service());
        let generated = Instance {
            id: InstanceId::pending(),
            weight: 0.5,
            ..Instance::default()
        };
        let one = || Box::new(generated.clone());
        for what in [
            WriteOperation::Register(Published::One(*one())),
            WriteOperation::RegisterBeating(one()),
            WriteOperation::Beat(None),
            WriteOperation::Beat(Some(one())),
            WriteOperation::Deregister,
        ] {
            let user = Some("ann".into());
            let by = (what == WriteOperation::Deregister).then(|| {
                Box::new(Requester {
                    address: [10, 0, 0, 9].into(),
                    user,
                })
            });
            let write = Write {
                client: client.clone(),
                service: service.clone(),
                what,
                by,
            };
            assert_eq!(
                decode_write(encode_write(&write, SteadyTime(5)..SteadyTime(7))),
                Ok(write)
            );
        }
    }

    #[test]
    fn writes_of_connected_clients_are_never_forwarded() {
        let client =
            ClientId::connection(roster_model::NodeId(1), 0, 1, ([10, 0, 0, 1], 80).into());
        let what = WriteOperation::Deregister;
        let write = encode_write(
            &Write {
                client,
                service: service(),
                what,
                by: None,
            },
            SteadyTime(5)..SteadyTime(7),
        );
        assert!(decode_write(write).is_err());
    }

    #[test]
    fn the_caller_gets_the_rejection_that_the_responsible_node_made() {
        let rejections = [
            RegistryError::ClientGone(ClientId::address("h", 1)),
            RegistryError::IsPersistent(service()),
        ];
        for rejected in rejections.map(NodeError::from) {
            let answer = encode_answer(Err(rejected.clone()), None).expect("an answer");
            let Err(again) = decode_answer(answer).expect("readable").result else {
                panic!("a rejection")
            };
            assert_eq!((again.to_string(), again), (rejected.to_string(), rejected));
        }
        assert!(encode_answer(Ok(Reply::Validated(None)), None).is_none());
    }

    #[test]
    fn decoded_replies_are_those_that_were_encoded() {
        let replies = [
            Reply::Done,
            Reply::Deregistered(true),
            Reply::Deregistered(false),
            Reply::Beat(Beat::Unknown),
            Reply::Beat(Beat::Alive { interval: 5_000 }),
        ];
        for reply in replies {
            let shown = format!("{reply:?}");
            let answer = encode_answer(Ok(reply), None).expect("an answer");
            let again = decode_answer(answer)
                .expect("readable")
                .result
                .expect("no rejection");
            assert_eq!(format!("{again:?}"), shown);
        }
    }
}
