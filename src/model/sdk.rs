//! What differs between the SDKs, in one table.
//!
//! The leases are the times that `tests/system/faults` measures with the official SDKs, with a
//! margin. `docs/reference/clients.md` has the measurements.

use crate::{Millis, limits};

/// A family of gRPC SDKs. Operators set leases for each family.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::VariantArray, strum::VariantNames,
)]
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

/// How a node makes a client connect to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveMethod {
    /// The node sends a `ConnectResetRequest`, and the client closes its old connection itself.
    Reset,
    /// The node closes the connection, and the client registers again over its next one.
    Close,
}

/// How an SDK behaves with its default settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SdkProfile {
    /// The default lease after the client's node is down, in milliseconds.
    pub node_down_lease: Millis,
    /// The default lease after a running node lost the client's connection, in milliseconds.
    pub reconnect_lease: Millis,
    /// How the client is moved. `None` if there is no way that keeps its instances registered.
    pub moves_by: Option<MoveMethod>,
    /// Whether a moved client returns within its node lease if no other node answers. Only such a
    /// client is sent away from a node that may be the last one.
    pub moves_reliably: bool,
    /// Whether the client is known to obey a `ConnectResetRequest` and to close its old connection.
    /// Only such a client is moved by rebalancing.
    pub resets_cleanly: bool,
    /// Whether the client stays where it is unless a `ConnectResetRequest` names a target.
    pub needs_reset_target: bool,
    /// Whether the client reconnects at once if its stream ends with an error. If not, the stream
    /// must end normally.
    pub handles_stream_errors: bool,
    /// Whether the client sometimes connects twice after a lost connection. It then cancels the
    /// streams of the first new connection, even if it has just registered on it.
    pub reconnects_twice: bool,
    /// Whether the client runs only on a JVM, so that a restart of its application takes seconds.
    pub needs_jvm: bool,
    /// Whether the client answers a failed config query over gRPC from its snapshot, and otherwise
    /// as if the config did not exist. Other clients pass the error on to their application.
    pub tolerates_config_errors: bool,
    /// Whether the client repeats a registration or subscription that a node has rejected.
    pub repeats_rejected_requests: bool,
    /// Whether the client sends health checks while it is idle, so that silence shows a fault.
    pub sends_health_checks: bool,
    /// Whether the client is known to answer each detection request at once, so that it can be
    /// suspected if it does not.
    pub answers_detection: bool,
    /// Whether the client keeps its last list when it gets an empty one.
    pub ignores_empty_lists: bool,
    /// For how many milliseconds beyond its polling interval a client over HTTP may use a list.
    pub poll_delay: Millis,
    /// The largest gRPC message that the client accepts, in bytes. After a larger one SDKs
    /// reconnect again and again.
    pub message_limit: usize,
}

/// A client about which nothing is known. A request to move does no harm if it is ignored.
const UNKNOWN: SdkProfile = SdkProfile {
    node_down_lease: 35_000,
    reconnect_lease: 35_000,
    moves_by: Some(MoveMethod::Reset),
    moves_reliably: true,
    resets_cleanly: false,
    needs_reset_target: false,
    handles_stream_errors: true,
    reconnects_twice: false,
    needs_jvm: false,
    tolerates_config_errors: false,
    repeats_rejected_requests: true,
    sends_health_checks: false,
    answers_detection: false,
    ignores_empty_lists: false,
    poll_delay: 0,
    message_limit: limits::CLIENT_MESSAGE_BYTES,
};

const JAVA: SdkProfile = SdkProfile {
    node_down_lease: 30_000,
    reconnect_lease: 10_000,
    resets_cleanly: true,
    reconnects_twice: true,
    tolerates_config_errors: true,
    sends_health_checks: true,
    answers_detection: true,
    message_limit: limits::LARGE_CLIENT_MESSAGE_BYTES,
    ..UNKNOWN
};

/// Later versions can be compiled into a native image, which starts within milliseconds.
const JAVA_BEFORE_2_2: SdkProfile = SdkProfile {
    needs_jvm: true,
    ..JAVA
};

const GO: SdkProfile = SdkProfile {
    node_down_lease: 20_000,
    reconnect_lease: 10_000,
    resets_cleanly: true,
    needs_reset_target: true,
    repeats_rejected_requests: false,
    sends_health_checks: true,
    answers_detection: true,
    ignores_empty_lists: true,
    // It looks for expired lists only once a second.
    poll_delay: 1_000,
    message_limit: limits::LARGE_CLIENT_MESSAGE_BYTES,
    ..UNKNOWN
};

/// From version 3.2. It ignores a `ConnectResetRequest`, and registers again only every 30 s.
const PYTHON: SdkProfile = SdkProfile {
    node_down_lease: 55_000,
    reconnect_lease: 40_000,
    moves_by: Some(MoveMethod::Close),
    reconnects_twice: true,
    sends_health_checks: true,
    answers_detection: true,
    ignores_empty_lists: true,
    ..UNKNOWN
};

/// Versions 2.0.9 and 3.0.4 do not register again after a reconnect.
const PYTHON_BEFORE_3_2: SdkProfile = SdkProfile {
    moves_by: None,
    moves_reliably: false,
    ..PYTHON
};

/// Version 0.8.3 ignores a `ConnectResetRequest`. It has no timeout for connecting, so it waits for
/// minutes for each machine that is switched off.
const RUST: SdkProfile = SdkProfile {
    node_down_lease: 40_000,
    reconnect_lease: 25_000,
    moves_by: Some(MoveMethod::Close),
    moves_reliably: false,
    repeats_rejected_requests: false,
    sends_health_checks: true,
    answers_detection: true,
    ignores_empty_lists: true,
    ..UNKNOWN
};

/// Version 1.3.10, according to its source. After a `ConnectResetRequest` it leaves its old
/// connection open, whose instances would then outlive their deregistration.
const CSHARP: SdkProfile = SdkProfile {
    moves_by: Some(MoveMethod::Close),
    handles_stream_errors: false,
    sends_health_checks: true,
    ..UNKNOWN
};

/// The SDK for Node.js, which gives the name of the Java SDK as its own.
const NODE: SdkProfile = SdkProfile {
    reconnects_twice: false,
    ignores_empty_lists: true,
    ..JAVA
};

/// The client of `roster bench` and `roster chaos`. It must cost a node as much as the SDKs do.
const LOAD_GENERATOR: SdkProfile = SdkProfile {
    resets_cleanly: true,
    answers_detection: true,
    ..UNKNOWN
};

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

    /// The profile of the current version. All versions of a family have the same leases.
    pub const fn profile(self) -> &'static SdkProfile {
        match self {
            Self::Java => &JAVA,
            Self::Go => &GO,
            Self::Python => &PYTHON,
            Self::Rust => &RUST,
            Self::CSharp => &CSHARP,
            Self::Other => &UNKNOWN,
        }
    }
}

impl SdkProfile {
    /// The profile of the client with this user agent.
    pub fn of(agent: &str) -> &'static Self {
        match Sdk::of(agent) {
            Sdk::Java if agent == "Nacos-Java-Client:v1.0.0" => &NODE,
            Sdk::Java if agent.contains(":v") && !has_version(agent, [2, 2]) => &JAVA_BEFORE_2_2,
            Sdk::Python if !has_version(agent, [3, 2]) => &PYTHON_BEFORE_3_2,
            Sdk::Other if agent.starts_with("Roster-Bench:") => &LOAD_GENERATOR,
            sdk => sdk.profile(),
        }
    }
}

/// Whether a user agent such as `Nacos-Python-Client:v3.2.0` names at least this version.
fn has_version(agent: &str, least: [u32; 2]) -> bool {
    agent.split_once(":v").is_some_and(|(_, version)| {
        let numbers = version
            .split('.')
            .map_while(|part| part.parse::<u32>().ok());
        numbers.ge(least)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_is_moved_in_a_way_that_it_survives() {
        let (reset, close) = (Some(MoveMethod::Reset), Some(MoveMethod::Close));
        // The method, and whether evacuations and rebalancing use it.
        for (agent, expected) in [
            ("Nacos-Java-Client:v3.2.0", (reset, true, true)),
            ("Nacos-Go-Client:v2.3.5", (reset, true, true)),
            ("Nacos-Python-Client:v3.2.0", (close, true, false)),
            ("Nacos-Python-Client:v3.10.1", (close, true, false)),
            ("Nacos-Python-Client:v3.0.4", (None, false, false)),
            ("Nacos-Python-Client", (None, false, false)),
            ("Nacos-Rust-Client:0.8.3", (close, false, false)),
            ("Nacos-CSharp-Client:v1.3.10", (close, true, false)),
            ("Roster-Bench:v1.0.0+7", (reset, true, true)),
            ("", (reset, true, false)),
        ] {
            let sdk = SdkProfile::of(agent);
            let moves = (sdk.moves_by, sdk.moves_reliably, sdk.resets_cleanly);
            assert_eq!(moves, expected, "{agent}");
        }
    }

    #[test]
    fn only_some_sdks_read_more_than_their_library_does() {
        for (agent, mib) in [
            ("Nacos-Java-Client:v2.5.1", 10),
            ("Nacos-Go-Client:v2.3.5", 10),
            ("Nacos-Python-Client:v3.2.0", 4),
            ("Nacos-Rust-Client:0.8.3", 4),
            ("", 4),
        ] {
            assert_eq!(SdkProfile::of(agent).message_limit >> 20, mib, "{agent}");
        }
    }
}
