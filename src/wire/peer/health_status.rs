//! What health checks found out about instances.

use std::sync::Arc;

use crate::{
    model::{Address, ClientId, HybridTime, InstanceVerdict, PublicationId, Verdict},
    proto::peer as proto,
    wire::peer::{MessageError, decode_node, decode_service, encode_node, error::text, state::encode_id},
};

pub(super) fn encode_verdict(told: &InstanceVerdict) -> proto::Verdict {
    let InstanceVerdict { publication, address, verdict } = told;
    proto::Verdict {
        publication: Some(encode_id(publication)),
        ip: address.ip.as_str().into(),
        port: address.port.into(),
        cluster: address.cluster.as_str().into(),
        healthy: verdict.healthy,
        reason: verdict.reason.as_str().into(),
        since: verdict.since.0,
        by: Some(encode_node(verdict.by)),
    }
}

pub(super) fn decode_verdict(told: proto::Verdict) -> Result<InstanceVerdict, MessageError> {
    let id = told.publication.ok_or(MessageError::Missing("the id of a publication"))?;
    if id.client.is_empty() {
        return Err(MessageError::Length("a client's id", 0));
    }
    // Unlike publications between nodes, this may be about a persistent instance.
    let client = ClientId::from(text("a client's id", &id.client)?.as_str());
    let service = Arc::new(decode_service(id.service.as_ref())?);
    let port = u16::try_from(told.port).map_err(|_| MessageError::Range("a port"))?;
    let (ip, cluster) = (text("an address", &told.ip)?, text("a cluster", &told.cluster)?);
    let by = decode_node(told.by.ok_or(MessageError::Missing("a node"))?);
    let reason = text("a reason", &told.reason)?;
    Ok(InstanceVerdict {
        publication: PublicationId { client, service },
        address: Address { ip, port, cluster },
        verdict: Verdict { healthy: told.healthy, reason, since: HybridTime(told.since), by },
    })
}
