//! The setting `kubernetes_namespaces`: which namespaces of Kubernetes are bridged, and to which
//! namespaces of Roster.

use std::{collections::BTreeMap, str::FromStr};

use roster_model::{DEFAULT_NAMESPACE, ParamName, check_param};
use thiserror::Error;

/// Stands for all namespaces, on either side.
const ALL: &str = "*";

/// The bridged namespaces of Kubernetes, each with the namespaces of Roster that its Services may
/// read and change.
///
/// The text `shop,pay=prod+test` maps `shop` to the namespace of the same name, and `pay` to two
/// others. Empty means no bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubernetesScope(BTreeMap<String, Vec<String>>);

/// Why a text is no [`KubernetesScope`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum KubernetesScopeError {
    /// The cargo feature is off.
    #[error(
        "this build has no bridge to Kubernetes; use a package or the image, or build with \
         `--features kubernetes`"
    )]
    NotBuilt,
    /// A name is illegal.
    #[error(
        "must be * or names of Kubernetes namespaces, separated by commas; `pay=prod+test` maps \
         one to namespaces of Roster"
    )]
    Illegal,
}

impl KubernetesScope {
    /// The namespaces of Kubernetes that the bridge must watch. If the setting has `*`, that is the
    /// only entry, because it covers all others.
    pub fn watched(&self) -> Vec<&str> {
        if self.0.contains_key(ALL) {
            vec![ALL]
        } else {
            self.0.keys().map(String::as_str).collect()
        }
    }

    /// The namespace of Roster for a Service in the Kubernetes namespace `source`, unless an
    /// annotation names another. It is the first mapped namespace other than `*`, or else the
    /// namespace with the same name (`public` for `default`).
    pub fn default_target<'a>(&'a self, source: &'a str) -> &'a str {
        let namesake = if source == "default" {
            DEFAULT_NAMESPACE
        } else {
            source
        };
        self.targets(source)
            .find(|target| *target != ALL)
            .unwrap_or(namesake)
    }

    /// Whether objects in the namespace `source` of Kubernetes may affect the namespace `target` of
    /// Roster.
    pub fn allows(&self, source: &str, target: &str) -> bool {
        self.default_target(source) == target
            || self
                .targets(source)
                .any(|mapped| mapped == ALL || mapped == target)
    }

    /// The namespaces of Roster that the setting lists for `source`, or for `*` if `source` has no
    /// entry.
    fn targets(&self, source: &str) -> impl Iterator<Item = &str> {
        self.0
            .get(source)
            .or(self.0.get(ALL))
            .into_iter()
            .flatten()
            .map(String::as_str)
    }
}

/// Whether this is `*`, or a legal name for a namespace of Kubernetes.
fn is_legal_source(name: &str) -> bool {
    let has_legal_bytes = name
        .bytes()
        .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    name == ALL || (!name.is_empty() && has_legal_bytes)
}

/// Whether this is `*`, or a legal name for a namespace of Roster.
fn is_legal_target(name: &str) -> bool {
    name == ALL || (!name.is_empty() && check_param(ParamName::Namespace, name).is_ok())
}

impl FromStr for KubernetesScope {
    type Err = KubernetesScopeError;

    /// Parses the setting, such as `shop,pay=prod+test`. An empty text means no bridge. Any other
    /// text fails in a build without the feature `kubernetes`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut scope = Self::default();
        if text.is_empty() {
            return Ok(scope);
        }

        for entry in text.split(',') {
            let (source, targets) = match entry.split_once('=') {
                Some((source, targets)) => {
                    (source.trim(), targets.split('+').map(str::trim).collect())
                }
                None => (entry.trim(), Vec::new()),
            };
            if !is_legal_source(source) || !targets.iter().copied().all(is_legal_target) {
                return Err(KubernetesScopeError::Illegal);
            }
            let mapped = scope.0.entry(source.into()).or_default();
            mapped.extend(targets.into_iter().map(String::from));
        }

        if cfg!(any(feature = "kubernetes", test)) {
            Ok(scope)
        } else {
            Err(KubernetesScopeError::NotBuilt)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_reaches_only_those_that_it_is_mapped_to() {
        let scope: KubernetesScope = "*, pay=prod+shop.dev, ops=*".parse().expect("valid");
        let reached = |source| {
            Vec::from_iter(
                ["public", "shop", "pay", "prod", "shop.dev"]
                    .into_iter()
                    .filter(|target| scope.allows(source, target)),
            )
        };
        assert_eq!(
            ["default", "shop", "pay"].map(reached),
            [vec!["public"], vec!["shop"], vec!["prod", "shop.dev"]]
        );
        assert_eq!(reached("ops").len(), 5);
        assert_eq!(
            ["pay", "ops"].map(|source| scope.default_target(source)),
            ["prod", "ops"]
        );
        assert_eq!(scope.watched(), ["*"]);
        for text in ["a,", "A", "a=", "a=b+", "=b", "a=b=c"] {
            assert_eq!(
                text.parse::<KubernetesScope>(),
                Err(KubernetesScopeError::Illegal),
                "{text}"
            );
        }
    }
}
