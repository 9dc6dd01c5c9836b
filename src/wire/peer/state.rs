//! States of publications, and the parts that forwarded writes consist of too.

use std::{num::NonZeroU32, sync::Arc};

use roster_model::{
    Attributes, ClientId, HybridTime, Incarnation, Instance, InstanceId, Metadata, NodeId,
    Publication, PublicationId, PublicationState, Published, ServiceKey, SteadyTime, SuspicionTime,
    Version,
};

use crate::{
    peer::{
        MessageError,
        error::{checked_text, decode_client},
    },
    proto::peer as proto,
    raft::{decode, encode},
};

/// The bits in the lower half of a node id.
const LOW: u32 = 64;

/// Encodes a node id as two halves, because protobuf has no 128-bit numbers.
pub fn encode_node(node: NodeId) -> proto::Node {
    proto::Node {
        high: (node.0 >> LOW) as u64,
        low: node.0 as u64,
    }
}

/// Decodes a node id from its two halves.
pub fn decode_node(node: proto::Node) -> NodeId {
    NodeId(u128::from(node.high) << LOW | u128::from(node.low))
}

/// Converts an incarnation of a node to protobuf.
pub fn encode_incarnation(incarnation: Incarnation) -> proto::Incarnation {
    proto::Incarnation {
        node: Some(encode_node(incarnation.node)),
        since: incarnation.since,
    }
}

/// Reads an incarnation of a node from protobuf. Fails if it or its node id is missing.
pub fn decode_incarnation(
    incarnation: Option<proto::Incarnation>,
) -> Result<Incarnation, MessageError> {
    let incarnation = incarnation.ok_or(MessageError::Missing("an incarnation"))?;
    let node = incarnation.node.ok_or(MessageError::Missing("a node"))?;
    Ok(Incarnation {
        node: decode_node(node),
        since: incarnation.since,
    })
}

pub(super) fn encode_version(version: Version) -> proto::Version {
    proto::Version {
        time: version.time.0,
        node: Some(encode_node(version.node)),
        heard: version.heard.0,
    }
}

/// Reads the version of a publication from protobuf. Fails if it or its node id is missing.
pub(super) fn decode_version(version: Option<proto::Version>) -> Result<Version, MessageError> {
    let version = version.ok_or(MessageError::Missing("a version"))?;
    let node = version.node.ok_or(MessageError::Missing("a node"))?;
    Ok(Version {
        time: SteadyTime(version.time),
        heard: HybridTime(version.heard),
        node: decode_node(node),
    })
}

/// Converts the id of a publication, which is its client and its service, to protobuf.
pub(super) fn encode_id(id: &PublicationId) -> proto::PublicationId {
    proto::PublicationId {
        client: id.client.as_str().into(),
        service: Some(encode_service(&id.service)),
    }
}

/// Reads the client and the service of a publication from protobuf. Fails if either is missing or
/// illegal, or the client publishes a persistent instance.
pub(super) fn decode_id(id: Option<&proto::PublicationId>) -> Result<PublicationId, MessageError> {
    let id = id.ok_or(MessageError::Missing("the id of a publication"))?;
    Ok(PublicationId {
        client: decode_client(&id.client)?,
        service: Arc::new(decode_service(id.service.as_ref())?),
    })
}

/// Converts the name of a service to protobuf.
pub fn encode_service(service: &ServiceKey) -> proto::Service {
    proto::Service {
        namespace: service.namespace.as_str().into(),
        group: service.group.as_str().into(),
        name: service.name.as_str().into(),
    }
}

/// Reads the name of a service from protobuf. Fails if it is missing or illegal.
pub fn decode_service(service: Option<&proto::Service>) -> Result<ServiceKey, MessageError> {
    let service = service.ok_or(MessageError::Missing("a service"))?;
    checked_text("a service's name", &service.name)?;
    Ok(ServiceKey::new(
        &service.namespace,
        &service.group,
        &service.name,
    )?)
}

/// Converts an instance to protobuf.
pub fn encode_instance(instance: &Instance) -> proto::Instance {
    let label = |(key, value): (&str, &str)| proto::Label {
        key: key.into(),
        value: value.into(),
    };
    proto::Instance {
        ip: instance.ip.as_str().into(),
        port: instance.port.into(),
        cluster: instance.cluster.as_str().into(),
        weight: instance.weight.to_bits(),
        healthy: instance.healthy,
        enabled: instance.enabled,
        metadata: instance.metadata.iter().map(label).collect(),
        id: match &instance.id {
            InstanceId::Derived => None,
            id if id.is_pending() => Some(proto::instance::Id::Generated(proto::Generated {})),
            InstanceId::Given(id) => Some(proto::instance::Id::Given(id.to_string())),
        },
    }
}

/// Reads an instance from protobuf, and checks its weight, its port and the lengths of its texts.
pub fn decode_instance(instance: proto::Instance) -> Result<Instance, MessageError> {
    let weight = f64::from_bits(instance.weight);
    if !weight.is_finite() {
        return Err(MessageError::Range("a weight"));
    }

    let id = match instance.id {
        None => InstanceId::Derived,
        // The id is yet to be generated, when the instance is published.
        Some(proto::instance::Id::Generated(_)) => InstanceId::pending(),
        Some(proto::instance::Id::Given(id)) => {
            checked_text("an instance's id", &id)?;
            InstanceId::Given(Box::new(id.into()))
        }
    };

    let labels: Result<Metadata, MessageError> = instance
        .metadata
        .iter()
        .map(|label| {
            let key = checked_text("a label", &label.key)?;
            let value = checked_text("a label's value", &label.value)?;
            Ok((key, value))
        })
        .collect();

    Ok(Instance {
        ip: checked_text("an address", &instance.ip)?,
        port: u16::try_from(instance.port).map_err(|_| MessageError::Range("a port"))?,
        cluster: checked_text("a cluster", &instance.cluster)?,
        weight,
        healthy: instance.healthy,
        enabled: instance.enabled,
        metadata: labels?,
        id,
    })
}

/// Converts the single instance or the batch of a publication to protobuf.
pub fn encode_content(content: &Published) -> proto::Content {
    proto::Content {
        batch: matches!(content, Published::Batch(_)),
        instances: content.instances().iter().map(encode_instance).collect(),
    }
}

/// Reads the instances of a publication from protobuf. Unless it is a batch, it must have exactly
/// one.
pub fn decode_content(content: Option<proto::Content>) -> Result<Published, MessageError> {
    let content = content.ok_or(MessageError::Missing("a content"))?;
    let instances: Result<Vec<Instance>, MessageError> =
        content.instances.into_iter().map(decode_instance).collect();
    let mut instances = instances?;
    if content.batch {
        return Ok(Published::Batch(instances.into()));
    }
    match (instances.pop(), instances.is_empty()) {
        (Some(instance), true) => Ok(Published::One(instance)),
        _ => Err(MessageError::Range("the number of instances")),
    }
}

fn encode_publication(publication: &Publication) -> proto::Publication {
    proto::Publication {
        published: publication.published.0,
        rank: publication.rank.0,
        beating: publication.beating,
        suspected_at: publication.suspected_at.map_or(0, |time| time.0.get()),
        content: Some(encode_content(&publication.content)),
    }
}

/// Reads a publication of `client` from protobuf. Fails if an instance id is still pending, or if
/// it expects heartbeats but is a batch or belongs to a connection.
fn decode_publication(
    client: &ClientId,
    publication: proto::Publication,
) -> Result<Publication, MessageError> {
    let content = decode_content(publication.content)?;
    if content
        .instances()
        .iter()
        .any(|instance| instance.id.is_pending())
    {
        return Err(MessageError::IdNotGenerated);
    }

    // Heartbeats exist only for a single instance of a client over HTTP.
    let can_beat = client.is_address() && matches!(content, Published::One(_));
    if publication.beating && !can_beat {
        return Err(MessageError::Beating);
    }

    Ok(Publication {
        published: HybridTime(publication.published),
        rank: SteadyTime(publication.rank),
        beating: publication.beating,
        suspected_at: NonZeroU32::new(publication.suspected_at).map(SuspicionTime),
        content,
    })
}

/// Converts a publication or its tombstone, with version, owner and lease, to protobuf for other
/// nodes and the journal.
pub fn encode_state(state: &PublicationState) -> proto::PublicationState {
    proto::PublicationState {
        id: Some(encode_id(&state.id)),
        version: Some(encode_version(state.version)),
        owner: Some(encode_incarnation(state.owner)),
        lease: state.lease,
        agent: state.attributes.agent.as_str().into(),
        app: state.attributes.app.as_str().into(),
        host: state.attributes.host.as_str().into(),
        publication: state.publication.as_ref().map(encode_publication),
        ended: state.ended.as_ref().map(encode).unwrap_or_default(),
        successor: state
            .successor
            .as_ref()
            .map(|client| client.as_str().into()),
    }
}

/// Reads a publication or its tombstone from protobuf. Fails if a part is invalid, or the version
/// was not made by the owner. An unreadable cause is dropped instead, because newer nodes may know
/// more causes.
pub fn decode_state(state: proto::PublicationState) -> Result<PublicationState, MessageError> {
    let id = decode_id(state.id.as_ref())?;
    let publication = match state.publication {
        Some(publication) => Some(decode_publication(&id.client, publication)?),
        None => None,
    };

    // Only the owner gives versions to a publication.
    let version = decode_version(state.version)?;
    let owner = decode_incarnation(state.owner)?;
    if version.node != owner.node {
        return Err(MessageError::Version);
    }

    Ok(PublicationState {
        id,
        version,
        owner,
        lease: state.lease,
        attributes: Attributes {
            agent: checked_text("an agent", &state.agent)?,
            app: checked_text("an application", &state.app)?,
            host: checked_text("a host", &state.host)?,
        },
        publication,
        // Why the publication ended. An unknown cause is dropped: it may come from a newer node.
        ended: decode(&state.ended).ok(),
        successor: state.successor.as_deref().map(decode_client).transpose()?,
    })
}
