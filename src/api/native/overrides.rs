//! `POST /roster/v1/instances/override`: sets the weight of an instance, or enables or disables it.

use compact_str::CompactString;
use roster_engine::registry::address;
use roster_model::{Address, Amended, Amendment, Instance, MetadataOperation, Proposal, limits};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    http::{ApiError, ApiResult, bad_request, context::Context, json_response},
    native::probes,
};

#[derive(Deserialize)]
struct OverrideBody {
    ip: CompactString,
    port: u16,
    #[serde(default)]
    cluster: CompactString,
    weight: Option<f64>,
    enabled: Option<bool>,
    #[serde(default)]
    undo: bool,
}

/// Decides whether an override stays, is set to `wanted`, or is removed. In an undo, `restored` is the value that the
/// client publishes. Returning to it removes the override, so that later values of the client count again.
fn amended<T: Copy + PartialEq>(wanted: Option<T>, restored: Option<T>) -> Amended<T> {
    match wanted {
        None => Amended::Unchanged,
        wanted if wanted == restored => Amended::Unset,
        Some(wanted) => Amended::Set(wanted),
    }
}

/// The values of an instance that can be overridden here, as JSON.
fn values(instance: &Instance) -> Value {
    json!({"weight": instance.weight, "enabled": instance.enabled})
}

/// `POST /roster/v1/instances/override`: overrides the weight or `enabled` of an existing instance through Raft, and
/// answers with the values before and after. With `undo`, a value that the client itself publishes removes the
/// override, and a request without values removes both overrides.
pub(crate) async fn change(context: &Context) -> ApiResult {
    let OverrideBody { ip, port, cluster, weight, enabled, undo } = context.body()?;
    let service = context.service()?;
    let is_reset = weight.is_none() && enabled.is_none();
    if is_reset && !undo {
        return Err(bad_request("set weight or enabled"));
    } else if weight.is_some_and(|weight| !limits::WEIGHTS.contains(&weight)) {
        return Err(bad_request(format!("weight must be between 0 and {}", limits::WEIGHTS.end())));
    }
    let at = match context.api.addresses_at(&service, &ip, port)?.as_slice() {
        [(only, _)] if cluster.is_empty() => only.clone(),
        _ => Address { ip, port, cluster: probes::cluster_name(&cluster)? },
    };
    let view = || Ok::<_, ApiError>(context.api.service(&service)?.map(|(_, view)| view));
    let missing =
        || ApiError::not_found(format!("there is no instance {} in the cluster {}", at.host_port(), at.cluster));
    let before = view()?.ok_or_else(missing)?;
    let (_, shown) = before.instance(&at).ok_or_else(missing)?;
    let published = before.publisher_at(&at).and_then(|one| one.instances().iter().rfind(|one| address(one) == at));
    let restored = published.filter(|_| undo);
    let mut amendment = Amendment {
        weight: amended(weight, restored.map(|one| one.weight)),
        // Only an explicit value ends a drain.
        enabled: amended(enabled, restored.filter(|_| before.drained(&at).is_none()).map(|one| one.enabled)),
        ..Amendment::default()
    };
    if is_reset {
        amendment.weight = Amended::Unset;
        amendment.enabled = Amended::Unset;
    }
    let amendments = vec![(at.clone(), amendment)];
    let operation = |service| Proposal::Metadata(MetadataOperation::Override { service, amendments });
    context.propose(service.clone().map(operation)).await?;
    let after = view()?.and_then(|view| view.instance(&at)).map(|(_, instance)| values(&instance));
    Ok(json_response(&json!({"before": values(&shown), "after": after})))
}
