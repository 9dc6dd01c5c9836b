//! Finds services by patterns for group and name.
//!
//! A pattern matches if the text contains it. `*` matches anything. Nacos uses regular expressions
//! instead, where a dot in a service name matches any character.

use std::sync::Arc;

use roster_auth::Authorized;
use roster_engine::{
    node::NodeError,
    registry::{Service, ServiceView},
};
use roster_model::ServiceKey;

use crate::{Ops, reads::AllServices};

/// Selects services by their names.
pub struct NamePatterns<'a> {
    /// The namespace to search, with the proof that the caller may list it.
    pub within: Authorized<AllServices>,
    /// A further condition that each service must meet.
    pub wanted: fn(&ServiceView) -> bool,
    /// Pattern for the group.
    pub group: &'a str,
    /// Pattern for the name.
    pub name: &'a str,
}

/// Whether `pattern` occurs anywhere in `text`, where `*` stands for any text. An empty pattern
/// matches everything.
pub fn matches(pattern: &str, text: &str) -> bool {
    let mut rest = text;
    pattern.split('*').all(|part| match rest.find(part) {
        Some(at) => {
            rest = &rest[at + part.len()..];
            true
        }
        None => false,
    })
}

impl NamePatterns<'_> {
    fn matches(&self, service: &ServiceKey) -> bool {
        matches(self.group, &service.group) && matches(self.name, &service.name)
    }
}

impl Ops {
    /// The services of the authorized namespace that match both patterns and the condition
    /// `wanted`, each with its current view, sorted by namespace, group and name. Fails while this
    /// node does not have all data.
    pub fn matching_services<'a>(
        &'a self,
        search: &'a NamePatterns<'_>,
    ) -> Result<impl Iterator<Item = (Arc<Service>, ServiceView)>, NodeError> {
        let named = self.services(&search.within)?;
        let seen = named
            .filter(|service| search.matches(&service.key))
            .map(|service| {
                let view = service.view();
                (service, view)
            });
        Ok(seen.filter(|(_, view)| (search.wanted)(view)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_may_contain_stars_and_matches_inside_the_text() {
        for (pattern, text, matched) in [
            ("", "orders", true),
            ("order", "my-orders", true),
            ("ord*", "my-orders", true),
            ("*ord", "my-orders", true),
            ("m*d*s", "my-orders", true),
            ("s*o", "my-orders", false),
            ("ord.r", "my-orders", false),
            ("ord.r", "ord.r", true),
            ("rr*r", "rrr", true),
            ("rr*rr", "rrr", false),
            ("*", "", true),
            ("[", "orders", false),
            ("ä*ü", "xäöü", true),
        ] {
            assert_eq!(matches(pattern, text), matched, "{pattern} in {text}");
        }
    }
}
