//! Probes (active health checks): their settings, their results, and the resulting health status.

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    Address, ClusterMetadata, HealthChecker, HybridTime, Instance, Millis, NodeId, PublicationId,
    limits,
};

/// Metadata key with which an ephemeral instance asks for a probe, in addition to its heartbeats:
/// `tcp`, or the path of a GET.
pub const OWN_PROBE: &str = "roster.check";

/// How often a cluster is probed, and how many results change the health. A value that is not set
/// has its default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeTiming {
    /// Time between two probes of an instance.
    pub interval: Option<Millis>,
    /// After this time without a result, a probe has failed.
    pub timeout: Option<Millis>,
    /// How many probes in a row must fail until the instance is unhealthy.
    pub failures: Option<u32>,
    /// How many probes in a row must succeed until the instance is healthy again.
    pub recoveries: Option<u32>,
}

/// Why a [`ProbeTiming`] is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProbeTimingError {
    /// The interval is too short or too long.
    #[error("the interval of health checks must be between 1 second and 1 hour")]
    Interval,
    /// The timeout is too short, or does not end before the next probe.
    #[error("the timeout of health checks must be at least 10 ms and below their interval")]
    Timeout,
    /// A number of probes is too small or too large.
    #[error("the health can change after 1 to 100 equal results in a row")]
    Count,
}

/// Why the settings of an HTTP probe are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum HttpProbeError {
    /// With a host in the path, callers could reach any address in the network of the server.
    #[error("the path of an HTTP check must begin with '/' and name no host")]
    Path,
    /// With a line break, callers could add anything to the request.
    #[error("headers must not contain line breaks")]
    Headers,
}

impl ProbeTiming {
    /// The milliseconds between two probes of an instance: as set, or 5 s by default.
    pub fn interval(&self) -> Millis {
        self.interval.unwrap_or(limits::PROBE_MILLIS)
    }

    /// The milliseconds that a probe may take: as set, or else the shorter of 1 s and half the
    /// interval. Always below the interval.
    pub(crate) fn timeout(&self) -> Millis {
        let interval = self.interval();
        self.timeout
            .unwrap_or_else(|| limits::PROBE_TIMEOUT_MILLIS.min(interval / 2))
            .min(interval - 1)
    }

    /// Checks that the interval, the timeout and the numbers of results are within their limits.
    pub fn check_legal(&self) -> Result<(), ProbeTimingError> {
        if !limits::PROBE_INTERVALS.contains(&self.interval()) {
            return Err(ProbeTimingError::Interval);
        }
        if self.timeout.is_some_and(|timeout| {
            timeout < limits::LEAST_PROBE_TIMEOUT_MILLIS || timeout >= self.interval()
        }) {
            return Err(ProbeTimingError::Timeout);
        }
        let counts = [self.failures, self.recoveries];
        if counts
            .into_iter()
            .flatten()
            .any(|count| !limits::PROBE_RESULTS.contains(&count))
        {
            return Err(ProbeTimingError::Count);
        }
        Ok(())
    }

    /// Fills each value that is not set here from `before`, so that an update of a cluster keeps
    /// the probe timing that it does not mention.
    #[must_use]
    pub fn or(self, before: Self) -> Self {
        Self {
            interval: self.interval.or(before.interval),
            timeout: self.timeout.or(before.timeout),
            failures: self.failures.or(before.failures),
            recoveries: self.recoveries.or(before.recoveries),
        }
    }

    /// Whether nothing is set.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// One probe of one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// An IP or a host name.
    pub ip: CompactString,
    /// Not 0.
    pub port: u16,
    /// What to do there. Not [`HealthChecker::None`].
    pub checker: HealthChecker,
    /// How long it may take.
    pub timeout: Millis,
}

/// What a probe found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The instance works.
    Passed,
    /// The instance does not work.
    Failed {
        /// Whether it will hardly work the next time either, for example because nobody listens on
        /// the port.
        certain: bool,
        /// What happened, for people.
        reason: CompactString,
    },
    /// This node could not make the probe. That says nothing about the instance.
    Unknown,
}

/// The health of an instance according to probes. It overrides the registered health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthStatus {
    /// Whether the instance works.
    pub healthy: bool,
    /// Why, for people.
    pub reason: CompactString,
    /// When this was found. The newer of two health statuses counts.
    pub since: HybridTime,
    /// The node that found it.
    pub by: NodeId,
}

/// A health status, and the instance that it is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceHealth {
    /// What the instance is part of.
    pub publication: PublicationId,
    /// The instance.
    pub address: Address,
    /// What was found out about it.
    pub status: HealthStatus,
}

impl HealthStatus {
    /// Orders health statuses of the same instance: the later one wins, and the node id breaks
    /// ties, so all nodes agree.
    pub fn rank(&self) -> (HybridTime, NodeId) {
        (self.since, self.by)
    }
}

impl HealthChecker {
    /// The settings of an HTTP probe that expects the status `expected`. `headers` are
    /// `name:value`, joined by `|`. Fails if a non-empty path does not begin with exactly one `/`,
    /// or if the path or the headers have a line break.
    pub fn http(
        path: CompactString,
        headers: CompactString,
        expected: u16,
    ) -> Result<Self, HttpProbeError> {
        if !path.is_empty() && (!path.starts_with('/') || path.starts_with("//")) {
            return Err(HttpProbeError::Path);
        }
        if headers.contains(['\r', '\n']) || path.contains(['\r', '\n']) {
            return Err(HttpProbeError::Headers);
        }
        Ok(Self::Http {
            path: path.into(),
            headers: headers.into(),
            expected_response_code: expected,
        })
    }
}

impl Instance {
    /// The probe that the instance asks for in its label `roster.check`: `tcp`, or the path of a
    /// GET that expects 200. `None` if the label is missing or invalid.
    fn own_probe(&self) -> Option<HealthChecker> {
        match self.metadata.get(OWN_PROBE)? {
            "tcp" => Some(HealthChecker::Tcp),
            path if path.starts_with('/') => {
                HealthChecker::http(path.into(), CompactString::default(), 200).ok()
            }
            _ => None,
        }
    }

    /// Whether the instance has a valid label `roster.check`.
    pub fn asks_for_probe(&self) -> bool {
        self.own_probe().is_some()
    }

    /// Whether the instance gets active health checks if its cluster allows them: a persistent one
    /// always, because it sends no heartbeats, and an ephemeral one only if its label
    /// `roster.check` asks for them.
    pub fn can_be_probed(&self, is_persistent: bool) -> bool {
        is_persistent || self.asks_for_probe()
    }
}

impl ClusterMetadata {
    /// Whether a persistent instance must not get the secrets of the check.
    pub fn withholds_secrets_from(&self, instance: &Instance) -> bool {
        let recipients = self.secret_recipients.as_ref();
        recipients.is_some_and(|recipients| !recipients.includes(&instance.ip, instance.port))
            && self.checker.has_secrets()
    }

    /// The probe for an instance of this cluster: the cluster's checker for a persistent instance,
    /// and the instance's own for an ephemeral one. `None` if it has none, if the cluster's checks
    /// are off, or if the IP is empty or the port to check is 0.
    pub fn probe(&self, instance: &Instance, is_persistent: bool) -> Option<Probe> {
        let checker = match &self.checker {
            HealthChecker::None => None,
            // A request without its secrets could fail for that reason alone.
            _ if is_persistent && self.withholds_secrets_from(instance) => Some(HealthChecker::Tcp),
            checker if is_persistent => Some(checker.clone()),
            _ => instance.own_probe(),
        };
        let port = if self.use_instance_port {
            instance.port
        } else {
            self.check_port
        };
        let checker = checker.filter(|_| port != 0 && !instance.ip.is_empty())?;
        Some(Probe {
            ip: instance.ip.clone(),
            port,
            checker,
            timeout: self.timing.timeout(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asking(check: &str) -> Instance {
        let metadata = [(OWN_PROBE.into(), check.into())].into_iter().collect();
        Instance {
            ip: "10.0.0.1".into(),
            port: 80,
            metadata,
            ..Instance::default()
        }
    }

    #[test]
    fn a_check_ends_before_the_next_one() {
        let timing = |interval, timeout| ProbeTiming {
            interval,
            timeout,
            ..ProbeTiming::default()
        };
        assert_eq!(
            (timing(None, None).interval(), timing(None, None).timeout()),
            (5_000, 1_000)
        );
        assert_eq!(timing(Some(1_000), None).timeout(), 500);
        // Two changes that each were legal.
        assert_eq!(timing(Some(1_000), Some(3_000)).timeout(), 999);
        assert_eq!(
            timing(Some(1_000), Some(1_000)).check_legal(),
            Err(ProbeTimingError::Timeout)
        );
        assert_eq!(timing(None, Some(4_999)).check_legal(), Ok(()));
        assert_eq!(
            timing(Some(999), None).check_legal(),
            Err(ProbeTimingError::Interval)
        );
        let never = ProbeTiming {
            failures: Some(0),
            ..ProbeTiming::default()
        };
        assert_eq!(never.check_legal(), Err(ProbeTimingError::Count));
    }

    #[test]
    fn ephemeral_instances_are_checked_only_if_they_ask_for_it() {
        let cluster = ClusterMetadata::default();
        let checker =
            |instance: &Instance| cluster.probe(instance, false).map(|probe| probe.checker);
        assert_eq!(
            checker(&Instance {
                port: 80,
                ip: "a".into(),
                ..Instance::default()
            }),
            None
        );
        assert_eq!(checker(&asking("tcp")), Some(HealthChecker::Tcp));
        let get = HealthChecker::Http {
            path: "/up".into(),
            headers: "".into(),
            expected_response_code: 200,
        };
        assert_eq!(checker(&asking("/up")), Some(get));
        for illegal in ["http://10.0.0.2/", "//10.0.0.2/", "/a\r\nb", "TCP", ""] {
            assert!(!asking(illegal).can_be_probed(false), "{illegal:?}");
        }
    }

    #[test]
    fn the_cluster_says_how_and_where_to_check() {
        let instance = asking("tcp");
        let own = ClusterMetadata {
            check_port: 81,
            use_instance_port: false,
            ..ClusterMetadata::default()
        };
        assert_eq!(own.probe(&instance, true).expect("a check").port, 81);
        let none = ClusterMetadata {
            checker: HealthChecker::None,
            ..ClusterMetadata::default()
        };
        assert_eq!(
            (none.probe(&instance, true), none.probe(&instance, false)),
            (None, None)
        );
        let without_port = Instance {
            port: 0,
            ..instance
        };
        assert_eq!(ClusterMetadata::default().probe(&without_port, true), None);
    }
}
