//! Names of services and the rules for parameters (Nacos `ParamCheckRule`).
//!
//! Nacos up to 2.2.3 also accepted letters of all scripts, and dots in namespaces. Roster does too,
//! so that such data can move.

use std::fmt;

use compact_str::CompactString;
use serde::{Deserialize, Serialize, Serializer};
use thiserror::Error;

use crate::limits;

/// The namespace if a client sends none, or an empty one.
pub const DEFAULT_NAMESPACE: &str = "public";
/// How the id of a namespace for the test data of `roster chaos` begins.
pub const SCRATCH_NAMESPACE_PREFIX: &str = "roster-chaos-";
/// The group if a client sends none.
pub const DEFAULT_GROUP: &str = "DEFAULT_GROUP";
/// The cluster if a client sends none.
pub const DEFAULT_CLUSTER: &str = "DEFAULT";

/// Identifies a service. All parts have only legal characters.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "(CompactString, CompactString, CompactString)")]
pub struct ServiceKey {
    /// The namespace, which need not exist.
    pub namespace: CompactString,
    /// The group.
    pub group: CompactString,
    /// The name without the group.
    pub name: CompactString,
}

impl ServiceKey {
    /// Builds a validated key. A blank namespace or group becomes the default one. Fails if a part
    /// is too long or has illegal characters. A blank `name` passes, because clients may query it,
    /// so registrations must reject it themselves.
    pub fn new(namespace: &str, group: &str, name: &str) -> Result<Self, ParamError> {
        let namespace = or_default(namespace, DEFAULT_NAMESPACE);
        let group = or_default(group, DEFAULT_GROUP);
        check_param(ParamName::Namespace, namespace)?;
        check_param(ParamName::Service, name)?;
        check_param(ParamName::Group, group)?;
        Ok(Self {
            namespace: namespace.into(),
            group: group.into(),
            name: name.into(),
        })
    }

    /// `<group>@@<name>`, which Nacos calls the grouped name.
    pub fn grouped(&self) -> impl fmt::Display {
        fmt::from_fn(|out| write!(out, "{}@@{}", self.group, self.name))
    }

    /// `<namespace>:<group>:<name>`, as the native API and the commands name a service in one text.
    pub fn full_name(&self) -> String {
        format!("{}:{}:{}", self.namespace, self.group, self.name)
    }
}

/// An object in JSON. A tuple in Raft data and events, which have very many of them.
impl Serialize for ServiceKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            namespace,
            group,
            name,
        } = self;
        if serializer.is_human_readable() {
            serializer.collect_map([("namespace", namespace), ("group", group), ("name", name)])
        } else {
            (namespace, group, name).serialize(serializer)
        }
    }
}

impl TryFrom<(CompactString, CompactString, CompactString)> for ServiceKey {
    type Error = ParamError;

    fn try_from(
        (namespace, group, name): (CompactString, CompactString, CompactString),
    ) -> Result<Self, ParamError> {
        Self::new(&namespace, &group, &name)
    }
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}@@{}", self.namespace, self.grouped())
    }
}

/// `value`, or `default` if it is blank.
pub(super) fn or_default<'a>(value: &'a str, default: &'a str) -> &'a str {
    if value.trim().is_empty() {
        default
    } else {
        value
    }
}

/// A parameter with a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamName {
    /// Namespace id.
    Namespace,
    /// Name of a namespace for people.
    NamespaceName,
    /// Service name without the group.
    Service,
    /// Group name.
    Group,
    /// Name of a config.
    Config,
    /// Cluster name.
    Cluster,
    /// Address of an instance: an IP or a host name.
    Ip,
}

/// What is wrong with a parameter, with the messages of Nacos.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ParamError {
    /// It is too long.
    #[error("Param '{0}' is illegal, the param length should not exceed {1}.")]
    Length(&'static str, usize),
    /// It has an illegal character.
    #[error("Param '{0}' is illegal, illegal characters should not appear in the param.")]
    Characters(&'static str),
    /// It is required, and blank.
    #[error("Param '{0}' is illegal, it must not be blank.")]
    Blank(&'static str),
    /// The port is not between 0 and 65535.
    #[error("Param 'port' is illegal, the value should be between 0 and 65535.")]
    Port,
}

impl ParamName {
    /// The name of the parameter in error messages, its maximum length, and the test for its
    /// characters.
    fn rule(self) -> (&'static str, usize, fn(&str) -> bool) {
        match self {
            ParamName::Namespace => ("namespaceId/tenant", limits::NAMESPACE, is_namespace),
            ParamName::NamespaceName => ("namespaceShowName", limits::NAMESPACE_NAME, is_show_name),
            ParamName::Service => ("serviceName", limits::SERVICE_NAME, is_service_name),
            ParamName::Group => ("group", limits::GROUP, |value| {
                value.chars().all(is_group_char)
            }),
            ParamName::Config => ("dataId", limits::CONFIG, |value| {
                value.chars().all(is_group_char)
            }),
            ParamName::Cluster => ("cluster", limits::CLUSTER, |value| {
                value.chars().all(is_word)
            }),
            ParamName::Ip => ("ip", limits::IP, |value| {
                !value.chars().any(is_space_or_ideograph)
            }),
        }
    }
}

/// Fails if a value is too long for this kind of parameter, or has illegal characters. A short
/// blank value passes: callers check those that are required.
pub fn check_param(param: ParamName, value: &str) -> Result<(), ParamError> {
    let (name, longest, legal) = param.rule();
    if length(value) > longest {
        return Err(ParamError::Length(name, longest));
    }
    if value.trim().is_empty() || legal(value) {
        Ok(())
    } else {
        Err(ParamError::Characters(name))
    }
}

/// Converts a port from a request. Fails unless it is between 0 and 65535.
pub fn check_port(port: i64) -> Result<u16, ParamError> {
    u16::try_from(port).map_err(|_| ParamError::Port)
}

/// Length in UTF-16 units, as Java counts.
fn length(text: &str) -> usize {
    if text.is_ascii() {
        text.len()
    } else {
        text.encode_utf16().count()
    }
}

/// Whether the display name of a namespace has only legal characters.
fn is_show_name(value: &str) -> bool {
    !value.contains(['@', '#', '$', '%', '^', '&', '*'])
}

/// Whether a character is allowed in the name of a cluster.
fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '-'
}

/// Whether a character is allowed in a group or a `dataId`: a letter or digit of any script, or one
/// of `_-.:`.
pub(super) fn is_group_char(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | ':')
}

/// Whether a namespace id has only letters, digits and `_-.`, and is not `.` or `..`. Does not
/// check the length. A colon would end the namespace in a permission, and SDKs use the id as a
/// directory name.
pub fn is_namespace(id: &str) -> bool {
    id.chars().all(|c| is_group_char(c) && c != ':') && !matches!(id, "." | "..")
}

/// Whether `roster chaos` could have chosen this id for its test data. Those providers die on
/// purpose, so nodes do not report them as lost or flapping. The prefix alone is not enough,
/// because people may use it too.
pub fn is_scratch_namespace(id: &str) -> bool {
    id.strip_prefix(SCRATCH_NAMESPACE_PREFIX)
        .is_some_and(|number| number.len() == 8 && number.chars().all(|c| c.is_ascii_hexdigit()))
}

/// Whether a character is ASCII white space, like `\s` in Java's regular expressions.
fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t'..='\r')
}

/// Whether a character is ASCII white space or a common Chinese ideograph. Nacos 2.3 rejects both
/// in addresses and service names.
fn is_space_or_ideograph(c: char) -> bool {
    is_space(c) || matches!(c, '\u{4E00}'..='\u{9FA5}')
}

/// Whether a service name is legal: no `@` or line break at its start, no `@@`, and no white space
/// after the first character.
fn is_service_name(name: &str) -> bool {
    let mut chars = name.chars();
    let first = chars.next();
    let line_end = |c: char| matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}');
    first.is_some_and(|c| c != '@' && !line_end(c)) && !name.contains("@@") && !chars.any(is_space)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn legal(param: ParamName, value: &str) -> bool {
        check_param(param, value).is_ok()
    }

    #[test]
    fn blank_namespace_and_group_are_the_defaults() {
        let key = ServiceKey::new(" ", "", "orders").expect("legal");
        assert_eq!(key.to_string(), "public@@DEFAULT_GROUP@@orders");
        assert_eq!(key.grouped().to_string(), "DEFAULT_GROUP@@orders");
    }

    #[test]
    fn service_names_follow_the_recorded_edges() {
        for name in [
            "x@",
            "订单服务",
            "é#$%/:*",
            " x",
            "x,y",
            "providers:a.B:1.0:",
        ] {
            assert!(legal(ParamName::Service, name), "{name:?}");
        }
        for name in ["@x", "a@@b", "a b", "x\t", "x@@", "\nx"] {
            assert!(!legal(ParamName::Service, name), "{name:?}");
        }
    }

    #[test]
    fn lengths_are_counted_as_java_does() {
        assert!(legal(ParamName::Service, &"s".repeat(512)));
        assert_eq!(
            check_param(ParamName::Service, &"s".repeat(513))
                .expect_err("long")
                .to_string(),
            "Param 'serviceName' is illegal, the param length should not exceed 512."
        );
        assert!(
            !legal(ParamName::Service, &"😀".repeat(257)),
            "a supplementary character is two units"
        );
    }

    #[test]
    fn the_other_alphabets() {
        assert!(
            legal(ParamName::Namespace, "no-such_ns9") && legal(ParamName::Namespace, "shop.dev")
        );
        assert!(!legal(ParamName::Namespace, "a:b") && !legal(ParamName::Namespace, ".."));
        assert!(legal(ParamName::Config, "订单.yaml"));
        assert!(legal(ParamName::Cluster, " ") && !legal(ParamName::Cluster, &" ".repeat(1_000)));
        assert!(legal(ParamName::Group, "a-b_c:d.e") && !legal(ParamName::Group, "a/b"));
        assert!(
            legal(ParamName::Cluster, "c_1-2")
                && !legal(ParamName::Cluster, "c.1")
                && !legal(ParamName::Cluster, "c,d")
        );
        assert!(
            legal(ParamName::Ip, "host.example")
                && legal(ParamName::Ip, "::1")
                && !legal(ParamName::Ip, "a b")
        );
    }

    #[test]
    fn ports() {
        assert_eq!(check_port(65_535), Ok(65_535));
        assert_eq!(check_port(0), Ok(0));
        assert_eq!(check_port(-1), Err(ParamError::Port));
        assert_eq!(check_port(65_536), Err(ParamError::Port));
    }
}
