//! Callers without a login: what the setting `anonymous_namespaces` gives them, and what no grant
//! can give them.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use compact_str::CompactString;
use imbl::OrdSet;
use roster_model::{ANONYMOUS_ROLE, Action, Millis, Permission, ResourceError, ResourceKind};

use crate::acl::{Account, OperationId, Session};

/// A caller that has sent no login to a node that admits such callers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AnonymousCaller {
    /// Tells callers apart, so that each has its own share of the name patterns.
    address: IpAddr,
    /// Only [`ANONYMOUS_ROLE`].
    pub(super) roles: OrdSet<CompactString>,
    /// What the settings allow, in addition to the permissions of that role.
    pub(super) permissions: Arc<[Permission]>,
}

/// What callers without a login may do by the settings of a node.
#[derive(Clone, Debug)]
pub struct AnonymousAccess {
    namespaces: Vec<CompactString>,
    /// Each caller is a copy of this one, with its own address.
    template: AnonymousCaller,
}

impl AnonymousAccess {
    /// Allows registering, discovering and reading configs in these namespaces. The caller must
    /// have validated their ids, because a permission reads `*` and the empty id as patterns.
    pub fn new(mut namespaces: Vec<CompactString>) -> Result<Self, ResourceError> {
        namespaces.sort_unstable();
        namespaces.dedup();

        let mut permissions = Vec::new();
        for namespace in &namespaces {
            for (kind, action) in [
                (ResourceKind::Services, Action::ReadWrite),
                (ResourceKind::Configs, Action::Read),
            ] {
                permissions.push(Permission {
                    role: ANONYMOUS_ROLE.into(),
                    resource: format!("{namespace}:*:{}*", kind.prefix()).parse()?,
                    action,
                });
            }
        }

        let template = AnonymousCaller {
            address: Ipv4Addr::UNSPECIFIED.into(),
            roles: OrdSet::unit(CompactString::from(ANONYMOUS_ROLE)),
            permissions: permissions.into(),
        };
        Ok(Self {
            namespaces,
            template,
        })
    }

    /// The namespaces that are open, sorted.
    pub fn namespaces(&self) -> &[CompactString] {
        &self.namespaces
    }

    /// The session of a caller at `address`. It has neither a password nor a token, so it never
    /// ends.
    pub fn session(&self, address: IpAddr) -> Session {
        let caller = AnonymousCaller {
            address,
            ..self.template.clone()
        };
        Session {
            user: Account::Anonymous(Arc::new(caller)),
            password: None,
            token: None,
            issued: 0,
            expires: Millis::MAX,
        }
    }
}

impl OperationId {
    /// Whether applications need this operation to register, to discover or to use configs. Only
    /// these are ever allowed without a login, and each still needs its permission. The same
    /// permission also covers overrides, drains and health checks, which are for operators.
    pub const fn is_for_applications(self) -> bool {
        matches!(
            self,
            Self::RegisterInstance
                | Self::DeregisterInstance
                | Self::BeatInstance
                | Self::RegisterOrBeatInstance
                // Before Hyperf registers over HTTP, it looks for its service and its instance,
                // and creates the service.
                | Self::GetService
                | Self::GetInstance
                | Self::CreateService
                | Self::ListInstances
                | Self::ListServiceNames
                | Self::Subscribe
                | Self::Unsubscribe
                | Self::WatchServices
                | Self::WatchServiceNames
                | Self::ListTargets
                | Self::ListTargetsOfNamespace
                | Self::GetConfig
                | Self::ListenToConfigs
                | Self::PublishConfig
                | Self::RemoveConfig
                | Self::GetMcpServer
                | Self::ReleaseMcpServer
                | Self::GetAgentCard
                | Self::ReleaseAgentCard
        )
    }
}

#[cfg(test)]
mod tests {
    use roster_model::{
        ADMIN_ROLE, ANONYMOUS_USER, CommittedChange, CommittedValue, RoleMember, User,
    };

    use super::*;
    use crate::acl::{AccessRules, AccessTarget, Need, ResourcePath};

    fn caller(namespace: &str, host: u8) -> Account {
        let access = AnonymousAccess::new(vec![namespace.into()]).expect("a legal id");
        access.session([10, 0, 0, host].into()).user
    }

    fn rules(values: impl IntoIterator<Item = CommittedValue>) -> Arc<AccessRules> {
        let mut rules = Arc::new(AccessRules::default());
        for value in values {
            assert!(rules.apply_committed(&CommittedChange::Put(value)));
        }
        rules
    }

    fn grant(resource: &str) -> CommittedValue {
        CommittedValue::Permission(Permission {
            role: ANONYMOUS_ROLE.into(),
            resource: resource.parse().expect("legal"),
            action: Action::ReadWrite,
        })
    }

    #[test]
    fn the_setting_opens_only_its_namespaces_and_no_writes_of_configs() {
        let (rules, caller) = (rules([]), caller("dev", 1));

        for (namespace, is_open) in [("dev", true), ("dev2", false), ("*", false)] {
            let services = AccessTarget::Services(ResourcePath::namespace(namespace));
            let configs = AccessTarget::Configs(ResourcePath::namespace(namespace));
            let allows = |operation, target| rules.allows(&caller, operation, target);

            assert_eq!(allows(OperationId::RegisterInstance, &services), is_open);
            assert_eq!(allows(OperationId::Subscribe, &services), is_open);
            assert_eq!(allows(OperationId::GetConfig, &configs), is_open);
            assert!(!allows(OperationId::PublishConfig, &configs));
        }
    }

    #[test]
    fn no_grant_and_no_namesake_allows_what_operators_do() {
        let namesake = CommittedValue::User(User::new(ANONYMOUS_USER, "hash"));
        let admin = CommittedValue::RoleMember(RoleMember {
            role: ADMIN_ROLE.into(),
            user: ANONYMOUS_USER.into(),
        });
        let (rules, caller) = (rules([grant("*"), namesake, admin]), caller("dev", 1));
        let targets = [
            AccessTarget::Server,
            AccessTarget::Account(ANONYMOUS_USER.into()),
            AccessTarget::Services(ResourcePath::everything()),
            AccessTarget::Configs(ResourcePath::everything()),
        ];

        assert!(!rules.is_admin(&caller));
        for &operation in OperationId::ALL {
            let is_allowed = targets
                .iter()
                .any(|target| rules.allows(&caller, operation, target));
            assert_eq!(is_allowed, operation.is_for_applications(), "{operation:?}");

            let is_about_data = matches!(
                operation.need(),
                Need::Login | Need::Read(_) | Need::Write(_)
            );
            assert!(is_about_data || !is_allowed, "{operation:?}");
        }
    }

    #[test]
    fn a_watch_resumes_only_with_the_same_namespaces_and_grants() {
        let before = rules([]).fingerprint(&caller("dev", 1));

        assert_eq!(rules([]).fingerprint(&caller("dev", 2)), before);
        assert_ne!(rules([]).fingerprint(&caller("test", 1)), before);
        assert_ne!(rules([grant("*")]).fingerprint(&caller("dev", 1)), before);
    }
}
