//! The setting `context_path`: the path prefix of the Nacos API.

use compact_str::CompactString;
use serde::Deserialize;
use thiserror::Error;

/// First segments of paths that the node always serves at the root. A context path cannot start
/// with them.
const TAKEN: [&str; 9] = [
    "roster",
    "console",
    "metrics",
    "actuator",
    "serverlist",
    "index.html",
    "v1",
    "v2",
    "v3",
];

/// A context path. Empty for the root; otherwise it starts with a slash and does not end with one.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct ContextPath(CompactString);

/// The text is not a valid context path.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ContextPathError {
    /// It has characters that are not allowed, or empty segments.
    #[error(
        "`{0}` is not a valid path: write / or a path such as /nacos or /registry/nacos, with \
         letters, digits, . - _ ~"
    )]
    Form(String),
    /// The node serves other pages there.
    #[error("`{0}` cannot be used: the node always serves other pages below /{1}")]
    Taken(String, &'static str),
}

impl ContextPath {
    /// The prefix of all paths of the Nacos API, such as `/nacos`. Empty if the API is at the root.
    pub fn prefix(&self) -> &str {
        &self.0
    }

    /// The context path and the empty prefix, for routes that are served under both. Only one item
    /// if the context path is the root.
    pub fn and_root(&self) -> impl Iterator<Item = &str> {
        let root = (!self.0.is_empty()).then_some("");
        [self.prefix()].into_iter().chain(root)
    }

    /// Removes the context path from `path`. `None` if `path` is not below it.
    pub fn strip<'a>(&self, path: &'a str) -> Option<&'a str> {
        path.strip_prefix(self.prefix())
            .filter(|rest| rest.starts_with('/'))
    }
}

impl Default for ContextPath {
    fn default() -> Self {
        Self("/nacos".into())
    }
}

impl std::str::FromStr for ContextPath {
    type Err = ContextPathError;

    /// Parses and validates a context path. The slashes at its start and end are optional.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let inner = text.strip_prefix('/').unwrap_or(text);
        let inner = inner.strip_suffix('/').unwrap_or(inner);
        if inner.is_empty() {
            return Ok(Self(CompactString::default()));
        }
        let legal = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
        let is_name = |name: &str| !["", ".", ".."].contains(&name) && name.chars().all(legal);
        if !inner.split('/').all(is_name) {
            return Err(ContextPathError::Form(text.to_owned()));
        }
        match TAKEN
            .into_iter()
            .find(|taken| inner.split('/').next() == Some(taken))
        {
            Some(taken) => Err(ContextPathError::Taken(text.to_owned(), taken)),
            None => Ok(Self(compact_str::format_compact!("/{inner}"))),
        }
    }
}

impl TryFrom<String> for ContextPath {
    type Error = ContextPathError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slashes_at_the_ends_do_not_matter() {
        for (text, prefix) in [
            ("/", ""),
            ("", ""),
            ("/nacos", "/nacos"),
            ("nacos", "/nacos"),
            ("nacos/", "/nacos"),
            ("/registry/nacos/", "/registry/nacos"),
            ("/v1.2", "/v1.2"),
        ] {
            let context: ContextPath = text.parse().expect(text);
            assert_eq!(context.prefix(), prefix, "{text}");
        }
    }

    #[test]
    fn an_invalid_path_is_rejected_with_an_example() {
        for text in [
            "///",
            "/a//b",
            "/a b",
            "/{x}",
            "/a/*",
            "/../a",
            "/.",
            "http://x/nacos",
            "/a?b",
            "/a#b",
            "/注册",
            "/a%20",
        ] {
            let fault = text.parse::<ContextPath>().expect_err(text).to_string();
            assert!(
                fault.contains(text) && fault.contains("/registry/nacos"),
                "{fault}"
            );
        }
        for text in ["/metrics", "roster/v1", "/v1", "/actuator/"] {
            let fault = text.parse::<ContextPath>().expect_err(text).to_string();
            assert!(
                fault.contains(text) && fault.contains("always serves other pages"),
                "{fault}"
            );
        }
    }

    #[test]
    fn a_path_with_the_same_first_letters_is_not_below_the_context_path() {
        let context = ContextPath::default();
        assert_eq!(context.strip("/nacos/v1/ns"), Some("/v1/ns"));
        assert_eq!(
            (
                context.strip("/nacosv1/ns"),
                context.strip("/v1/ns"),
                context.strip("/nacos")
            ),
            (None, None, None)
        );
        let root: ContextPath = "/".parse().expect("legal");
        assert_eq!(root.strip("/v1/ns"), Some("/v1/ns"));
        assert_eq!(root.and_root().collect::<Vec<_>>(), [""]);
        assert_eq!(context.and_root().collect::<Vec<_>>(), ["/nacos", ""]);
    }
}
