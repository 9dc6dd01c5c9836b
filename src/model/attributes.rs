//! How a client describes itself.

use compact_str::CompactString;

use crate::{Fingerprint, Millis, limits};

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

/// A family of gRPC SDKs. They differ in their limits, and in how they recover from errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum Sdk {
    /// `com.alibaba.nacos:nacos-client`.
    Java,
    /// `nacos-sdk-go`.
    Go,
    /// `nacos-sdk-python`.
    Python,
    /// The crate `nacos-sdk`.
    Rust,
    /// `nacos-sdk-csharp`.
    CSharp,
    /// Any other client.
    Other,
}

impl Sdk {
    /// The SDK family of a user agent such as `Nacos-Java-Client:v2.5.1`. [`Sdk::Other`] if it is
    /// not recognized.
    pub fn of(agent: &str) -> Self {
        match agent
            .strip_prefix("Nacos-")
            .and_then(|rest| rest.split_once("-Client"))
        {
            Some(("Java", _)) => Self::Java,
            Some(("Go", _)) => Self::Go,
            Some(("Python", _)) => Self::Python,
            Some(("Rust", _)) => Self::Rust,
            Some(("CSharp", _)) => Self::CSharp,
            _ => Self::Other,
        }
    }

    /// Whether this SDK may connect to another node after a `ConnectResetRequest`, so that
    /// rebalancing can move its connections. Python 3.2.0 and Rust 0.8.3 ignore that request.
    pub fn obeys_resets(self) -> bool {
        !matches!(self, Self::Python | Self::Rust)
    }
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

    /// Whether the way to move this client is to close its connection: it ignores a
    /// `ConnectResetRequest`, but registers again after a reconnect. Python 2.0.9 and 3.0.4 do not.
    pub fn moves_when_closed(&self) -> bool {
        let Some(version) = self.agent.strip_prefix("Nacos-Python-Client:v") else {
            return self.sdk() == Sdk::Rust;
        };
        let numbers = version
            .split('.')
            .map_while(|part| part.parse::<u32>().ok());
        numbers.ge([3, 2])
    }

    /// Whether the SDK, with its default settings, keeps its last list when it gets an empty one.
    pub fn ignores_empty_lists(&self) -> bool {
        // The SDK for Node.js gives this name as its own.
        let is_node = self.agent == "Nacos-Java-Client:v1.0.0";
        is_node || matches!(self.sdk(), Sdk::Go | Sdk::Python | Sdk::Rust)
    }

    /// For how many milliseconds a client over HTTP may use a list, if it is told to poll every
    /// `interval`. The Go SDK looks for expired lists only once a second.
    pub fn list_lifetime(&self, interval: Millis) -> Millis {
        match self.sdk() {
            Sdk::Go => interval.saturating_add(1_000),
            _ => interval,
        }
    }

    /// Whether the client is known to answer each detection request at once, so that it can be
    /// suspected if it does not. The load generator must cost a node as much as these SDKs do.
    pub fn answers_detection(&self) -> bool {
        matches!(self.sdk(), Sdk::Java | Sdk::Go | Sdk::Python | Sdk::Rust)
            || self.agent.starts_with("Roster-Bench:")
    }

    /// Largest gRPC message that the client accepts, in bytes. After a larger one SDKs reconnect
    /// again and again.
    pub fn message_limit(&self) -> usize {
        let reads_more = matches!(self.sdk(), Sdk::Java | Sdk::Go);
        if reads_more {
            limits::LARGE_CLIENT_MESSAGE_BYTES
        } else {
            limits::CLIENT_MESSAGE_BYTES
        }
    }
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

    #[test]
    fn only_sdks_that_register_again_are_moved_by_closing() {
        for (agent, expected) in [
            ("Nacos-Python-Client:v3.2.0", true),
            ("Nacos-Python-Client:v3.10.1", true),
            ("Nacos-Python-Client:v3.0.4", false),
            ("Nacos-Rust-Client:0.8.3", true),
            ("Nacos-Java-Client:v3.2.0", false),
            ("", false),
        ] {
            let attributes = Attributes::new(agent, "");
            assert_eq!(attributes.moves_when_closed(), expected, "{agent}");
        }
    }

    #[test]
    fn only_some_sdks_read_more_than_their_library_does() {
        let limit = |agent| Attributes::new(agent, "").message_limit() >> 20;
        for (agent, mib) in [
            ("Nacos-Java-Client:v2.5.1", 10),
            ("Nacos-Go-Client:v2.3.5", 10),
            ("Nacos-Python-Client:v3.2.0", 4),
            ("Nacos-Rust-Client:0.8.3", 4),
            ("", 4),
        ] {
            assert_eq!(limit(agent), mib, "{agent}");
        }
    }
}
