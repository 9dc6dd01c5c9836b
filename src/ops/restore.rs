//! Restores values of one namespace from a backup into the running cluster.
//!
//! Each value becomes an ordinary proposal, so it is validated and pushed, and a config keeps its
//! history. Nothing is deleted.

use futures_util::{StreamExt, stream};
use roster_cluster::raft::GroupError;
use roster_engine::import::copy::proposal_for;
use roster_model::{CommittedValue, HostPort, Override};
use roster_schema::{RestoreAction, RestoredValue};

use crate::{
    Ops,
    configs::batch::{AT_ONCE, BatchError, BatchSender},
};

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

impl Ops {
    /// Compares the values of a backup with the cluster, and with `apply` writes those that differ.
    /// Fails without a change if one of them is not of `namespace`. A value that is rejected is
    /// reported in its result, and the others go on. The caller must have checked that the sender
    /// is an admin.
    pub async fn restore_values(
        &self,
        sender: &BatchSender,
        namespace: &str,
        mut values: Vec<CommittedValue>,
        apply: bool,
    ) -> Result<Vec<RestoredValue>, BatchError> {
        if values
            .iter()
            .any(|value| value.namespace() != Some(namespace))
        {
            return Err(BatchError::Invalid(format!(
                "not all values are of the namespace {namespace}"
            )));
        }
        self.group.catch_up().await?;

        // The values of one stage are restored concurrently, and the stages one after the other.
        values.sort_by_key(restore_stage);
        let stages: Vec<Vec<CommittedValue>> = values
            .chunk_by(|value, next| restore_stage(value) == restore_stage(next))
            .map(<[_]>::to_vec)
            .collect();

        let mut results = Vec::new();
        for stage in stages {
            let mut restoring = stream::iter(stage)
                .map(|value| self.restore_value(sender, value, apply))
                .buffered(AT_ONCE);
            while let Some(result) = restoring.next().await {
                results.push(result?);
            }
        }
        Ok(results)
    }

    /// Compares one value of a backup with the cluster, and with `apply` proposes it if it differs.
    /// A rejected value is reported in the result. Only a failure of the Raft group is an error.
    async fn restore_value(
        &self,
        sender: &BatchSender,
        value: CommittedValue,
        apply: bool,
    ) -> Result<RestoredValue, GroupError> {
        let action = match self.group.state()?.get(&value.key()) {
            None => RestoreAction::Create,
            Some(stored) if is_same(&stored, &value) => RestoreAction::Keep,
            Some(_) => RestoreAction::Replace,
        };
        let mut result = RestoredValue {
            name: name_of(&value),
            action,
            error: None,
        };
        if apply && action != RestoreAction::Keep {
            self.propose_restored(sender, value, &mut result).await?;
        }
        Ok(result)
    }

    /// Proposes a value of a backup, to carry out `result.action`. If the value is not stored,
    /// sets `result.error` to the reason.
    async fn propose_restored(
        &self,
        sender: &BatchSender,
        mut value: CommittedValue,
        result: &mut RestoredValue,
    ) -> Result<(), GroupError> {
        let key = value.key();

        // The history of a config names who restored it, not the author in the backup.
        if let CommittedValue::Config(config) = &mut value {
            config.changed = sender.by.clone();
        }

        // The proposal depends on whether it creates the value or updates it.
        let exists = match &value {
            // A service exists without settings too, and its settings may outlast it.
            CommittedValue::Service { service, .. } => self
                .unfiltered_views()?
                .find(service)
                .is_some_and(|service| service.view().listed),
            _ => result.action == RestoreAction::Replace,
        };
        let proposal =
            proposal_for(value, exists).expect("each value of a namespace has a proposal");

        let outcome = sender
            .principal
            .propose(&self.group, proposal, &sender.agent)
            .await;
        result.error = match outcome {
            Ok(_) => match self.group.state()?.get(&key) {
                Some(_) => None,
                // An override for a service without instances is accepted, but not stored.
                None => Some("its service has no instances".into()),
            },
            Err(GroupError::Rejected(refusal)) => Some(refusal.to_string()),
            Err(error) => return Err(error),
        };
        Ok(())
    }
}

/// Whether two values are equal, apart from when and by whom they were written, so that a restore
/// can skip the write.
fn is_same(one: &CommittedValue, other: &CommittedValue) -> bool {
    match (one, other) {
        (CommittedValue::Config(one), CommittedValue::Config(other)) => one.has_same_content(other),
        (
            CommittedValue::Override { value: one, .. },
            CommittedValue::Override { value: other, .. },
        ) => {
            *one == Override {
                at: one.at,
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
        CommittedValue::Service { service, .. } => format!("service {}", service.grouped()),
        CommittedValue::Cluster {
            service, cluster, ..
        } => format!("cluster {cluster} of {}", service.grouped()),
        CommittedValue::Override {
            service, address, ..
        } => {
            format!("override {} of {}", address.host_port(), service.grouped())
        }
        CommittedValue::Instance { service, instance } => {
            let address = HostPort {
                host: instance.ip.clone(),
                port: instance.port,
            };
            format!("instance {address} of {}", service.grouped())
        }
        // Of the values that belong to a namespace, only the namespace itself is left.
        other => format!("namespace {}", other.namespace().unwrap_or_default()),
    }
}
