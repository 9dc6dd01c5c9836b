//! HTTP requests as the Java client 1.x sends them (API v1), and the answers that are checked.

use bytes::Bytes;
use form_urlencoded::Serializer;
use hyper::Method;
use roster_harness::client::{
    CallError, ClientInstance,
    message::{GROUP, InstanceMetadata, NAMESPACE},
};
use roster_model::ContextPath;
use roster_schema::endpoints;
use serde::{Deserialize, Serialize};

/// The interval that each beat announces, in milliseconds.
const PERIOD_MILLIS: u32 = 5_000;
const BEAT_OK: u32 = 10_200;

/// Paths that Nacos does not have. They do not depend on the context path.
const OWN: [&str; 2] = ["/roster/", METRICS];
const METRICS: &str = "/metrics";

/// A request.
pub struct HttpRequest {
    pub method: Method,
    /// Path and query without the context path. Roster's own paths never have one.
    pub target: String,
    /// May be empty.
    pub form: Bytes,
}

/// An instance and its service.
pub(crate) struct HttpInstance {
    pub service: String,
    pub instance: ClientInstance,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BeatInfo<'a> {
    port: u16,
    ip: &'a str,
    weight: f64,
    service_name: &'a str,
    cluster: &'static str,
    metadata: &'a InstanceMetadata,
    scheduled: bool,
    period: u32,
    stopped: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NacosLoginResponse {
    access_token: String,
}

#[derive(Deserialize)]
struct CodeResponse {
    code: u32,
}

impl HttpRequest {
    /// Path and query for a server with this context path.
    pub fn uri(&self, context: &ContextPath) -> String {
        let prefix = if OWN.iter().any(|path| self.target.starts_with(path)) {
            ""
        } else {
            context.prefix()
        };
        format!("{prefix}{}", self.target)
    }
}

impl HttpInstance {
    /// The request that registers the instance as ephemeral.
    pub(crate) fn register(&self) -> HttpRequest {
        let metadata = serde_json::to_string(&self.instance.metadata).expect("texts only");
        let more = [
            ("clusterName", "DEFAULT"),
            ("weight", "1.0"),
            ("enable", "true"),
            ("healthy", "true"),
            ("ephemeral", "true"),
            ("metadata", &metadata),
        ];
        ask(Method::POST, "/v1/ns/instance", &self.address(&more))
    }

    /// The request that registers the instance as persistent, over the v2 API.
    pub(crate) fn persist(&self) -> HttpRequest {
        let metadata = serde_json::to_string(&self.instance.metadata).expect("texts only");
        let mut query = Serializer::new(String::new());
        query
            .append_pair("namespaceId", NAMESPACE)
            .append_pair("groupName", GROUP);
        query
            .append_pair("serviceName", &self.service)
            .append_pair("ip", &self.instance.ip);
        query.append_pair("port", &self.instance.port.to_string());
        let query = query
            .append_pair("ephemeral", "false")
            .append_pair("metadata", &metadata)
            .finish();
        ask(Method::POST, "/v2/ns/instance", &query)
    }

    /// The request that deregisters the ephemeral instance.
    pub(crate) fn deregister(&self) -> HttpRequest {
        let more = [("clusterName", "DEFAULT"), ("ephemeral", "true")];
        ask(Method::DELETE, "/v1/ns/instance", &self.address(&more))
    }

    /// A heartbeat that names only the address of the instance.
    pub(crate) fn light_beat(&self) -> HttpRequest {
        ask(
            Method::PUT,
            "/v1/ns/instance/beat",
            &self.address(&[("clusterName", "DEFAULT")]),
        )
    }

    /// A heartbeat with the whole instance in its body, as old clients send it.
    pub(crate) fn full_beat(&self) -> HttpRequest {
        let info = BeatInfo {
            port: self.instance.port,
            ip: &self.instance.ip,
            weight: 1.0,
            service_name: &grouped(&self.service),
            cluster: "DEFAULT",
            metadata: &self.instance.metadata,
            scheduled: false,
            period: PERIOD_MILLIS,
            stopped: false,
        };
        let info =
            serde_json::to_string(&info).expect("strings and finite numbers can be serialized");

        // The JSON is the value of a form field.
        let form = Serializer::new(String::new())
            .append_pair("beat", &info)
            .finish();
        HttpRequest {
            form: form.into(),
            ..self.light_beat()
        }
    }

    /// The query string that identifies the instance, followed by `more`.
    fn address(&self, more: &[(&str, &str)]) -> String {
        let mut query = service_query(&self.service);
        query
            .append_pair("ip", &self.instance.ip)
            .append_pair("port", &self.instance.port.to_string());
        query.extend_pairs(more).finish()
    }
}

/// The request that queries the instances of a service, without subscribing.
pub(crate) fn list(service: &str, healthy_only: bool) -> HttpRequest {
    let healthy_only = if healthy_only { "true" } else { "false" };
    let mut query = service_query(service);
    let more = [
        ("clusters", ""),
        ("udpPort", "0"),
        ("clientIP", "127.0.0.1"),
        ("healthyOnly", healthy_only),
    ];
    ask(
        Method::GET,
        "/v1/ns/instance/list",
        &query.extend_pairs(more).finish(),
    )
}

/// The request for the content of a config.
pub(crate) fn config(group: &str, data_id: &str) -> HttpRequest {
    let query = Serializer::new(String::new())
        .extend_pairs([("group", group), ("dataId", data_id)])
        .finish();
    ask(Method::GET, "/v1/cs/configs", &query)
}

/// The request for the state of a Roster node's cluster.
pub fn cluster() -> HttpRequest {
    HttpRequest {
        method: Method::GET,
        target: endpoints::GET_CLUSTER.path.into(),
        form: Bytes::new(),
    }
}

/// The request for the Prometheus metrics.
pub fn metrics() -> HttpRequest {
    HttpRequest {
        method: Method::GET,
        target: METRICS.into(),
        form: Bytes::new(),
    }
}

/// The request for the readiness probe.
pub(crate) fn ready() -> HttpRequest {
    HttpRequest {
        method: Method::GET,
        target: "/v2/console/health/readiness".into(),
        form: Bytes::new(),
    }
}

/// The request that exchanges a user's password for a token.
pub(crate) fn login(user: &str, password: &str) -> HttpRequest {
    let form = Serializer::new(String::new())
        .append_pair("username", user)
        .append_pair("password", password)
        .finish();
    HttpRequest {
        method: Method::POST,
        target: "/v1/auth/login".into(),
        form: form.into(),
    }
}

/// Reads the token from the answer to a login.
pub fn token(body: &[u8]) -> Result<String, CallError> {
    let login = serde_json::from_slice::<NacosLoginResponse>(body);
    login
        .map(|login| login.access_token)
        .map_err(|error| CallError::Wrong(format!("cannot parse a login: {error}")))
}

/// Fails with a wrong answer unless the JSON response `body` has the `expected` value in its field
/// `code`. `what` names the request in the error.
pub(crate) fn check_code(body: &[u8], expected: u32, what: &str) -> Result<(), CallError> {
    match serde_json::from_slice(body) {
        Ok(CodeResponse { code }) if code == expected => Ok(()),
        Ok(CodeResponse { code }) => Err(CallError::Wrong(format!(
            "{what} was answered with code {code}"
        ))),
        Err(error) => Err(CallError::Wrong(format!(
            "cannot parse the answer to {what}: {error}"
        ))),
    }
}

/// Checks the answer to a beat. If the server does not know the instance, the answer is wrong.
pub(crate) fn check_beat(body: &[u8]) -> Result<(), CallError> {
    check_code(body, BEAT_OK, "a beat")
}

/// The service name with its group, as this API returns it.
pub(crate) fn grouped(service: &str) -> String {
    format!("{GROUP}@@{service}")
}

/// Begins a query string with the namespace and the grouped name of a service.
fn service_query(service: &str) -> Serializer<'static, String> {
    let mut query = Serializer::new(String::new());
    query
        .append_pair("namespaceId", NAMESPACE)
        .append_pair("serviceName", &grouped(service));
    query
}

/// Builds a request with a query string and without a body.
fn ask(method: Method, path: &str, query: &str) -> HttpRequest {
    HttpRequest {
        method,
        target: format!("{path}?{query}"),
        form: Bytes::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one() -> HttpInstance {
        HttpInstance {
            service: "orders".into(),
            instance: ClientInstance::new(258, 8080, 7),
        }
    }

    #[test]
    fn a_registration_has_the_shape_of_the_java_client() {
        let HttpRequest {
            method,
            target,
            form,
        } = one().register();
        assert_eq!((method, form.len()), (Method::POST, 0));
        let query = target.strip_prefix("/v1/ns/instance?").unwrap();
        let pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).collect();
        let value = |name: &str| {
            pairs
                .iter()
                .find(|(key, _)| key == name)
                .map(|(_, value)| value.to_string())
        };
        assert_eq!(value("serviceName").unwrap(), "DEFAULT_GROUP@@orders");
        assert_eq!(
            (value("ip").unwrap(), value("port").unwrap()),
            ("127.0.1.2".to_owned(), "8080".to_owned())
        );
        assert_eq!(value("metadata").unwrap(), r#"{"zone":"a","version":"7"}"#);
    }

    #[test]
    fn only_the_api_of_nacos_is_below_the_context_path() {
        let context = "/registry/nacos".parse().unwrap();
        assert_eq!(
            ready().uri(&context),
            "/registry/nacos/v2/console/health/readiness"
        );
        assert_eq!(cluster().uri(&context), "/roster/v1/cluster");
    }

    #[test]
    fn only_a_full_beat_has_a_body() {
        assert!(one().light_beat().form.is_empty());
        let full = one().full_beat();
        assert_eq!(full.target, one().light_beat().target);
        let (name, beat) = form_urlencoded::parse(&full.form).next().unwrap();
        let beat: serde_json::Value = serde_json::from_str(&beat).unwrap();
        assert_eq!(
            (&*name, &beat["ip"], &beat["period"]),
            ("beat", &"127.0.1.2".into(), &5_000.into())
        );
    }

    #[test]
    fn a_beat_of_nobody_is_wrong() {
        assert!(
            check_beat(br#"{"clientBeatInterval":5000,"code":10200,"lightBeatEnabled":true}"#)
                .is_ok()
        );
        assert!(check_beat(br#"{"clientBeatInterval":5000,"code":20404}"#).is_err());
        assert!(check_beat(b"ok").is_err());
    }
}
