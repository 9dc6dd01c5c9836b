//! Patterns for names of services or configs (Nacos fuzzy watch).

use std::sync::Arc;

use compact_str::CompactString;

use crate::{ConfigKey, ResourceKind, ServiceKey};

/// What a pattern may match.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchedName {
    /// A service.
    Service(Arc<ServiceKey>),
    /// A config.
    Config(Arc<ConfigKey>),
}

impl From<ServiceKey> for WatchedName {
    fn from(service: ServiceKey) -> Self {
        Self::Service(Arc::new(service))
    }
}

impl From<ConfigKey> for WatchedName {
    fn from(config: ConfigKey) -> Self {
        Self::Config(Arc::new(config))
    }
}

/// A pattern such as `public>>DEFAULT_GROUP>>order*`. Patterns of one namespace are neighbours in
/// the order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamePattern {
    /// The namespace, which has no wildcards.
    pub namespace: CompactString,
    /// The whole pattern as the client wrote it. Messages repeat it.
    pub text: CompactString,
    /// What it is for.
    pub kind: ResourceKind,
    group: PatternPart,
    name: PatternPart,
}

/// What a group or a name must look like.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum PatternPart {
    Anything,
    Is(CompactString),
    StartsWith(CompactString),
    EndsWith(CompactString),
    Contains(CompactString),
    Nothing,
}

impl NamePattern {
    /// Parses `namespace>>group>>name`, where group and name may begin or end with `*`. Never
    /// fails: a pattern with too few parts matches nothing, and parts after the third are ignored.
    pub fn new(kind: ResourceKind, text: &str) -> Self {
        let mut parts = text.split(">>");
        let namespace = parts.next();
        let group = parts.next();
        let name = parts.next();
        let part = |text: Option<&str>| text.map_or(PatternPart::Nothing, PatternPart::new);
        Self {
            namespace: namespace.unwrap_or_default().into(),
            text: text.into(),
            kind,
            group: part(group),
            name: part(name),
        }
    }

    /// Whether the pattern matches the name of a service or config: its kind, its namespace, its
    /// group and its name.
    pub fn matches(&self, name: &WatchedName) -> bool {
        let (kind, namespace, group, name) = match name {
            WatchedName::Service(key) => (
                ResourceKind::Services,
                &key.namespace,
                &key.group,
                &key.name,
            ),
            WatchedName::Config(key) => {
                (ResourceKind::Configs, &key.namespace, &key.group, &key.id)
            }
        };
        self.kind == kind && self.namespace == *namespace && self.matches_parts(group, name)
    }

    /// Whether the pattern matches a group and a name. The caller must check the namespace and the
    /// kind.
    pub fn matches_parts(&self, group: &str, name: &str) -> bool {
        self.group.matches(group) && self.name.matches(name)
    }

    /// The group of the pattern if it has no wildcard, so that a search can skip all other groups.
    pub fn group(&self) -> Option<&str> {
        if let PatternPart::Is(group) = &self.group {
            Some(group)
        } else {
            None
        }
    }
}

impl PatternPart {
    /// Parses a group or name with `*` at its start, its end or both. With `*` in the middle it
    /// matches nothing.
    fn new(text: &str) -> Self {
        let inner = text.trim_matches('*');
        if inner.contains('*') {
            return Self::Nothing;
        }
        match (text.starts_with('*'), text.ends_with('*')) {
            (true, true) if inner.is_empty() => Self::Anything,
            (true, true) => Self::Contains(inner.into()),
            (true, false) => Self::EndsWith(inner.into()),
            (false, true) => Self::StartsWith(inner.into()),
            (false, false) => Self::Is(inner.into()),
        }
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Anything => true,
            Self::Is(all) => text == all,
            Self::StartsWith(start) => text.starts_with(start.as_str()),
            Self::EndsWith(end) => text.ends_with(end.as_str()),
            Self::Contains(part) => text.contains(part.as_str()),
            Self::Nothing => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_nacos() {
        let orders = WatchedName::from(ServiceKey::new("", "", "orders").expect("legal"));
        for (text, expected) in [
            ("public>>DEFAULT_GROUP>>orders", true),
            ("public>>DEFAULT_GROUP>>order", false),
            ("public>>*>>*", true),
            ("public>>*T_GR*>>*rs", true),
            ("public>>DEFAULT_GROUP>>ord*", true),
            ("public>>DEFAULT_GROUP>>ers*", false),
            ("public>>DEFAULT_GROUP>>*ord", false),
            ("public>>DEFAULT_GROUP>>o*s", false),
            ("public>>DEFAULT_GROUP>>.*", false),
            ("public>>DEFAULT_GROUP>>ord*>>x", true),
            ("public>>DEFAULT_GROUP", false),
            ("", false),
            (">>*>>*", false),
            ("dev>>*>>*", false),
        ] {
            assert_eq!(
                NamePattern::new(ResourceKind::Services, text).matches(&orders),
                expected,
                "{text}"
            );
            assert!(!NamePattern::new(ResourceKind::Configs, text).matches(&orders));
        }
    }
}
