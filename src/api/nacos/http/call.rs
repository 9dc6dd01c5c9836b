//! A request, with functions that read its parameters by the rules of its API version.

use std::num::IntErrorKind;

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::{acl::Protected, registry::ServiceView};
use roster_model::{
    ClientId, DEFAULT_CLUSTER, Instance, InstanceId, Metadata, ParamError, ParamName, ServiceKey,
    check_param, check_port, limits,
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
    /// Wraps a request to `route`, so that its handler reads the parameters by the rules of this
    /// API version.
    pub(super) fn new(context: &'a Context, route: &Route, version: ApiVersion) -> Self {
        let Context {
            api,
            params,
            principal,
            ..
        } = context;
        let reads = route.method.reads();
        let is_checked = !route.path.starts_with("/v3/admin/core/");
        Self {
            api,
            context,
            params,
            version,
            reads,
            is_checked,
            principal,
        }
    }

    /// Limit for the metadata of one instance, in bytes.
    pub(super) fn metadata_limit(&self) -> usize {
        self.api.connections.settings().metadata
    }

    /// Checks that the sender may perform this operation on `value`, and returns the proof. See
    /// [`Context::authorize`].
    pub(super) fn authorize<T: Protected>(&self, value: T) -> Result<Authorized<T>, NacosError> {
        Ok(self.context.authorize(value)?)
    }

    /// Checks the sender's permission for a service, and returns its current state. `None` if lists
    /// of services do not show it. Fails while this node does not have all data.
    pub(super) fn listed(&self, service: &ServiceKey) -> Result<Option<ServiceView>, NacosError> {
        let service = self.authorize(service)?;
        let found = self.api.reader(&service).complete()?.find(&service);
        Ok(found
            .map(|service| service.view())
            .filter(|view| view.listed))
    }

    /// Parses the parameter `metadata`, which is empty if it is missing. Fails if it is malformed
    /// or too long.
    pub(super) fn metadata(&self) -> Result<Metadata, NacosError> {
        let given = self.params.text("metadata");
        // The v1 API trims the value.
        metadata::parse(
            if self.version == ApiVersion::V1 {
                given.trim()
            } else {
                given
            },
            self.metadata_limit(),
        )
    }

    /// The error for a required parameter that is missing or empty. `kind` is its Java type, which
    /// the texts of Nacos name. Reads of the v2 API have texts of their own.
    fn missing(&self, name: &'static str, kind: &'static str) -> NacosError {
        if self.version != ApiVersion::V2 || !self.reads {
            return NacosError::Missing { name, kind };
        }
        match self.params.get(name) {
            None => NacosError::MissingSpringParam { name, kind },
            Some(_) if kind == "Integer" => NacosError::EmptySpringParam { name, kind },
            Some(_) => {
                NacosError::validation(format!("Param '{name}' is illegal, {name} is blank"))
            }
        }
    }

    /// The trimmed value of a parameter. `None` if it is missing or blank.
    pub(super) fn given(&self, name: &str) -> Option<&'a str> {
        Some(self.params.text(name).trim()).filter(|given| !given.is_empty())
    }

    /// The trimmed value of a parameter. Fails if it is missing or blank. `kind` is its Java type,
    /// for the error text.
    pub(super) fn required(
        &self,
        name: &'static str,
        kind: &'static str,
    ) -> Result<&str, NacosError> {
        self.given(name).ok_or(NacosError::Missing { name, kind })
    }

    /// The trimmed value of a parameter. Fails like [`NacosCall::required`] if it is missing or
    /// blank, but with the text that Nacos has for a missing Spring `@RequestParam` of the Java
    /// type `kind`.
    pub(super) fn required_spring_param(
        &self,
        name: &'static str,
        kind: &'static str,
    ) -> Result<&str, NacosError> {
        self.given(name)
            .ok_or(NacosError::MissingSpringParam { name, kind })
    }

    /// The untrimmed value of a required parameter, which may be empty. If it is absent, the error
    /// has the text that Nacos has for a missing Spring `@RequestParam` of the Java type `kind`.
    pub(super) fn single(
        &self,
        name: &'static str,
        kind: &'static str,
    ) -> Result<&'a str, NacosError> {
        self.params
            .get(name)
            .ok_or(NacosError::MissingSpringParam { name, kind })
    }

    /// The untrimmed value of a required parameter, which may be empty. If it is absent, the error
    /// has the text that Nacos uses in operations on namespaces and nodes.
    pub(super) fn present(&self, name: &str) -> Result<&'a str, NacosError> {
        self.params
            .get(name)
            .ok_or_else(|| NacosError::missing_named(name))
    }

    /// The group and the name of the request's service, not validated. A group in `serviceName`
    /// (`group@@name`) has priority over `groupName`.
    fn names(&self) -> (&str, &str) {
        let name = self.params.text("serviceName");
        name.split_once("@@")
            .unwrap_or((self.params.text("groupName"), name))
    }

    /// Parses and validates the service in `namespaceId`, `groupName` and the required
    /// `serviceName`, which may be `group@@name`. Checks neither permissions nor that the service
    /// exists.
    pub(super) fn service(&self) -> Result<ServiceKey, NacosError> {
        let full_name = self.params.text("serviceName");
        let is_missing = match self.version {
            ApiVersion::V1 => full_name.is_empty(),
            _ => full_name.trim().is_empty(),
        };
        if is_missing {
            return Err(self.missing("serviceName", "String"));
        }

        let (group, name) = self.names();
        if name.trim().is_empty() {
            return Err(not_grouped());
        }
        if full_name.contains("@@") && group.trim().is_empty() {
            return Err(NacosError::validation(
                "Param 'serviceName' is illegal, groupName can't be empty",
            ));
        }

        let namespace = self.params.text("namespaceId");
        Ok(ServiceKey::new(namespace, group, name)?)
    }

    /// Parses the request's service like [`NacosCall::service`]. Only the error for an absent
    /// `serviceName` differs: in v1 and v2 it has the text for a missing Spring `@RequestParam`.
    pub(super) fn single_service(&self) -> Result<ServiceKey, NacosError> {
        if self.version != ApiVersion::V3 && self.params.get("serviceName").is_none() {
            return Err(NacosError::MissingSpringParam {
                name: "serviceName",
                kind: "String",
            });
        }
        self.service()
    }

    /// Parses and validates the request's service like [`NacosCall::service`], but in the v2 API
    /// fails unless `serviceName` has the form `group@@name`.
    pub(super) fn grouped_service(&self) -> Result<ServiceKey, NacosError> {
        let given = self.params.text("serviceName");
        if self.version == ApiVersion::V2 && !given.trim().is_empty() && !given.contains("@@") {
            return Err(not_grouped());
        }
        self.service()
    }

    /// Validates `namespaceId` and `groupName`, and returns them as a key with an empty service
    /// name.
    pub(super) fn group(&self) -> Result<ServiceKey, NacosError> {
        Ok(ServiceKey::new(
            self.params.text("namespaceId"),
            self.params.text("groupName"),
            "",
        )?)
    }

    /// Validates and returns the required parameters `ip` and `port` of an instance, which also
    /// identify its HTTP client.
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

    /// Validates and returns the optional parameters `ip` and `port`, by which lists of clients are
    /// filtered.
    pub(super) fn address_filter(&self) -> Result<(Option<&str>, Option<u16>), NacosError> {
        let ip = self.given("ip");
        check_param(ParamName::Ip, ip.unwrap_or_default())?;
        Ok((ip, self.given("port").map(port).transpose()?))
    }

    /// Validates and returns the parameter `clusterName`. `None` if it is missing or blank. Only
    /// the v1 API also accepts the short name `cluster`.
    pub(super) fn given_cluster(&self) -> Result<Option<&'a str>, NacosError> {
        let names: &[&str] = if self.version == ApiVersion::V1 {
            &["clusterName", "cluster"]
        } else {
            &["clusterName"]
        };
        names
            .iter()
            .find_map(|name| self.given(name))
            .map(|given| self.validate_clusters(given))
            .transpose()
    }

    /// Validates and returns the cluster of an instance in the parameter `clusterName`, or the
    /// default cluster if the request names none.
    pub(super) fn cluster(&self) -> Result<&'a str, NacosError> {
        Ok(self.given_cluster()?.unwrap_or(DEFAULT_CLUSTER))
    }

    /// Validates cluster names that are separated by commas, and returns the text unchanged. Reads
    /// of the v2 and v3 APIs skip the check, and simply find nothing for an invalid name.
    pub(super) fn validate_clusters<'b>(&self, given: &'b str) -> Result<&'b str, NacosError> {
        if self.version == ApiVersion::V1 || !self.reads {
            given
                .split(',')
                .try_for_each(|cluster| check_param(ParamName::Cluster, cluster))?;
        }
        Ok(given)
    }

    /// Parses a boolean parameter, with `default` if it is missing. An unknown word is false in v1,
    /// and an error in v2 and v3.
    pub(super) fn flag(&self, name: &str, default: bool) -> Result<bool, NacosError> {
        let Some(given) = self.params.get(name) else {
            return Ok(default);
        };
        let mut given = CompactString::from(given.trim());
        given.make_ascii_lowercase();
        match (given.as_str(), self.version) {
            ("", _) => Ok(default),
            (given, ApiVersion::V1) => Ok(matches!(given, "y" | "yes" | "on" | "true" | "t")),
            ("true" | "on" | "yes" | "1", _) => Ok(true),
            ("false" | "off" | "no" | "0", _) => Ok(false),
            _ => Err(NacosError::validation(format!(
                "Invalid boolean value [{given}] of '{name}'"
            ))),
        }
    }

    /// Parses the parameter `ephemeral`. The default is true, except in the v1 API, where operators
    /// set it with a Nacos switch.
    pub(super) fn ephemeral(&self) -> Result<bool, NacosError> {
        let default = self.version != ApiVersion::V1 || self.api.switches().ephemeral_by_default();
        self.flag("ephemeral", default)
    }

    /// Parses a boolean parameter of a read operation, false if it is missing. In v1 everything
    /// except `true` is false.
    pub(super) fn read_flag(&self, name: &str) -> Result<bool, NacosError> {
        match self.version {
            ApiVersion::V1 => Ok(self.params.text(name).eq_ignore_ascii_case("true")),
            _ => self.flag(name, false),
        }
    }

    /// Parses a boolean parameter. `None` if it is missing or blank.
    pub(super) fn optional_flag(&self, name: &str) -> Result<Option<bool>, NacosError> {
        self.given(name).map(|_| self.flag(name, false)).transpose()
    }

    /// Parses an integer parameter, such as a page number, and clamps it to the range of `i32`.
    /// `None` if it is missing or blank, and an error if it is no number.
    pub(super) fn integer(&self, name: &str) -> Result<Option<i32>, NacosError> {
        let read = |given: &str| match given.parse::<i32>().map_err(|fault| *fault.kind()) {
            Ok(number) => Ok(number),
            Err(IntErrorKind::PosOverflow) => Ok(i32::MAX),
            Err(IntErrorKind::NegOverflow) => Ok(i32::MIN),
            Err(_) => NacosError::parsed(given),
        };
        self.given(name).map(read).transpose()
    }

    /// Parses an integer parameter, which is required unless it has a `default`. A text that is no
    /// number counts as 0 in the v1 API, and is an error in the others.
    pub(super) fn number(
        &self,
        name: &'static str,
        default: Option<i32>,
    ) -> Result<i32, NacosError> {
        match (self.integer(name), self.version) {
            (Ok(given), _) => given
                .or(default)
                .ok_or(NacosError::Missing { name, kind: "int" }),
            // Nacos reads an invalid number as 0, which is the first page or an empty one.
            (Err(_), ApiVersion::V1) => Ok(0),
            (Err(fault), _) => Err(fault),
        }
    }

    /// Parses the parameter `weight`, 1 if it is missing. Fails unless it is a number from 0 to
    /// 10,000.
    pub(super) fn weight(&self) -> Result<f64, NacosError> {
        let weight = self.given("weight").map_or(Ok(1.0), NacosError::parsed)?;
        if limits::WEIGHTS.contains(&weight) {
            Ok(weight)
        } else {
            Err(NacosError::weight())
        }
    }

    /// Builds and validates an instance from the parameters that an operator may set: address,
    /// cluster, weight, `enabled` and metadata.
    pub(super) fn instance_settings(&self) -> Result<Instance, NacosError> {
        let (ip, port) = self.address()?;
        let enabled = if self.version == ApiVersion::V1 {
            self.flag("enable", true)?
        } else {
            true
        };
        let instance = Instance {
            ip: CompactString::from(ip),
            port,
            cluster: self.cluster()?.into(),
            weight: self.weight()?,
            healthy: true,
            enabled: self.flag("enabled", enabled)?,
            metadata: self.metadata()?,
            id: InstanceId::Derived,
        };
        instance.check_legal()?;
        Ok(instance)
    }

    /// Builds and validates the instance that a registration describes. Also returns the id of its
    /// HTTP client, which is the instance's `ip:port`.
    pub(super) fn instance(&self) -> Result<(ClientId, Box<Instance>), NacosError> {
        let mut instance = self.instance_settings()?;
        instance.healthy = self.flag("healthy", true)?;
        // Only the v1 API supports id generators.
        if self.version == ApiVersion::V1 {
            instance.id = InstanceId::generated(&instance.metadata)?;
        }
        Ok((
            ClientId::address(&instance.ip, instance.port),
            Box::new(instance),
        ))
    }
}

/// The error for a `serviceName` that lacks the form `group@@name`.
fn not_grouped() -> NacosError {
    NacosError::validation(
        "Param 'serviceName' is illegal, it should be format as 'groupName@@serviceName'",
    )
}

/// Parses a port. Fails unless it is a number from 0 to 65535.
pub(super) fn port(given: &str) -> Result<u16, ParamError> {
    check_port(given.parse().map_err(|_| ParamError::Port)?)
}
