//! Origins: other registries whose instances this cluster imports (`docs/design/origins.md`).

use std::fmt;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{CommittedKey, FormerConfig, Metadata, Millis, Proposal, Secret};

/// Another registry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Origin {
    /// [`Origin::NACOS`], [`Origin::KUBERNETES`], or the name of a site.
    pub name: CompactString,
    /// None once it has ended. Only this removes its instances: a node that does not know an origin
    /// may just be behind.
    pub settings: Option<OriginSettings>,
    /// The origin label that this cluster puts on what it exports there, so that it is not imported
    /// back.
    pub mark: CompactString,
    /// When the origin last answered, in milliseconds since 1970. `None` unless its data is stale.
    pub stale_since: Option<Millis>,
    /// Only for Nacos: whether configs are changed in Roster now.
    pub configs_switched: bool,
    /// Grows each time this node sees the origin start, so that a bridge notices a new start with
    /// the same settings. Each node counts for itself: the number is neither stored nor replicated.
    #[serde(skip)]
    pub incarnation: u64,
}

impl Origin {
    /// The name of the source of a migration.
    pub const NACOS: &str = "nacos";
    /// The name of the Kubernetes cluster.
    pub const KUBERNETES: &str = "kubernetes";
    /// The label of an instance that names the registry where it registered.
    pub const LABEL: &str = "roster.origin";
    /// The label of an instance that names its site, if that is another one.
    pub const SITE_LABEL: &str = "roster.site";

    /// Whether an origin name stands for a linked site: any name but `nacos` and `kubernetes`. Does
    /// not check that the site exists.
    pub fn is_site(name: &str) -> bool {
        name != Self::NACOS && name != Self::KUBERNETES
    }

    /// The settings of the migration from Nacos. `None` for other kinds of origins, and after the
    /// migration has ended.
    pub fn migration(&self) -> Option<&Migration> {
        if let Some(OriginSettings::Nacos(migration)) = &self.settings {
            Some(migration)
        } else {
            None
        }
    }

    /// The URLs of the origin's servers. Empty for Kubernetes, and after the origin has ended.
    pub fn urls(&self) -> &[String] {
        match &self.settings {
            Some(
                OriginSettings::Nacos(Migration { remote, .. })
                | OriginSettings::Site(SiteLink { remote, .. }),
            ) => &remote.urls,
            Some(OriginSettings::Kubernetes) | None => &[],
        }
    }

    /// The settings of the link to another site. `None` for other kinds of origins, and after the
    /// link has ended.
    pub fn link(&self) -> Option<&SiteLink> {
        if let Some(OriginSettings::Site(link)) = &self.settings {
            Some(link)
        } else {
            None
        }
    }
}

/// The kind of an origin, and how it is followed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum OriginSettings {
    /// A Nacos from which applications move.
    Nacos(Migration),
    /// Another Roster cluster.
    Site(SiteLink),
    /// The Kubernetes cluster in the settings of the nodes.
    Kubernetes,
}

/// How the servers of an origin are reached.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remote {
    /// Each is `http[s]://host:port`, perhaps with a context path.
    pub urls: Vec<String>,
    /// User and password.
    pub login: Option<(String, Secret)>,
    /// The CAs of their certificates, as PEM. None for those that the machine trusts.
    pub ca: Option<String>,
}

impl fmt::Debug for Remote {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.urls.fmt(out)
    }
}

/// The settings of a migration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The servers of Nacos.
    pub remote: Remote,
    /// Whether their gRPC ports use TLS. None: if their URLs do.
    pub grpc_tls: Option<bool>,
    /// The most requests per second from the whole cluster.
    pub rate: u32,
    /// How long instances stay that Nacos does not list after a new connection.
    pub hold: Millis,
    /// Whether nothing is written to Nacos.
    pub read_only: bool,
    /// Whether values of Nacos replace different ones in Roster.
    pub overwrite: bool,
    /// Whether users, roles and permissions are left out.
    pub skip_users: bool,
}

/// The settings of a link to another site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteLink {
    /// The nodes of the site.
    pub remote: Remote,
    /// Namespace, group and name of the services. Each may end with `*`.
    pub services: [String; 3],
    /// Among several standby sites, the one with the lowest number is used first.
    pub priority: u32,
    /// The failback delay: how long callers stay at this site after a better one is back. Also how
    /// long imported instances stay that a new full listing of the site lacks.
    pub hold: Millis,
    /// The maximum number of imported instances. An instance counts once for each KiB that it
    /// needs.
    pub budget: usize,
}

/// A change of the origins, or a copy from one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum OriginOperation {
    /// Adds an origin, or replaces its settings.
    Start(Box<Origin>),
    /// Ends an origin.
    End(CompactString),
    /// Ends the migration, and forgets which values it has copied.
    Finish,
    /// Sets [`Origin::stale_since`].
    MarkStale(CompactString, Option<Millis>),
    /// Sets [`Origin::configs_switched`].
    SwitchConfigs(bool),
    /// Makes a value equal to that of Nacos. Does nothing unless a migration runs.
    Copy(Box<ValueCopy>),
    /// Adds a version from the history of Nacos, unless it is there. It gets new revisions, and no
    /// client sees it.
    Archive(Box<FormerConfig>),
}

/// Makes a value equal on both sides of a migration, and notes that.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ValueCopy {
    /// The key of the value.
    pub key: CommittedKey,
    /// Its fingerprint in Roster. If it has another one by now, a change is not made.
    pub expected: Option<u64>,
    /// None if Roster needs no change.
    pub change: Option<Proposal>,
    /// The digest of what both sides have then. None if they have nothing.
    pub digest: Option<u64>,
}

/// Which sites the callers of a service get. It is the label `roster.sites` of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SitePolicy {
    /// `failover` or `failover:N`: the first site with so many available instances, the own one
    /// first.
    Failover(usize),
    /// `local`: only the own site.
    Local,
    /// `merge`: all sites.
    Merge,
}

impl SitePolicy {
    /// The key of the label.
    pub const LABEL: &str = "roster.sites";

    /// Parses `local`, `merge`, `failover:N` with N above 0, or `failover`, which means
    /// `failover:1`. `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "local" => Some(Self::Local),
            "merge" => Some(Self::Merge),
            "failover" => Some(Self::Failover(1)),
            _ => text
                .strip_prefix("failover:")?
                .parse()
                .ok()
                .filter(|least| *least > 0)
                .map(Self::Failover),
        }
    }

    /// The policy in the label `roster.sites` of a service. `Failover(1)` if that is missing or
    /// invalid.
    pub fn of(labels: Option<&Metadata>) -> Self {
        Self::of_label(labels.and_then(|labels| labels.get(Self::LABEL)))
    }

    /// Like [`Self::of`], for the value of that label.
    pub fn of_label(label: Option<&str>) -> Self {
        let policy = label.and_then(|label| match label.strip_prefix("reserve") {
            // Stored labels may have this word for `failover`.
            Some(rest) => Self::parse(&format!("failover{rest}")),
            None => Self::parse(label),
        });
        policy.unwrap_or(Self::Failover(1))
    }
}

impl fmt::Display for SitePolicy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failover(least) => write!(out, "failover:{least}"),
            Self::Local => out.write_str("local"),
            Self::Merge => out.write_str("merge"),
        }
    }
}

/// What may fix a rejected request for an origin. Messages describe it in plain words, and a
/// command adds the name of its flag or variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum Remedy {
    /// Give a remote user and password.
    Credentials,
    /// Make the migration read-only.
    ReadOnly,
    /// Migrate no users, roles and permissions.
    SkipUsers,
    /// Link a site although it is unreachable.
    Force,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_label_may_call_failover_reserve_but_a_request_may_not() {
        for label in ["failover:2", "reserve:2"] {
            assert_eq!(SitePolicy::of_label(Some(label)).to_string(), "failover:2");
        }
        assert_eq!(SitePolicy::parse("reserve:2"), None);
    }
}
