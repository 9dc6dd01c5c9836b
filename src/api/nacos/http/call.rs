//! A request, with functions that read its parameters by the rules of its API version.

use std::num::IntErrorKind;

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::{acl::Protected, registry::ServiceView};
use roster_model::{
    ClientId, DEFAULT_CLUSTER, Instance, InstanceId, Metadata, ParamError, ParamName, ServiceKey, check_param,
    check_port, limits,
};

use crate::{
    http::{Api, context::Context, params::Params},
    nacos::http::{ApiVersion, NacosError, Route, metadata},
};

/// A request. Each operation reads the parameters that it uses. Other parameters are not checked.
pub(super) struct NacosCall<'a> {
    pub(super) api: &'a Api,
    pub(super) context: &'a Context,
    pub(super) params: &'a Params,
    pub(super) version: ApiVersion,
    /// Whether the operation changes nothing.
    reads: bool,
    /// Whether ids and names of namespaces are checked with the rules of Nacos' parameter filter.
    pub(super) is_checked: bool,
    /// Who sent the request.
    pub(super) principal: &'a Principal,
}

impl<'a> NacosCall<'a> {
    /// The request to `route`.
    pub(super) fn new(context: &'a Context, route: &Route, version: ApiVersion) -> Self {
        let Context { api, params, principal, .. } = context;
        let (reads, is_checked) = (route.method.reads(), !route.path.starts_with("/v3/admin/core/"));
        Self { api, context, params, version, reads, is_checked, principal }
    }

    /// Limit for the metadata of one instance, in bytes.
    pub(super) fn metadata_limit(&self) -> usize {
        self.api.connections.settings().metadata
    }

    /// See [`Context::authorize`].
    pub(super) fn authorize<T: Protected>(&self, value: T) -> Result<Authorized<T>, NacosError> {
        Ok(self.context.authorize(value)?)
    }

    /// The current state of a service. `None` if lists do not show it.
    pub(super) fn listed(&self, service: &ServiceKey) -> Result<Option<ServiceView>, NacosError> {
        let service = self.authorize(service)?;
        let found = self.api.reader(&service).complete()?.find(&service);
        Ok(found.map(|service| service.view()).filter(|view| view.listed))
    }

    /// The parameter `metadata`.
    pub(super) fn metadata(&self) -> Result<Metadata, NacosError> {
        let given = self.params.text("metadata");
        // The v1 API trims the value.
        metadata::parse(if self.version == ApiVersion::V1 { given.trim() } else { given }, self.metadata_limit())
    }

    /// The error for a required parameter that is missing or empty.
    fn missing(&self, name: &'static str, kind: &'static str) -> NacosError {
        if self.version != ApiVersion::V2 || !self.reads {
            return NacosError::Missing { name, kind };
        }
        match self.params.get(name) {
            None => NacosError::MissingSingle { name, kind },
            Some(_) if kind == "Integer" => NacosError::EmptySingle { name, kind },
            Some(_) => NacosError::validation(format!("Param '{name}' is illegal, {name} is blank")),
        }
    }

    /// The trimmed value of a parameter. `None` if it is missing or blank.
    pub(super) fn given(&self, name: &str) -> Option<&'a str> {
        Some(self.params.text(name).trim()).filter(|given| !given.is_empty())
    }

    /// The trimmed value of a required parameter.
    pub(super) fn required(&self, name: &'static str, kind: &'static str) -> Result<&str, NacosError> {
        self.given(name).ok_or(NacosError::Missing { name, kind })
    }

    /// Like [`NacosCall::required`], with the error text of operations that read their parameters one by one.
    pub(super) fn required_single(&self, name: &'static str, kind: &'static str) -> Result<&str, NacosError> {
        self.given(name).ok_or(NacosError::MissingSingle { name, kind })
    }

    /// A required parameter that may be empty, with the error text of operations that read their parameters one by one.
    pub(super) fn single(&self, name: &'static str, kind: &'static str) -> Result<&'a str, NacosError> {
        self.params.get(name).ok_or(NacosError::MissingSingle { name, kind })
    }

    /// A required parameter that may be empty, with the error text of operations on namespaces and nodes.
    pub(super) fn present(&self, name: &str) -> Result<&'a str, NacosError> {
        self.params.get(name).ok_or_else(|| NacosError::lacking(name))
    }

    /// Group and name of the service. A group in `serviceName` has priority over `groupName`.
    fn names(&self) -> (&str, &str) {
        let name = self.params.text("serviceName");
        name.split_once("@@").unwrap_or((self.params.text("groupName"), name))
    }

    /// The service that the request is for.
    pub(super) fn service(&self) -> Result<ServiceKey, NacosError> {
        let given = self.params.text("serviceName");
        let v1 = self.version == ApiVersion::V1;
        if given.is_empty() || (!v1 && given.trim().is_empty()) {
            return Err(self.missing("serviceName", "String"));
        }
        let (group, name) = self.names();
        if name.trim().is_empty() {
            return Err(not_grouped());
        }
        if given.contains("@@") && group.trim().is_empty() {
            return Err(NacosError::validation("Param 'serviceName' is illegal, groupName can't be empty"));
        }
        Ok(ServiceKey::new(self.params.text("namespaceId"), group, name)?)
    }

    /// Like [`NacosCall::service`], for operations that read their parameters one by one in the v1 and v2 APIs.
    pub(super) fn single_service(&self) -> Result<ServiceKey, NacosError> {
        if self.version != ApiVersion::V3 && self.params.get("serviceName").is_none() {
            return Err(NacosError::MissingSingle { name: "serviceName", kind: "String" });
        }
        self.service()
    }

    /// Like [`NacosCall::service`], for operations whose v2 API requires `group@@name`.
    pub(super) fn grouped_service(&self) -> Result<ServiceKey, NacosError> {
        let given = self.params.text("serviceName");
        if self.version == ApiVersion::V2 && !given.trim().is_empty() && !given.contains("@@") {
            return Err(not_grouped());
        }
        self.service()
    }

    /// Namespace and group, for operations without a service. The name is empty.
    pub(super) fn group(&self) -> Result<ServiceKey, NacosError> {
        Ok(ServiceKey::new(self.params.text("namespaceId"), self.params.text("groupName"), "")?)
    }

    /// IP and port of the instance, which identify its client. Lists use the same parameter names for something else, see
    /// `udp_subscription.rs`.
    pub(super) fn address(&self) -> Result<(&str, u16), NacosError> {
        let ip = self.params.text("ip");
        check_param(ParamName::Ip, ip)?;
        if ip.trim().is_empty() {
            return Err(self.missing("ip", "String"));
        }
        let given = self.params.text("port");
        if given.trim().is_empty() {
            return Err(self.missing("port", "Integer"));
        }
        Ok((ip, port(given)?))
    }

    /// IP and port, for operations where both are optional.
    pub(super) fn any_address(&self) -> Result<(Option<&str>, Option<u16>), NacosError> {
        let ip = self.given("ip");
        check_param(ParamName::Ip, ip.unwrap_or_default())?;
        Ok((ip, self.given("port").map(port).transpose()?))
    }

    /// The cluster of an instance, if it is given. Only the v1 API accepts the short name `cluster`.
    pub(super) fn given_cluster(&self) -> Result<Option<&'a str>, NacosError> {
        let names: &[&str] =
            if self.version == ApiVersion::V1 { &["clusterName", "cluster"] } else { &["clusterName"] };
        names.iter().find_map(|name| self.given(name)).map(|given| self.legal_clusters(given)).transpose()
    }

    /// The cluster of an instance, or the default cluster.
    pub(super) fn cluster(&self) -> Result<&'a str, NacosError> {
        Ok(self.given_cluster()?.unwrap_or(DEFAULT_CLUSTER))
    }

    /// Checks cluster names that are separated by commas. Reads of the v2 and v3 APIs accept any text and find nothing for
    /// invalid names.
    pub(super) fn legal_clusters<'b>(&self, given: &'b str) -> Result<&'b str, NacosError> {
        if self.version == ApiVersion::V1 || !self.reads {
            given.split(',').try_for_each(|cluster| check_param(ParamName::Cluster, cluster))?;
        }
        Ok(given)
    }

    /// A boolean of an instance.
    pub(super) fn flag(&self, name: &str, default: bool) -> Result<bool, NacosError> {
        let given = self.params.text(name).trim().to_ascii_lowercase();
        match (given.as_str(), self.version) {
            ("", _) => Ok(default),
            (given, ApiVersion::V1) => Ok(matches!(given, "y" | "yes" | "on" | "true" | "t")),
            ("true" | "on" | "yes" | "1", _) => Ok(true),
            ("false" | "off" | "no" | "0", _) => Ok(false),
            _ => Err(NacosError::validation(format!("Invalid boolean value [{given}] of '{name}'"))),
        }
    }

    /// Whether the instance is ephemeral. If the request does not say it, a switch decides in the v1 API, and `true` is the
    /// default in the others.
    pub(super) fn ephemeral(&self) -> Result<bool, NacosError> {
        let default = self.version != ApiVersion::V1 || self.api.switches().ephemeral_by_default();
        self.flag("ephemeral", default)
    }

    /// A boolean of a read. In the v1 API everything except `true` is false.
    pub(super) fn read_flag(&self, name: &str) -> Result<bool, NacosError> {
        match self.version {
            ApiVersion::V1 => Ok(self.params.text(name).eq_ignore_ascii_case("true")),
            _ => self.flag(name, false),
        }
    }

    /// A boolean without a default.
    pub(super) fn optional_flag(&self, name: &str) -> Result<Option<bool>, NacosError> {
        self.given(name).map(|_| self.flag(name, false)).transpose()
    }

    /// An optional page number or page size. Numbers out of range become the nearest valid number.
    pub(super) fn integer(&self, name: &str) -> Result<Option<i32>, NacosError> {
        let read = |given: &str| match given.parse::<i32>().map_err(|fault| *fault.kind()) {
            Ok(number) => Ok(number),
            Err(IntErrorKind::PosOverflow) => Ok(i32::MAX),
            Err(IntErrorKind::NegOverflow) => Ok(i32::MIN),
            Err(_) => NacosError::parsed(given),
        };
        self.given(name).map(read).transpose()
    }

    /// Like [`NacosCall::integer`], with a default. Without a default the parameter is required.
    pub(super) fn number(&self, name: &'static str, default: Option<i32>) -> Result<i32, NacosError> {
        match (self.integer(name), self.version) {
            (Ok(given), _) => given.or(default).ok_or(NacosError::Missing { name, kind: "int" }),
            // Nacos reads an invalid number as 0, which is the first page or an empty one.
            (Err(_), ApiVersion::V1) => Ok(0),
            (Err(fault), _) => Err(fault),
        }
    }

    /// The weight of the instance. An error if it is out of range.
    pub(super) fn weight(&self) -> Result<f64, NacosError> {
        let weight = self.given("weight").map_or(Ok(1.0), NacosError::parsed)?;
        if limits::WEIGHTS.contains(&weight) { Ok(weight) } else { Err(NacosError::weight()) }
    }

    /// The instance with all values that an operator may set.
    pub(super) fn settings(&self) -> Result<Instance, NacosError> {
        let (ip, port) = self.address()?;
        let enabled = if self.version == ApiVersion::V1 { self.flag("enable", true)? } else { true };
        let instance = Instance {
            ip: CompactString::from(ip),
            port,
            cluster: self.cluster()?.into(),
            weight: self.weight()?,
            enabled: self.flag("enabled", enabled)?,
            metadata: self.metadata()?,
            ..Instance::default()
        };
        instance.check_legal()?;
        Ok(instance)
    }

    /// The instance that a registration describes, and the client that it belongs to.
    pub(super) fn instance(&self) -> Result<(ClientId, Box<Instance>), NacosError> {
        let mut instance = self.settings()?;
        instance.healthy = self.flag("healthy", true)?;
        // Only the v1 API supports id generators.
        if self.version == ApiVersion::V1 {
            instance.id = InstanceId::generated(&instance.metadata)?;
        }
        Ok((ClientId::address(&instance.ip, instance.port), Box::new(instance)))
    }
}

fn not_grouped() -> NacosError {
    NacosError::validation("Param 'serviceName' is illegal, it should be format as 'groupName@@serviceName'")
}

/// Parses a port.
pub(super) fn port(given: &str) -> Result<u16, ParamError> {
    check_port(given.parse().map_err(|_| ParamError::Port)?)
}
