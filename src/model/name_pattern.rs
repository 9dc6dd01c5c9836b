//! Patterns for names of services (Nacos fuzzy watch).

use compact_str::CompactString;

use crate::model::ServiceKey;

/// A pattern such as `public>>DEFAULT_GROUP>>order*`. Patterns of one namespace are neighbours in the order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamePattern {
    /// The namespace, which has no wildcards.
    pub namespace: CompactString,
    /// The whole pattern as the client wrote it. Messages repeat it.
    pub text: CompactString,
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
    /// Reads a pattern. One with too few parts matches nothing, and parts after the third are ignored.
    pub fn new(text: &str) -> Self {
        let mut parts = text.split(">>");
        let (namespace, group, name) = (parts.next(), parts.next(), parts.next());
        let part = |text: Option<&str>| text.map_or(PatternPart::Nothing, PatternPart::new);
        Self {
            namespace: namespace.unwrap_or_default().into(),
            text: text.into(),
            group: part(group),
            name: part(name),
        }
    }

    /// What comes before all patterns of a namespace.
    pub fn first(namespace: &str) -> Self {
        let (group, name) = (PatternPart::Anything, PatternPart::Anything);
        Self { namespace: namespace.into(), text: CompactString::default(), group, name }
    }

    /// Whether it matches a service.
    pub fn matches(&self, service: &ServiceKey) -> bool {
        self.namespace == service.namespace && self.group.matches(&service.group) && self.name.matches(&service.name)
    }

    /// The only group that it matches, if there is only one.
    pub fn group(&self) -> Option<&str> {
        if let PatternPart::Is(group) = &self.group { Some(group) } else { None }
    }
}

impl PatternPart {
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
        let orders = ServiceKey::new("", "", "orders").expect("legal");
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
            assert_eq!(NamePattern::new(text).matches(&orders), expected, "{text}");
        }
    }
}
