//! Notices that the secrets of a health check or of an origin have changed, without showing them.

use std::collections::BTreeMap;

use roster_auth::{Authorizer, shown_values::flatten};
use roster_model::{CommittedKey, Origin, Secret, ServiceKey};

use super::{
    origin,
    subject::{Subject, secrets_of},
};
use crate::Ops;

/// The member of `seen` that has the digest of the secrets which a form was rendered with.
pub const SEEN_SECRETS: &str = "secrets";

/// The attributes of a value that a plan does not show, by name.
pub(super) type Secrets = BTreeMap<&'static str, Secret>;

/// Tells a subject from all others.
pub(super) fn identity(subject: &Subject) -> String {
    let namespace = subject.service().map(|service| &service.namespace);
    format!("{namespace:?} {:?}", subject.kind_and_name())
}

/// A text that changes with the secrets of a subject. Empty if it has none. It also depends on the
/// subject, so that nobody can compare it with that of a guess which is stored elsewhere.
pub(super) fn digest(authorizer: &Authorizer, subject: &Subject, secrets: &Secrets) -> String {
    if secrets.values().all(|secret| secret.reveal().is_empty()) {
        return String::new();
    }
    let identity = identity(subject);
    let mut parts = vec![identity.as_str()];
    for (name, secret) in secrets {
        parts.extend([*name, secret.reveal()]);
    }
    authorizer.keyed_digest(parts)
}

impl Ops {
    /// The value of [`SEEN_SECRETS`] for the health check of a cluster.
    pub fn seen_check_secrets(&self, service: &ServiceKey, cluster: &str) -> Option<String> {
        let view = self.unfiltered_view(service).ok()??;
        let subject = Subject::of_key(CommittedKey::Cluster(service.clone(), cluster.into()))?;
        let secrets = secrets_of(view.settings(cluster).checker);
        Some(digest(&self.authorizer, &subject, &secrets))
    }

    /// The settings of an origin, as the member `seen` of a step has them.
    pub fn seen_origin(&self, origin: &Origin) -> BTreeMap<String, String> {
        let mut seen = flatten(&origin::shown_settings(origin));
        if let Some(subject) = Subject::of_key(CommittedKey::Origin(origin.name.clone())) {
            let digest = digest(&self.authorizer, &subject, &origin::secrets(origin));
            seen.insert(SEEN_SECRETS.to_owned(), digest);
        }
        seen
    }
}
