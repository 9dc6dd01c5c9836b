//! How a client describes itself.

use compact_str::CompactString;

use crate::{Fingerprint, Millis, Sdk, SdkProfile, limits};

/// How a client describes itself (Nacos `ClientAttributes`). Used for lists, message limits and
/// leases, and to recognize a client after it reconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The SDK with its version, such as `Nacos-Java-Client:v2.5.1`.
    pub agent: CompactString,
    /// The application. May be empty.
    pub app: CompactString,
    /// The IP address that a client with a connection names as its own. It stays the same behind
    /// any proxy. May be empty.
    pub host: CompactString,
}

/// Truncates a text from a client to [`limits::CLIENT_WORDS`] bytes, at a character boundary.
fn cut(text: &str) -> CompactString {
    text[..text.floor_char_boundary(limits::CLIENT_WORDS)].into()
}

impl Attributes {
    /// The attributes of a client with this SDK and application. Long texts are truncated, because
    /// they are kept as long as the client exists.
    pub fn new(agent: &str, app: &str) -> Self {
        Self {
            agent: cut(agent),
            app: cut(app),
            host: CompactString::default(),
        }
    }

    /// Adds the IP address that the client reports as its own.
    pub fn on_host(self, host: &str) -> Self {
        Self {
            host: cut(host),
            ..self
        }
    }

    /// The family of its SDK.
    pub fn sdk(&self) -> Sdk {
        Sdk::of(&self.agent)
    }

    /// A hash that recognizes a program when it connects again. The protocol has no id for that, so
    /// programs with the same SDK, application and host count as one.
    pub fn program(&self) -> u64 {
        let mut program = Fingerprint::default();
        for text in [&self.agent, &self.app, &self.host] {
            program.text(text);
        }
        program.finish()
    }

    /// How its SDK behaves.
    pub fn profile(&self) -> &'static SdkProfile {
        SdkProfile::of(&self.agent)
    }

    /// For how many milliseconds a client over HTTP may use a list, if it is told to poll every
    /// `interval`.
    pub fn list_lifetime(&self, interval: Millis) -> Millis {
        interval.saturating_add(self.profile().poll_delay)
    }
}

/// The name that a client reports, unless it is a placeholder. SDKs send `unknown` or `-` if they
/// have no name.
pub fn known_name(name: &str) -> Option<&str> {
    Some(name).filter(|name| !matches!(*name, "" | "-" | "unknown"))
}

/// Whether both names are known, and differ.
pub fn are_different_names(one: &str, other: &str) -> bool {
    known_name(one).is_some() && known_name(other).is_some() && one != other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_words_are_cut_between_characters() {
        let attributes = Attributes::new(&"é".repeat(1_000), "a".repeat(255).as_str());
        assert_eq!((attributes.agent.len(), attributes.app.len()), (256, 255));
        assert_eq!(
            Attributes::new(&format!("a{}", "é".repeat(1_000)), "")
                .agent
                .len(),
            255
        );
    }
}
