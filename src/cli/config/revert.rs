//! Reverts a whole apply or import, by the ids of its requests.

use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use roster_model::{DEFAULT_NAMESPACE, limits::BATCH_TIMEOUT};
use roster_schema::{ConfigReference, RevertRequest, RevertResponse, endpoints};

use super::ChangeOptions;
use crate::{ApiArgs, failover::RequestEffect, grammar, printable, warn_if_filtered};

#[derive(Args)]
pub(crate) struct RevertArgs {
    /// The ids that the apply or import has printed, in that order. `roster config history` lists
    /// them too.
    #[arg(required = true, value_name = "REQUEST")]
    request_ids: Vec<u64>,
    /// Namespace of the configs.
    #[arg(long, short, default_value = DEFAULT_NAMESPACE)]
    #[arg(env = grammar::NAMESPACE_VARIABLE, value_parser = grammar::one_namespace)]
    namespace: String,
    #[command(flatten)]
    change: ChangeOptions,
    #[command(flatten)]
    target: ApiArgs,
}

/// Says how to revert the requests with these ids.
pub(super) fn revert_hint(namespace: &str, request_ids: &[u64]) -> String {
    let ids: Vec<String> = request_ids.iter().map(u64::to_string).collect();
    format!(
        "to revert: roster config revert {} -n {namespace}",
        ids.join(" ")
    )
}

impl RevertArgs {
    /// Runs `roster config revert`. The exit code is 1 if a config could not be reverted.
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let Self { change, target, .. } = self;
        let endpoint = endpoints::REVERT_CONFIGS;
        let requests = self.request_ids.iter().rev().map(|&request_id| {
            endpoint.request(&RevertRequest {
                namespace: self.namespace.as_str().into(),
                request_id,
                message: change.message.as_str().into(),
            })
        });
        let Some(requests) = change.plan.review_all(target, requests.collect()).await? else {
            return Ok(ExitCode::SUCCESS);
        };

        let mut total = RevertResponse::default();
        for request in requests {
            let response = target
                .call_encoded(RequestEffect::LongChange, BATCH_TIMEOUT, endpoint, request)
                .await
                .context("the revert may be incomplete; run it again")?;
            total.restored_configs.extend(response.restored_configs);
            total.removed_configs.extend(response.removed_configs);
            total.skipped_configs.extend(response.skipped_configs);
            total.filtered_by_permissions |= response.filtered_by_permissions;
        }
        warn_if_filtered(total.filtered_by_permissions);
        target.report(&total, &describe(&total))?;

        // Only the responses name the configs, so their listeners cannot be counted earlier.
        let configs = [total.restored_configs, total.removed_configs].concat();
        let awaited = change.wait.prepare(target, configs).await?;
        let delivery = change.wait.until_delivered(target, awaited, None).await?;
        Ok(if total.skipped_configs.is_empty() {
            delivery
        } else {
            ExitCode::FAILURE
        })
    }
}

fn describe(response: &RevertResponse) -> String {
    let path = |config: &ConfigReference| format!("{}/{}", config.group, config.data_id);

    let mut lines = Vec::new();
    for config in &response.restored_configs {
        lines.push(format!("restored {}", path(config)));
    }
    for config in &response.removed_configs {
        lines.push(format!("removed {}", path(config)));
    }
    for skipped in &response.skipped_configs {
        let reason = printable(&skipped.message);
        lines.push(format!("skipped {}: {reason}", path(&skipped.config)));
    }
    if lines.is_empty() {
        return "nothing to do".into();
    }
    lines.join("\n")
}
