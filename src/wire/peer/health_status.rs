//! Encodes health statuses.

use std::sync::Arc;

use roster_model::{Address, ClientId, HealthStatus, HybridTime, InstanceHealth, PublicationId};

use crate::{
    peer::{
        MessageError, decode_node, decode_service, encode_node, error::checked_text,
        state::encode_id,
    },
    proto::peer as proto,
};

/// Converts a probe result, with the instance that it is about, to protobuf for other nodes.
pub(super) fn encode_status(reported: &InstanceHealth) -> proto::HealthStatus {
    let InstanceHealth {
        publication,
        address,
        status,
    } = reported;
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

/// Reads a peer's probe result with the instance that it is about, which may be persistent. Fails
/// if a part is missing, too long or invalid.
pub(super) fn decode_status(reported: proto::HealthStatus) -> Result<InstanceHealth, MessageError> {
    let id = reported
        .publication
        .ok_or(MessageError::Missing("the id of a publication"))?;
    if id.client.is_empty() {
        return Err(MessageError::Length("a client's id", 0));
    }
    // `decode_client` does not fit here: it rejects the clients of persistent instances, which
    // have health statuses too.
    let client = ClientId::from(checked_text("a client's id", &id.client)?.as_str());
    let service = Arc::new(decode_service(id.service.as_ref())?);

    let port = u16::try_from(reported.port).map_err(|_| MessageError::Range("a port"))?;
    let ip = checked_text("an address", &reported.ip)?;
    let cluster = checked_text("a cluster", &reported.cluster)?;

    let by = decode_node(reported.by.ok_or(MessageError::Missing("a node"))?);
    let reason = checked_text("a reason", &reported.reason)?;
    Ok(InstanceHealth {
        publication: PublicationId { client, service },
        address: Address { ip, port, cluster },
        status: HealthStatus {
            healthy: reported.healthy,
            reason,
            since: HybridTime(reported.since),
            by,
        },
    })
}
