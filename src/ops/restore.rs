//! Restores values of one namespace from a backup into the running cluster.
//!
//! Each value becomes an ordinary proposal, so it is validated and pushed, and a config keeps its
//! history. Nothing is deleted, and an existing value is replaced only on request.

use std::collections::BTreeMap;

use roster_auth::{AuthError, Writer};
use roster_cluster::raft::GroupError;
use roster_engine::import::copy::proposal_for;
use roster_model::{
    Audience, ClusterMetadata, CommittedValue, ConfigOperation, HostPort, Override, Precondition,
    Proposal, ServiceKey,
};
use roster_schema::{PlanAction, PlannedChange, RestoreAction, RestoredValue, StepPlan};

use crate::{
    Ops,
    configs::batch::{BatchError, BatchSender},
    plan::{NO_INSTANCES, kind_and_name},
};

/// Why an existing value is skipped.
const DIFFERS: &str = "it differs from the backup; --overwrite replaces it";
/// Why a missing gray release is skipped. Somebody has stopped or promoted it, or its config.
const NOT_RUNNING: &str = "a restore does not start gray releases";

/// The sort key for a restore: namespaces, services, instances, and then the rest. Settings of
/// clusters and overrides need their service, which an instance may create.
pub fn restore_stage(value: &CommittedValue) -> u8 {
    match value {
        CommittedValue::Namespace(_) => 0,
        CommittedValue::Service { .. } => 1,
        CommittedValue::Instance { .. } => 2,
        _ => 3,
    }
}

/// The values of a backup, compared with the cluster.
#[derive(Default)]
pub struct Restore {
    results: Vec<RestoredValue>,
    /// For each proposal: the index of its result, and its value.
    differing: Vec<(usize, CommittedValue)>,
    skipped: Vec<PlannedChange>,
}

impl Restore {
    /// The values that differ and stay as they are, for a plan.
    pub fn skipped_changes(&self) -> Vec<PlannedChange> {
        self.skipped.clone()
    }

    /// Marks the values that the plan of the proposals rejects. They are then not proposed.
    pub fn note_rejections(&mut self, plan: StepPlan) {
        for ((index, _), change) in self.differing.iter().zip(plan.changes) {
            self.results[*index].error = change.rejection_message;
        }
    }

    /// What has happened to each value, or would happen.
    pub fn into_results(self) -> Vec<RestoredValue> {
        self.results
    }
}

impl Ops {
    /// Compares the values of a backup with the cluster, and returns a proposal for each that is
    /// missing, and with `overwrite` for each that differs. Fails if one is not of `namespace`. The
    /// caller must have checked that the sender is an admin.
    pub async fn prepare_restore(
        &self,
        sender: &BatchSender,
        namespace: &str,
        mut values: Vec<CommittedValue>,
        overwrite: bool,
    ) -> Result<(Restore, Vec<Proposal>), BatchError> {
        if values
            .iter()
            .any(|value| value.namespace() != Some(namespace))
        {
            return Err(BatchError::Invalid(format!(
                "not all values are of the namespace {namespace}"
            )));
        }
        self.group.catch_up().await?;
        let state = self.group.state()?;

        let mut restore = Restore::default();
        let mut proposals = Vec::new();
        values.sort_by_key(restore_stage);
        for value in values {
            let (action, skip_reason) = match state.get(&value.key()) {
                None if is_gray_release(&value) => (RestoreAction::Skip, Some(NOT_RUNNING)),
                None => (RestoreAction::Create, None),
                Some(stored) if is_same(&stored, &value) => (RestoreAction::Keep, None),
                Some(_) if overwrite => (RestoreAction::Replace, None),
                Some(_) => (RestoreAction::Skip, Some(DIFFERS)),
            };
            let (kind, planned_name) =
                kind_and_name(value.key()).expect("each value of a namespace has a plan");
            let result = RestoredValue {
                kind,
                name: name_of(&value),
                action,
                skip_message: skip_reason.map(Into::into),
                error: None,
            };

            match action {
                RestoreAction::Create | RestoreAction::Replace => {
                    proposals.push(self.restoring(sender, value.clone(), action)?);
                    restore.differing.push((restore.results.len(), value));
                }
                RestoreAction::Skip => restore.skipped.push(PlannedChange {
                    kind,
                    name: planned_name,
                    action: PlanAction::Skip,
                    skip_message: result.skip_message.clone(),
                    ..PlannedChange::default()
                }),
                RestoreAction::Keep => {}
            }
            restore.results.push(result);
        }
        Ok((restore, proposals))
    }

    /// The proposal that carries out `action` for a value of a backup.
    fn restoring(
        &self,
        sender: &BatchSender,
        mut value: CommittedValue,
        action: RestoreAction,
    ) -> Result<Proposal, GroupError> {
        // The history of a config names who restored it, not the author in the backup.
        if let CommittedValue::Config(config) = &mut value {
            config.changed = sender.by.clone();
        }

        // The proposal depends on whether it creates the value or updates it.
        let exists = match &value {
            // A service exists without settings too, and its stored defaults may outlast it.
            CommittedValue::Service { service, .. } => self
                .unfiltered_views()?
                .find(service)
                .is_some_and(|service| service.view().listed),
            _ => action == RestoreAction::Replace,
        };
        let mut proposal =
            proposal_for(value, exists).expect("each value of a namespace has a proposal");

        // A config that somebody creates meanwhile must not be replaced.
        if action == RestoreAction::Create
            && let Proposal::Config(ConfigOperation::Publish { expected, .. }) = &mut proposal
        {
            *expected = Precondition::Md5("".into());
        }
        Ok(proposal)
    }

    /// Makes the proposals of [`Ops::prepare_restore`]. A rejected value is reported in its result,
    /// and the others go on. Fails like [`Writer::apply_all`].
    pub async fn apply_restore(
        &self,
        writer: &Writer,
        restore: &mut Restore,
        proposals: Vec<Proposal>,
    ) -> Result<(), AuthError> {
        let mut stages = BTreeMap::<u8, (Vec<_>, Vec<_>)>::new();
        for ((index, value), proposal) in restore.differing.drain(..).zip(proposals) {
            if restore.results[index].error.is_none() {
                let (keys, proposals) = stages.entry(restore_stage(&value)).or_default();
                keys.push((index, value.key()));
                proposals.push(proposal);
            }
        }

        // The values of one stage are restored concurrently, and the stages one after the other.
        for (keys, proposals) in stages.into_values() {
            let results = writer.apply_all(proposals).await?;
            let state = self.group.state()?;
            for ((index, key), result) in keys.into_iter().zip(results) {
                restore.results[index].error = match result {
                    Err(rejection) => Some(rejection.to_string()),
                    // An override for a service without instances is accepted, but not stored.
                    Ok(_) => state.get(&key).is_none().then(|| NO_INSTANCES.into()),
                };
            }
        }
        Ok(())
    }
}

fn is_gray_release(value: &CommittedValue) -> bool {
    matches!(value, CommittedValue::Config(config) if config.audience != Audience::All)
}

/// Whether two values are equal, apart from when and by whom they were written, so that a restore
/// can skip the write.
fn is_same(one: &CommittedValue, other: &CommittedValue) -> bool {
    match (one, other) {
        (CommittedValue::Config(one), CommittedValue::Config(other)) => one.is_equivalent_to(other),
        (
            CommittedValue::Override { value: one, .. },
            CommittedValue::Override { value: other, .. },
        ) => {
            *one == Override {
                at: one.at,
                in_reserve: one.in_reserve,
                ..other.clone()
            }
        }
        // The instances of an existing service decide its kind, so a restore cannot change that.
        (
            CommittedValue::Service { metadata: one, .. },
            CommittedValue::Service {
                metadata: other, ..
            },
        ) => one == other,
        // A backup without recipients keeps the stored ones.
        (
            CommittedValue::Cluster { metadata: one, .. },
            CommittedValue::Cluster {
                metadata: other, ..
            },
        ) if other.secret_recipients.is_none() => {
            *one == ClusterMetadata {
                secret_recipients: one.secret_recipients.clone(),
                ..other.clone()
            }
        }
        _ => one == other,
    }
}

/// Names a value in the report of a restore, such as `config DEFAULT_GROUP:orders.yaml`.
fn name_of(value: &CommittedValue) -> String {
    match value {
        CommittedValue::Config(config) => format!(
            "config {}:{} {}",
            config.key.group,
            config.key.id,
            config.audience.gray_name()
        )
        .trim_end()
        .into(),
        CommittedValue::Service { service, .. } => format!("service {}", in_group(service)),
        CommittedValue::Cluster {
            service, cluster, ..
        } => format!("cluster {cluster} of {}", in_group(service)),
        CommittedValue::Override {
            service, address, ..
        } => {
            format!("override {} of {}", address.host_port(), in_group(service))
        }
        CommittedValue::Instance { service, instance } => {
            let address = HostPort {
                host: instance.ip.clone(),
                port: instance.port,
            };
            format!("instance {address} of {}", in_group(service))
        }
        // Of the values that belong to a namespace, only the namespace itself is left.
        other => format!("namespace {}", other.namespace().unwrap_or_default()),
    }
}

/// The name of a service within its namespace, such as `DEFAULT_GROUP:orders`.
fn in_group(service: &ServiceKey) -> String {
    format!("{}:{}", service.group, service.name)
}
