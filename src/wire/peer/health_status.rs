//! Encodes health statuses.

use std::sync::Arc;

use roster_model::{Address, ClientId, HealthStatus, HybridTime, InstanceHealth, PublicationId};

use crate::{
    peer::{MessageError, decode_node, decode_service, encode_node, error::text, state::encode_id},
    proto::peer as proto,
};

pub(super) fn encode_status(told: &InstanceHealth) -> proto::HealthStatus {
    let InstanceHealth { publication, address, status } = told;
    proto::HealthStatus {
        publication: Some(encode_id(publication)),
        ip: address.ip.as_str().into(),
        port: address.port.into(),
        cluster: address.cluster.as_str().into(),
        healthy: status.healthy,
        reason: status.reason.as_str().into(),
        since: status.since.0,
        by: Some(encode_node(status.by)),
    }
}

pub(super) fn decode_status(told: proto::HealthStatus) -> Result<InstanceHealth, MessageError> {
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
    Ok(InstanceHealth {
        publication: PublicationId { client, service },
        address: Address { ip, port, cluster },
        status: HealthStatus { healthy: told.healthy, reason, since: HybridTime(told.since), by },
    })
}
