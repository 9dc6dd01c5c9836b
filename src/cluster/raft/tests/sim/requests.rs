//! Requests of callers. They reach the node over a queue instead of its HTTP port, and the real
//! group answers them.

use std::sync::Arc;

use compact_str::CompactString;
use futures_util::StreamExt;
use roster_engine::node::Input;
use roster_engine_test_support::Chance;
use roster_model::{
    Address, Amended, AmendedMetadata, Amendment, CommittedKey, CommittedValue, Config, ConfigKey,
    ConfigOperation, Instance, MetadataOperation, PersistentOperation, Proposal, ServiceKey,
};
use tokio::sync::{mpsc, oneshot};

use crate::raft::{Consensus, Group, GroupError, MemberChange};

/// Registers from this number on are overrides of instances. Lower ones are persistent instances.
pub(super) const OVERRIDES: u16 = 1_000;
/// An instance that is never removed, so that its service always exists.
pub(super) const ANCHOR: u16 = 999;

/// A request. Registers are named by their numbers.
pub(super) enum Request {
    Put(u16, u64),
    Delete(u16),
    Read(u16),
    /// Registers an instance in the service with this number.
    Make(u64),
    /// Asks how many instances that service has. The node answers from its own state.
    Count(u64),
    /// Publishes a config of so many bytes.
    Publish(usize),
    Members(MemberChange),
    /// Reads a whole backup.
    Backup,
    /// Does what the server does before it stops.
    Leave,
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    Seen(Option<u64>),
    /// Nothing changed.
    NotDone(String),
    /// Nobody knows whether anything changed.
    Unknown(String),
}

/// A request and where its answer goes.
pub(super) struct Call {
    pub(super) request: Request,
    pub(super) answer: oneshot::Sender<Answer>,
}

/// Answers requests as long as the node runs.
pub(super) async fn answer(group: &Arc<Group>, mut requests: mpsc::Receiver<Call>) {
    while let Some(Call { request, answer }) = requests.recv().await {
        let group = group.clone();
        tokio::spawn(async move {
            // The caller may be gone.
            let _ = answer.send(answer_one(&group, request).await);
        });
    }
    std::future::pending::<()>().await;
}

async fn answer_one(group: &Group, request: Request) -> Answer {
    let result = match request {
        Request::Put(key, version) if key >= OVERRIDES => amend(group, key, version).await,
        Request::Put(key, version) => propose(group, registration(key, version)).await,
        Request::Delete(key) => propose(group, deregistration(key)).await,
        Request::Read(key) => match group.catch_up().await {
            Ok(()) => return read(group, key),
            Err(failure) => Err(failure),
        },
        Request::Make(number) => {
            let instance = Box::new(Instance {
                ip: host(),
                port: 1,
                ..Instance::default()
            });
            let operation = PersistentOperation::Register {
                service: numbered(number),
                instance,
            };
            propose(group, Proposal::Instance(operation)).await
        }
        Request::Count(number) => {
            // The engine has no peers for Distro here, so only the persistent data counts.
            match group.node.runtime.policy().persistent.check() {
                Ok(()) => {
                    let service = group.node.runtime.reader().views().find(&numbered(number));
                    let count = service.map_or(0, |service| service.view().instances);
                    return Answer::Seen(Some(count as u64));
                }
                Err(rejection) => Err(rejection.into()),
            }
        }
        Request::Publish(bytes) => propose(group, publication(bytes)).await,
        Request::Members(change) => group.change_members(change, None).await.map(drop),
        Request::Backup => match group.backup().await {
            Ok(backup) => {
                backup.chunks.for_each(async |_| {}).await;
                Ok(())
            }
            Err(failure) => Err(failure),
        },
        Request::Leave => {
            group.hand_over().await;
            let left = group.node.runtime.handle(Input::Leave);
            left.map(drop).map_err(GroupError::from)
        }
    };
    match result {
        Ok(()) => Answer::Done,
        Err(GroupError::Unknown(why)) => Answer::Unknown(why),
        Err(failure) => Answer::NotDone(failure.to_string()),
    }
}

#[expect(clippy::disallowed_methods, reason = "the writer is in a higher crate")]
async fn propose(group: &Group, change: Proposal) -> Result<(), GroupError> {
    group.propose(change.into()).await.map(drop)
}

/// The node rejects overrides for a service that it does not know yet, so it catches up first.
async fn amend(group: &Group, key: u16, version: u64) -> Result<(), GroupError> {
    group.catch_up().await?;
    propose(group, amendment(key, version)).await
}

fn read(group: &Group, key: u16) -> Answer {
    let Ok(running) = group.node.running() else {
        return Answer::NotDone("no member".into());
    };
    let thing = running.shared.current().state.get(&committed_key(key));
    Answer::Seen(thing.and_then(|thing| version(&thing)))
}

/// The version that a register contains.
pub(super) fn version(thing: &CommittedValue) -> Option<u64> {
    match thing {
        CommittedValue::Instance { instance, .. } => Some(instance.weight as u64),
        CommittedValue::Override { value, .. } => value.weight.map(|weight| weight as u64),
        _ => None,
    }
}

fn service() -> ServiceKey {
    ServiceKey::new("", "", "history").expect("legal")
}

fn numbered(number: u64) -> ServiceKey {
    ServiceKey::new("", "", &format!("numbered-{number}")).expect("legal")
}

fn host() -> CompactString {
    "10.0.0.1".into()
}

fn overridden(key: u16) -> Address {
    Address {
        ip: host(),
        port: key,
        cluster: "DEFAULT".into(),
    }
}

fn committed_key(key: u16) -> CommittedKey {
    if key >= OVERRIDES {
        CommittedKey::Override(service(), overridden(key))
    } else {
        CommittedKey::Instance(service(), host(), key)
    }
}

fn registration(key: u16, version: u64) -> Proposal {
    let instance = Instance {
        ip: host(),
        port: key,
        weight: version as f64,
        ..Instance::default()
    };
    Proposal::Instance(PersistentOperation::Register {
        service: service(),
        instance: Box::new(instance),
    })
}

fn deregistration(key: u16) -> Proposal {
    Proposal::Instance(PersistentOperation::Deregister {
        service: service(),
        ip: host(),
        port: key,
    })
}

fn publication(bytes: usize) -> Proposal {
    let key = ConfigKey::new("", "", "config").expect("legal");
    // Random, because the content of a config is compressed.
    let mut chance = Chance::new(1, 1);
    let content: String = (0..bytes)
        .map(|_| char::from(chance.within(33, 126) as u8))
        .collect();
    let config = Config::new(key, &content, Default::default(), Default::default());
    Proposal::Config(ConfigOperation::publish(config))
}

fn amendment(key: u16, version: u64) -> Proposal {
    let amendment = Amendment {
        weight: Amended::Set(version as f64),
        metadata: AmendedMetadata::Keep,
        ..Amendment::default()
    };
    let amendments = vec![(overridden(key), amendment)];
    Proposal::Metadata(MetadataOperation::Override {
        service: service(),
        amendments,
    })
}
