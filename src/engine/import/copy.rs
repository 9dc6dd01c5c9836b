//! Decides what a migration does with one persistent value, by a three-way comparison.
//!
//! The state machine has the digest that the value had when both sides were last equal. So any node
//! can tell which side has changed it, and an interrupted copy goes on.

use std::collections::BTreeSet;

use roster_model::{
    ADMIN_ROLE, AccessOperation, Amended, AmendedMetadata, Amendment, Audience, ChangedBy,
    ClusterMetadata, CommittedKey, CommittedValue, ConfigOperation, MetadataOperation,
    NamespaceOperation, PersistentOperation, ProbeTiming, Proposal, RoleMember, ServiceMetadata,
    ValueCopy,
};
use roster_wire::raft::{encode, encode_value};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::state_machine::State;

/// Why a value is not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CopyConflict {
    /// Roster has a value of its own that differs.
    #[error(
        "is different in Roster; make both sides equal, or run `roster migrate start --overwrite`"
    )]
    Different,
    /// Somebody removed the copy in Roster.
    #[error(
        "was removed in Roster; remove it in Nacos too, or run `roster migrate start --overwrite`"
    )]
    Removed,
    /// The copy would change an admin of Roster.
    #[error("stays as it is, because a migration never changes an admin of Roster")]
    Admin,
}

/// The hash of those parts of a value that both Nacos and Roster can store, to tell which side
/// changed it. `None` for default settings of a service or cluster, which thus count as absent.
pub fn digest(value: &CommittedValue) -> Option<u64> {
    let encoded = match value {
        CommittedValue::Service { metadata, .. } => {
            if *metadata == ServiceMetadata::default() {
                return None;
            }
            encode(metadata)
        }
        CommittedValue::Cluster { metadata, .. } => {
            let metadata = ClusterMetadata {
                timing: ProbeTiming::default(),
                secret_recipients: None,
                ..metadata.clone()
            };
            if metadata == ClusterMetadata::default() {
                return None;
            }
            encode(&metadata)
        }
        CommittedValue::Config(config) if config.audience == Audience::All => {
            let attributes = &config.attributes;
            let description = attributes.description.clone().unwrap_or_default();
            let app = attributes.app.clone().unwrap_or_default();
            let mut tags = BTreeSet::new();
            for tag in attributes.each_tag() {
                tags.insert(tag);
            }
            encode(&(&config.md5, attributes.format, description, app, tags))
        }
        CommittedValue::Config(gray) => encode(&(&gray.md5, &gray.audience)),
        CommittedValue::Namespace(namespace) => {
            let description = namespace.description.clone().unwrap_or_default();
            encode(&(&namespace.name, description))
        }
        CommittedValue::User(user) => encode(&user.password),
        other => encode_value(other),
    };
    Some(xxh3_64(&encoded))
}

/// Plans how to make Roster's value for `key` equal to `theirs`, the value in Nacos. `None` if
/// there is nothing to do. Fails if the value was changed in Roster, unless `overwrite` is set, or
/// if an admin would change. `by` is the author of a removal.
pub fn plan_copy(
    state: &State,
    key: &CommittedKey,
    theirs: Option<CommittedValue>,
    overwrite: bool,
    by: ChangedBy,
) -> Result<Option<ValueCopy>, CopyConflict> {
    let ours = state.get(key);
    let our_digest = ours.as_ref().and_then(digest);
    let their_digest = theirs.as_ref().and_then(digest);
    let base_digest = state.copied(key);

    // The base is the value at the last copy. Absent values and default metadata have no digest.
    let was_never_in_nacos = their_digest.is_none() && base_digest.is_none();
    let is_unchanged = their_digest == base_digest && our_digest == base_digest;
    if was_never_in_nacos || is_unchanged {
        return Ok(None);
    }

    // The copy applies only if Roster's value is still the same when it is committed.
    let mut copy = ValueCopy {
        key: key.clone(),
        expected: state.fingerprint(key),
        change: None,
        digest: their_digest,
    };
    if our_digest == their_digest {
        // Nothing changes, but the digest becomes the new base.
        return Ok(Some(copy));
    }

    let is_removal = their_digest.is_none();
    if changes_admin(state, key, is_removal) {
        return Err(CopyConflict::Admin);
    }

    // A change in Roster is a conflict. But a service that was deleted here returns with its
    // imported instances, and then needs its settings again.
    let is_deleted_service =
        ours.is_none() && matches!(key, CommittedKey::Service(_) | CommittedKey::Cluster(..));
    let is_changed_here = our_digest != base_digest && !is_deleted_service;
    if is_changed_here && !overwrite {
        return Err(match our_digest {
            Some(_) => CopyConflict::Different,
            None => CopyConflict::Removed,
        });
    }

    copy.change = match theirs {
        Some(value) => proposal_for(value, ours.is_some()),
        None => removing(key.clone(), by),
    };
    if copy.change.is_none() {
        // A migration does not make this kind of change, such as the removal of an override.
        return Ok(None);
    }
    Ok(Some(copy))
}

/// Whether a copy to `key` would change the account of an admin, or take the role from one.
fn changes_admin(state: &State, key: &CommittedKey, is_removal: bool) -> bool {
    match key {
        CommittedKey::User(user) => {
            let membership = RoleMember {
                role: ADMIN_ROLE.into(),
                user: user.clone(),
            };
            state.get(&CommittedKey::RoleMember(membership)).is_some()
        }
        CommittedKey::RoleMember(member) => member.role == ADMIN_ROLE && is_removal,
        _ => false,
    }
}

/// The proposal that stores a value, for a migration or for restoring a namespace from a backup.
/// `exists` says whether the key already has a value, so that it is updated instead of created.
/// `None` for the kinds that are never copied, such as switches and token keys.
pub fn proposal_for(value: CommittedValue, exists: bool) -> Option<Proposal> {
    Some(match value {
        CommittedValue::Service {
            service, metadata, ..
        } if exists => Proposal::Metadata(MetadataOperation::Update { service, metadata }),
        CommittedValue::Service {
            service,
            ephemeral,
            metadata,
        } => Proposal::Metadata(MetadataOperation::Create {
            service,
            ephemeral,
            metadata,
        }),
        CommittedValue::Cluster {
            service,
            cluster,
            metadata,
        } => Proposal::Metadata(MetadataOperation::UpdateCluster {
            service,
            cluster,
            metadata,
        }),

        CommittedValue::Instance { service, instance } => {
            Proposal::Instance(PersistentOperation::Register { service, instance })
        }
        CommittedValue::Override {
            service,
            address,
            value,
        } => {
            let amendment = Amendment {
                weight: value.weight.map_or(Amended::Unset, Amended::Set),
                enabled: value.enabled.map_or(Amended::Unset, Amended::Set),
                metadata: AmendedMetadata::Replace(value.metadata),
                ..Amendment::default()
            };
            Proposal::Metadata(MetadataOperation::Override {
                service,
                amendments: vec![(address, amendment)],
            })
        }

        CommittedValue::Namespace(namespace) if exists => {
            Proposal::Namespace(NamespaceOperation::Update(namespace))
        }
        CommittedValue::Namespace(namespace) => {
            Proposal::Namespace(NamespaceOperation::Create(namespace))
        }

        CommittedValue::User(user) if exists => {
            Proposal::Access(AccessOperation::SetPassword(user))
        }
        CommittedValue::User(user) => Proposal::Access(AccessOperation::CreateUser(user)),
        CommittedValue::RoleMember(member) => Proposal::Access(AccessOperation::AddRole(member)),
        CommittedValue::Permission(permission) => {
            Proposal::Access(AccessOperation::AddPermission(permission))
        }

        CommittedValue::Config(mut config) => {
            config.attributes.make_explicit();
            Proposal::Config(ConfigOperation::publish(*config))
        }
        _ => return None,
    })
}

/// The proposal that removes the value with this key. `by` is the author if it is a config. `None`
/// for the kinds that a migration never removes, such as overrides, which expire by themselves, and
/// the settings of services, which Nacos drops as soon as a service is empty.
fn removing(key: CommittedKey, by: ChangedBy) -> Option<Proposal> {
    Some(match key {
        CommittedKey::Instance(service, ip, port) => {
            Proposal::Instance(PersistentOperation::Deregister { service, ip, port })
        }
        CommittedKey::Namespace(id) => Proposal::Namespace(NamespaceOperation::Delete(id)),
        CommittedKey::User(name) => Proposal::Access(AccessOperation::DeleteUser(name)),
        CommittedKey::RoleMember(RoleMember { role, user }) => {
            Proposal::Access(AccessOperation::RemoveRole(role, Some(user)))
        }
        CommittedKey::Permission(permission) => {
            Proposal::Access(AccessOperation::RemovePermission(permission))
        }
        CommittedKey::Config(key, gray) => {
            Proposal::Config(ConfigOperation::remove(key, &gray, by))
        }
        _ => return None,
    })
}
