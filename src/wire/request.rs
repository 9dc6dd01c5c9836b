//! The bodies of unary naming requests.

use compact_str::CompactString;
use roster_model::{
    ClusterFilter, Instance, ParamName, Published, ResourceKind, ServiceKey, check_param,
};
use serde::Deserialize;

use crate::{
    AiRequest, ConfigRequest, FuzzyWatchRequest, RequestError, RequestType, ai, config,
    fuzzy_watch,
    instance::InstanceForm,
    json::{self, Object},
};

/// A parsed request with validated parameters.
#[derive(Debug)]
pub enum Request {
    /// Keep the connection alive.
    HealthCheck,
    /// One ephemeral instance.
    Instance(ServiceKey, InstanceOperation),
    /// One persistent instance, which is not the connection's.
    PersistentInstance(ServiceKey, PersistentInstanceOperation),
    /// All that the connection publishes for the service.
    Batch(ServiceKey, Published),
    /// Subscribe with a filter (`clusters` is echoed as asked), or unsubscribe.
    Subscribe {
        /// The service.
        service: ServiceKey,
        /// The filter as asked.
        clusters: CompactString,
        /// False to unsubscribe.
        subscribe: bool,
    },
    /// Read once.
    Query {
        /// The service.
        service: ServiceKey,
        /// The filter as asked.
        clusters: CompactString,
        /// Leave unhealthy instances out.
        healthy_only: bool,
    },
    /// Names of a group, by page.
    List {
        /// Namespace and group; the name says nothing.
        group: ServiceKey,
        /// From 1.
        page: usize,
        /// The number of names on a page.
        size: usize,
    },
    /// Read, change or listen to configs.
    Config(ConfigRequest),
    /// Watch which services exist.
    Names(FuzzyWatchRequest),
    /// Use the MCP registry or the A2A registry.
    Ai(AiRequest),
    /// Legal, but of a feature that is not there.
    NotImplemented(RequestType),
}

impl Request {
    /// Rejects instances that are to be published with more than `max_bytes` of metadata each.
    pub fn check_metadata(&self, max_bytes: usize) -> Result<(), RequestError> {
        let instances = match self {
            Request::Instance(_, InstanceOperation::Register(instance))
            | Request::PersistentInstance(_, PersistentInstanceOperation::Register(instance)) => {
                std::slice::from_ref(&**instance)
            }
            Request::Batch(_, content)
            | Request::Ai(AiRequest::RegisterAgentEndpoints(_, content)) => content.instances(),
            _ => &[],
        };
        instances
            .iter()
            .try_for_each(|instance| instance.metadata.check_length(max_bytes))
            .map_err(RequestError::param)
    }
}

/// What is to be done with an instance.
#[derive(Debug)]
pub enum InstanceOperation {
    /// Publish it in place of whatever this client published for the service.
    Register(Box<Instance>),
    /// Publish nothing for the service any more. The named instance, if it is valid, only serves to
    /// find what the client published over an earlier connection.
    Deregister(Option<Box<Instance>>),
}

/// What is to be done with a persistent instance.
#[derive(Debug)]
pub enum PersistentInstanceOperation {
    /// Add the instance, or replace the one with its IP and port.
    Register(Box<Instance>),
    /// Remove the instance with this IP and port.
    Deregister {
        /// An IP or a host name.
        ip: CompactString,
        /// Its port.
        port: u16,
    },
}

/// All fields of all naming requests; each request reads its own.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RequestForm {
    #[serde(deserialize_with = "json::ignored_map")]
    headers: (),
    #[serde(deserialize_with = "json::text")]
    namespace: CompactString,
    #[serde(deserialize_with = "json::text")]
    service_name: CompactString,
    #[serde(deserialize_with = "json::text")]
    group_name: CompactString,
    #[serde(rename = "type", deserialize_with = "json::optional_text")]
    operation: Option<CompactString>,
    instance: Object<InstanceForm>,
    #[serde(deserialize_with = "json::batch")]
    instances: Option<Vec<Object<InstanceForm>>>,
    #[serde(deserialize_with = "json::boolean")]
    subscribe: bool,
    #[serde(deserialize_with = "json::text")]
    clusters: CompactString,
    #[serde(deserialize_with = "json::text")]
    cluster: CompactString,
    #[serde(deserialize_with = "json::boolean")]
    healthy_only: bool,
    #[serde(deserialize_with = "json::integer")]
    page_no: i32,
    #[serde(deserialize_with = "json::integer")]
    page_size: i32,
}

/// Parses and validates the JSON `body` of a gRPC request. The checks run in the order of Nacos, so
/// that clients get the same error. Only what the operation uses is checked, so an illegal instance
/// can still be deregistered. Unsupported types give [`Request::NotImplemented`], not an error.
pub fn decode(request: RequestType, body: &[u8]) -> Result<Request, RequestError> {
    // The naming requests share one form. The others have their own.
    if request.is_about_ai() {
        return ai::decode(request, body);
    }
    if request.is_about_configs() {
        return config::decode(request, body).map(Request::Config);
    }
    match request {
        RequestType::NamingFuzzyWatch => {
            return fuzzy_watch::decode(ResourceKind::Services, body).map(Request::Names);
        }
        RequestType::ConfigFuzzyWatch => {
            return fuzzy_watch::decode(ResourceKind::Configs, body).map(Request::Names);
        }
        _ => {}
    }

    let form: RequestForm = json::read(body)
        .map_err(|_| RequestError::malformed())?
        .ok_or(RequestError::null_body())?;
    match request {
        RequestType::HealthCheck => Ok(Request::HealthCheck),
        RequestType::Instance => form.instance_request(),
        RequestType::BatchInstance => form.batch_request(),
        RequestType::SubscribeService => form.subscribe_request(),
        RequestType::ServiceQuery => form.query_request(),
        RequestType::ServiceList => form.list_request(),
        RequestType::PersistentInstance => form.persistent_request(),
        _ => Ok(Request::NotImplemented(request)),
    }
}

impl RequestForm {
    /// The validated name of the service that the request is for.
    fn service(&self) -> Result<ServiceKey, RequestError> {
        ServiceKey::new(&self.namespace, &self.group_name, &self.service_name)
            .map_err(RequestError::param)
    }

    /// The field `type`, such as `registerInstance`. Fails if it is missing.
    fn operation(&self) -> Result<&str, RequestError> {
        self.operation
            .as_deref()
            .ok_or(RequestError::thrown(500, "The request has no type"))
    }

    /// Validates the registration or deregistration of one ephemeral instance. A deregistration is
    /// accepted even if its instance is illegal. A missing instance fails both, with the code that
    /// Nacos uses for each.
    fn instance_request(self) -> Result<Request, RequestError> {
        let service = self.service()?;
        if !self.deregisters() {
            self.check_instance_params()?;
        }
        reject_blank_name(&service)?;

        let operation = match self.operation()? {
            "registerInstance" => {
                let form = self
                    .instance
                    .0
                    .ok_or(RequestError::thrown(400, "Instance can not be null."))?;
                let instance = form.into_instance(&service)?;
                instance
                    .check_legal()
                    .map_err(|fault| RequestError::thrown(400, fault.to_string()))?;
                InstanceOperation::Register(Box::new(instance))
            }
            "deregisterInstance" => {
                let form = self
                    .instance
                    .0
                    .ok_or(RequestError::thrown(500, "Instance can not be null."))?;
                // An illegal instance does not prevent the deregistration.
                let instance = form.into_lenient_instance(&service).ok();
                InstanceOperation::Deregister(instance.map(Box::new))
            }
            other => return Err(unsupported(other)),
        };
        Ok(Request::Instance(service, operation))
    }

    /// Validates the registration or deregistration of a persistent instance. As in Nacos, it skips
    /// [`Instance::check_legal`], because clients register persistent instances that would fail it.
    fn persistent_request(self) -> Result<Request, RequestError> {
        let service = self.service()?;
        if !self.deregisters() {
            self.check_instance_params()?;
        }
        reject_blank_name(&service)?;

        let registers = match self.operation()? {
            "registerInstance" => true,
            "deregisterInstance" => false,
            other => return Err(unsupported(other)),
        };
        let form = self
            .instance
            .0
            .ok_or(RequestError::thrown(500, "Instance can not be null."))?;

        let operation = if registers {
            PersistentInstanceOperation::Register(Box::new(form.into_lenient_instance(&service)?))
        } else {
            let (ip, port) = form.into_address()?;
            PersistentInstanceOperation::Deregister { ip, port }
        };
        Ok(Request::PersistentInstance(service, operation))
    }

    fn deregisters(&self) -> bool {
        self.operation.as_deref() == Some("deregisterInstance")
    }

    /// Checks cluster, IP and port of each instance in the request, and in a batch also its service
    /// name. Fails for a null member of a batch, but not for a request without instances.
    fn check_instance_params(&self) -> Result<(), RequestError> {
        if let Some(form) = &self.instance.0 {
            form.check_params()?;
        }
        for member in self.instances.iter().flatten() {
            let form = member
                .0
                .as_ref()
                .ok_or_else(|| RequestError::param("an instance of the batch is null"))?;
            form.check_service_name()?;
            form.check_params()?;
        }
        Ok(())
    }

    /// Validates the registration of a batch of ephemeral instances.
    fn batch_request(self) -> Result<Request, RequestError> {
        let service = self.service()?;
        self.check_instance_params()?;
        reject_blank_name(&service)?;
        match self.operation()? {
            "batchRegisterInstance" => {}
            other => return Err(unsupported(other)),
        }
        let forms = self.instances.ok_or(RequestError::thrown(
            500,
            "The list of instances is missing",
        ))?;
        let publish = |form: InstanceForm| form.into_lenient_instance(&service);
        let instances: Result<Box<[Instance]>, RequestError> = forms
            .into_iter()
            .filter_map(|member| member.0)
            .map(publish)
            .collect();
        Ok(Request::Batch(service, Published::Batch(instances?)))
    }

    /// Validates the service and the clusters of a request to subscribe or unsubscribe.
    fn subscribe_request(self) -> Result<Request, RequestError> {
        let service = self.service()?;
        check_clusters(&self.clusters)?;
        reject_blank_name(&service)?;
        Ok(Request::Subscribe {
            service,
            clusters: self.clusters,
            subscribe: self.subscribe,
        })
    }

    /// Validates the service and the clusters of a query. The service name may be blank.
    fn query_request(self) -> Result<Request, RequestError> {
        let service = self.service()?;
        check_clusters(&self.cluster)?;
        Ok(Request::Query {
            service,
            clusters: self.cluster,
            healthy_only: self.healthy_only,
        })
    }

    /// Validates a request for a page of service names. A page number below 1 means the first page.
    /// Fails for a negative page size, or an illegal namespace or group.
    fn list_request(self) -> Result<Request, RequestError> {
        let group =
            ServiceKey::new(&self.namespace, &self.group_name, "").map_err(RequestError::param)?;
        let size = usize::try_from(self.page_size).map_err(|_| {
            RequestError::thrown(500, format!("pageSize {} is negative", self.page_size))
        })?;
        Ok(Request::List {
            group,
            page: usize::try_from(self.page_no).unwrap_or(1).max(1),
            size,
        })
    }
}

/// Fails, with the error of Nacos, if the service name is blank.
fn reject_blank_name(service: &ServiceKey) -> Result<(), RequestError> {
    if service.name.trim().is_empty() {
        return Err(RequestError::thrown(
            500,
            "Param 'serviceName' is illegal, serviceName is blank",
        ));
    }
    Ok(())
}

/// The error for a request that names an unknown operation.
pub(super) fn unsupported(operation: &str) -> RequestError {
    RequestError::thrown(400, format!("Unsupported request type {operation}"))
}

/// Checks the length of a comma-separated list of clusters, and each name in it.
fn check_clusters(list: &str) -> Result<(), RequestError> {
    ClusterFilter::check_length(list).map_err(RequestError::param)?;
    list.split(',')
        .try_for_each(|cluster| check_param(ParamName::Cluster, cluster))
        .map_err(RequestError::param)
}

/// Whether a request for an instance or an endpoint may be a deregistration, which load shedding
/// must not reject. This only searches for the name of the operation, which is much cheaper than
/// decoding.
pub fn may_deregister(body: &[u8]) -> bool {
    str::from_utf8(body).is_ok_and(|body| {
        body.contains("deregisterInstance") || body.contains("deregisterEndpoint")
    })
}

#[cfg(test)]
mod tests {
    use roster_model::limits;

    use super::*;
    use crate::ResponseShape;

    fn rejection(request: RequestType, body: &str) -> (ResponseShape, i32, i32, String) {
        let rejection = decode(request, body.as_bytes()).expect_err("rejected");
        (
            rejection.shape,
            rejection.result,
            rejection.code,
            rejection.message.expect("a message").into_owned(),
        )
    }

    fn register(instance: &str) -> String {
        format!(
            r#"{{"serviceName":"s","groupName":"g","namespace":"n","type":"registerInstance","instance":{instance}}}"#
        )
    }

    #[test]
    fn the_first_fault_in_order_is_reported() {
        let unreadable = rejection(RequestType::Instance, "{");
        assert_eq!(
            (unreadable.0, unreadable.1, unreadable.2),
            (ResponseShape::Error, 500, 502)
        );
        let param = rejection(RequestType::Instance, &register(r#"{"ip":"a b"}"#));
        assert_eq!(
            (param.0, param.1, param.2),
            (ResponseShape::Typed, 500, 400)
        );
        assert!(
            param
                .3
                .starts_with("Param check invalid:Param 'ip' is illegal, illegal"),
            "{}",
            param.3
        );
        let blank = rejection(RequestType::Instance, "{}");
        assert_eq!(
            (blank.0, blank.1, blank.2),
            (ResponseShape::Error, 500, 500)
        );
        let illegal = rejection(RequestType::Instance, &register(r#"{"clusterName":"c_1"}"#));
        assert_eq!(
            (illegal.0, illegal.1, illegal.2),
            (ResponseShape::Error, 400, 400)
        );
        assert_eq!(
            rejection(RequestType::HealthCheck, "null").3,
            "Invalid request"
        );
    }

    #[test]
    fn what_is_taken_back_need_not_be_legal() {
        let illegal = r#"{"ip":"a b","port":1,"clusterName":"c d","metadata":{"preserved.instance.id.generator":"x"}}"#;
        let deregister = register(illegal).replace("registerInstance", "deregisterInstance");
        for request in [RequestType::Instance, RequestType::PersistentInstance] {
            assert!(decode(request, register(illegal).as_bytes()).is_err());
            assert!(decode(request, deregister.as_bytes()).is_ok());
        }
    }

    #[test]
    fn a_missing_instance_is_told_apart_by_operation() {
        assert_eq!(rejection(RequestType::Instance, &register("null")).1, 400);
        let deregister = register("null").replace("registerInstance", "deregisterInstance");
        assert_eq!(rejection(RequestType::Instance, &deregister).1, 500);
    }

    #[test]
    fn absent_values_of_an_instance_have_nacos_defaults() {
        let read = decode(RequestType::Instance, register("{}").as_bytes()).expect("reads");
        let Request::Instance(_, InstanceOperation::Register(instance)) = read else {
            panic!("not a registration")
        };
        assert_eq!(*instance, Instance::default());
    }

    #[test]
    fn an_id_that_was_derived_is_not_kept() {
        let read = decode(
            RequestType::Instance,
            register(r#"{"ip":"1.1.1.1","instanceId":"1.1.1.1#0#DEFAULT#g@@s"}"#).as_bytes(),
        );
        let Ok(Request::Instance(_, InstanceOperation::Register(instance))) = read else {
            panic!("not a registration")
        };
        assert_eq!(instance.id, roster_model::InstanceId::Derived);
    }

    #[test]
    fn lists_that_cost_more_than_they_say_are_rejected() {
        let batch = |count: usize| {
            let instances = vec!["{}"; count].join(",");
            let body = format!(
                r#"{{"serviceName":"s","type":"batchRegisterInstance","instances":[{instances}]}}"#
            );
            decode(RequestType::BatchInstance, body.as_bytes()).map(drop)
        };
        assert!(batch(limits::BATCH).is_ok());
        assert_eq!(batch(limits::BATCH + 1), Err(RequestError::malformed()));
        let query = |bytes: usize| {
            let body = format!(
                r#"{{"serviceName":"s","cluster":"{}"}}"#,
                "c,".repeat(bytes / 2)
            );
            decode(RequestType::ServiceQuery, body.as_bytes()).map(drop)
        };
        assert!(query(limits::CLUSTERS).is_ok());
        let rejection = query(limits::CLUSTERS + 2).expect_err("too long");
        assert_eq!(
            (rejection.shape, rejection.code),
            (ResponseShape::Typed, 400)
        );
    }

    #[test]
    fn pages_count_from_one() {
        for (page, expected) in [("0", 1), ("-5", 1), ("3", 3)] {
            let body = format!(r#"{{"pageNo":{page},"pageSize":10}}"#);
            let Ok(Request::List { page, .. }) = decode(RequestType::ServiceList, body.as_bytes())
            else {
                panic!("a list")
            };
            assert_eq!(page, expected);
        }
    }
}
