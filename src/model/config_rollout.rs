//! Rollouts: changes of configs that reach their hosts in steps (`docs/design/rollouts.md`).
//!
//! A rollout has no value of its own. It is the set of betas in a namespace that have a
//! [`Rollout`] with the same id, and each [`RolloutOperation`] changes all of them in one log entry.

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{Audience, ChangedBy, Config, ConfigKey, ConfigOperation, Millis};

/// The audience of a rollout before its first step. An empty list will not do, because a migration
/// copies betas to Nacos, which would then publish the content to all clients.
const NO_HOST: &str = "0.0.0.0";

/// What a version of a config records about the rollout that has made it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// Chosen by the client. It is also the changeset id of the rollout's changes.
    pub id: u64,
    /// Whether it is running, or how it has ended.
    pub state: RolloutState,
    /// The last step that it has begun.
    pub step: RolloutStep,
    /// Whether its promotion counts as an apply.
    pub is_apply: bool,
}

/// Whether a rollout is running, or how it has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutState {
    /// The selected hosts get the new content.
    #[default]
    Running,
    /// All clients have got the new content.
    Promoted,
    /// A step has failed.
    RolledBack,
    /// Someone has stopped one of its gray releases, or changed one of its configs.
    Stopped,
}

/// A step of a rollout, without its hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutStep {
    /// Counts from 1. It is 0 while the contents are being staged.
    pub number: u32,
    /// The number of all steps.
    pub total: u32,
    /// A fencing token that the client draws for each write. The next write must name it, so a
    /// delayed request or a superseded command cannot widen the rollout.
    pub token: u64,
    /// When the step was written.
    pub at: Millis,
    /// The rollout counts as abandoned if it is still at this step then.
    pub deadline: Millis,
}

impl Rollout {
    /// How long a client may take to stage the contents and begin the first step.
    const STAGING_MILLIS: Millis = 120_000;

    /// Turns a publish into the staging of its content for the rollout `id`. Its precondition and
    /// its mode still refer to the config itself. Does nothing to a removal.
    pub fn stage(id: u64, operation: &mut ConfigOperation) {
        let ConfigOperation::Publish { config, mode, .. } = operation else {
            return;
        };
        let at = config.changed.at;
        config.audience = Self::audience(&[]);
        config.changed.changeset_id = Some(id);
        config.changed.rollout = Some(Box::new(Self {
            id,
            state: RolloutState::Running,
            step: RolloutStep {
                at,
                deadline: at + Self::STAGING_MILLIS,
                ..RolloutStep::default()
            },
            is_apply: !mode.is_update(),
        }));
    }

    /// The audience of a step with these hosts.
    pub fn audience(hosts: &[CompactString]) -> Audience {
        match hosts {
            [] => Audience::Beta(NO_HOST.into()),
            hosts => Audience::Beta(hosts.join(",").into()),
        }
    }

    /// The hosts that get a gray release of a rollout.
    pub fn hosts(release: &Config) -> Vec<CompactString> {
        match &release.audience {
            Audience::Beta(hosts) if hosts != NO_HOST => hosts.split(',').map(Into::into).collect(),
            _ => Vec::new(),
        }
    }
}

impl Config {
    /// The running rollout to which this gray release belongs.
    pub fn running_rollout(&self) -> Option<&Rollout> {
        let rollout = self.changed.rollout.as_deref()?;
        (rollout.state == RolloutState::Running).then_some(rollout)
    }
}

/// A change of all configs of a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutOperation {
    /// The id of the rollout.
    pub id: u64,
    /// One of its configs. It names the namespace, and stands for all in the audit log.
    pub key: ConfigKey,
    /// What happens to the rollout.
    pub action: RolloutAction,
    /// Who makes the change.
    pub by: ChangedBy,
}

/// What happens to a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutAction {
    /// Gives the new contents to exactly these hosts.
    Step {
        /// What the rollout must be like.
        expected: RolloutPrecondition,
        /// The new step.
        step: RolloutStep,
        /// IP addresses.
        hosts: Vec<CompactString>,
    },
    /// Gives the new contents to all clients, and ends the rollout.
    Promote(RolloutPrecondition),
    /// Returns all hosts to the old contents, and ends the rollout. That is safe at any step.
    RollBack,
}

/// What a rollout must be like to reach more hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutPrecondition {
    /// The token of its current step.
    pub token: u64,
    /// The number of its configs. Fewer mean that it was stopped while they were being staged.
    pub configs: usize,
}
