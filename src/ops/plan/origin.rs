//! How a plan describes the migration from Nacos, and the links to sites.

use std::collections::BTreeMap;

use roster_model::{Origin, OriginSettings, Remote, Secret};
use serde_json::{Value, json};

fn remote_of(origin: &Origin) -> Option<&Remote> {
    let of_migration = origin.migration().map(|migration| &migration.remote);
    of_migration.or(origin.link().map(|link| &link.remote))
}

/// The settings of an origin, named as in its request. Null once the origin has ended.
pub(super) fn shown_settings(origin: &Origin) -> Value {
    let mut shown = match &origin.settings {
        Some(OriginSettings::Nacos(migration)) => json!({
            "grpcTls": migration.grpc_tls,
            "maxRequestsPerSecond": migration.rate,
            "retainMissingMillis": migration.hold,
            "readOnly": migration.read_only,
            "overwrite": migration.overwrite,
            "skipUsers": migration.skip_users,
            "configsSwitched": origin.configs_switched,
        }),
        Some(OriginSettings::Site(link)) => json!({
            "servicePattern": link.services.join(":"),
            "priority": link.priority,
            "failbackDelayMillis": link.hold,
            "maxInstances": link.budget,
        }),
        Some(OriginSettings::Kubernetes) | None => Value::Null,
    };
    if let Some(remote) = remote_of(origin) {
        shown["urls"] = remote.urls.join(", ").into();
        shown["user"] = json!(remote.login.as_ref().map(|(user, _)| user));
    }
    shown
}

/// The settings that a plan only compares: the password, and the CA, which is too long to show.
pub(super) fn secrets(origin: &Origin) -> BTreeMap<&'static str, Secret> {
    let Some(remote) = remote_of(origin) else {
        return BTreeMap::new();
    };
    let (_, password) = remote.login.clone().unwrap_or_default();
    let ca = remote.ca.as_deref().unwrap_or_default();
    [("password", password), ("ca", ca.into())].into()
}
