//! Checks for any bytes that a client may send over gRPC or UDP. The property tests and the fuzz
//! targets share them.
//!
//! No input may cause a panic. Each error response has codes. Accepted requests are within the
//! documented limits, and readers get accepted instances as valid JSON.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use prost::Message;
use ring::hmac;
use roster_auth::verify;
use roster_model::{
    ConfigKey, ConfigOperation, Instance, ServiceKey, TokenKeys, WatchedName, limits,
};
use roster_wire as wire;
use roster_wire::{
    AiRequest, ConfigRequest, InstanceOperation, PersistentInstanceOperation, Request,
    RequestError, RequestType, ServiceInfo, proto::Payload,
};
use serde_json::Value;

/// What happened to the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Not a payload, or one of an unknown type.
    Unknown,
    /// An error response.
    Rejected,
    /// A valid request.
    Accepted,
}

/// Decodes `bytes` as a gRPC payload, and its body as the type that it names.
pub fn payload(bytes: &[u8]) -> Outcome {
    let Ok(payload) = Payload::decode(bytes) else {
        return Outcome::Unknown;
    };
    let kind = payload
        .metadata
        .as_ref()
        .map_or("", |metadata| metadata.r#type.as_str());
    body(
        kind,
        payload.body.as_ref().map_or(&[][..], |body| &body.value),
    )
}

/// Acks over UDP as clients write them.
pub const UDP_ACKS: [&str; 2] = [
    r#"{"type": "push-ack", "lastRefTime":"12", "data":""}"#,
    r#"{"type":"push-ack","lastRefTime":12,"data":""}"#,
];

/// What a token says: the user, and its end in seconds since 1970.
pub const CLAIMS: &str = r#"{"sub":"ann","exp":18446744073709551615}"#;

/// Checks `bytes` as a token, and as the claims of a token with the right signature. Returns the
/// user of the second one.
pub fn token(bytes: &[u8]) -> Option<String> {
    const NOW: u64 = 1_700_000_000_000;
    let keys = TokenKeys {
        current: vec![7; 32].into(),
        ..TokenKeys::default()
    };
    assert!(
        verify(&keys, &String::from_utf8_lossy(bytes), NOW).is_err(),
        "nobody knows the key"
    );
    // {"alg":"HS256"}
    let signed = format!(
        "eyJhbGciOiJIUzI1NiJ9.{}",
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    );
    let signature = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, &keys.current),
        signed.as_bytes(),
    );
    verify(
        &keys,
        &format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature)),
        NOW,
    )
    .ok()
    .map(|(session, _)| session.user.to_string())
}

/// Decodes `bytes` as a datagram. Returns the number of the acknowledged push, if it is an ack.
pub fn datagram(bytes: &[u8]) -> Option<u64> {
    wire::decode_udp_ack(bytes)
}

/// Decodes `body` as a request of the type `kind`, and as each type of message on the stream.
pub fn body(kind: &str, body: &[u8]) -> Outcome {
    let _ = wire::ack(body);
    let _ = wire::decode_setup(body);
    let Some(kind) = RequestType::of(kind) else {
        return Outcome::Unknown;
    };
    assert!(!kind.name().is_empty() && !kind.response().is_empty());
    match wire::decode(kind, body) {
        Ok(request) => {
            assert_accepted(&request);
            Outcome::Accepted
        }
        Err(rejection) => {
            rejected(&rejection);
            Outcome::Rejected
        }
    }
}

fn rejected(rejection: &RequestError) {
    assert!(
        rejection.result != 0 && rejection.result != 200,
        "an error must not look like a success: {rejection:?}"
    );
    assert!(
        rejection.code != 0 && rejection.code != 200,
        "an error must have a code: {rejection:?}"
    );
    for body in [
        rejection.body(),
        rejection.list_body(),
        rejection.config_body(),
    ] {
        let told: Value = serde_json::from_slice(&body).expect("an error in JSON");
        assert_eq!(told["errorCode"], rejection.code);
        assert_eq!(told["resultCode"], rejection.result);
        assert_eq!(told["success"], false);
        assert!(
            told.get("message").is_none_or(Value::is_string),
            "never null"
        );
    }
}

fn assert_accepted(request: &Request) {
    match request {
        Request::HealthCheck | Request::NotImplemented(_) => {}
        Request::Instance(service, operation) => {
            assert_named(service);
            if let InstanceOperation::Register(instance) = operation {
                assert_legal(instance);
                assert_shown(service, std::slice::from_ref(instance));
            }
        }
        Request::PersistentInstance(service, operation) => {
            assert_named(service);
            match operation {
                PersistentInstanceOperation::Register(instance) => {
                    assert_legal(instance);
                    assert_shown(service, std::slice::from_ref(instance));
                }
                PersistentInstanceOperation::Deregister { ip, .. } => {
                    assert!(length(ip) <= limits::IP, "{ip}");
                }
            }
        }
        Request::Batch(service, content) => {
            assert_named(service);
            content.instances().iter().for_each(assert_legal);
            assert_shown(service, content.instances());
        }
        Request::Subscribe {
            service, clusters, ..
        } => {
            assert_named(service);
            assert_filtered(clusters);
        }
        Request::Query {
            service, clusters, ..
        } => {
            assert_bounded(service);
            assert_filtered(clusters);
        }
        Request::List { group, page, size } => {
            assert_bounded(group);
            assert!(
                *page >= 1 && i32::try_from(*size).is_ok(),
                "page {page} of {size}"
            );
        }
        Request::Config(request) => about_configs(request),
        Request::Ai(request) => about_ai(request),
        Request::Names(request) => {
            assert!(request.pattern.text.len() <= limits::PATTERN, "{request:?}");
            for name in request.watch.iter().flat_map(|watch| &watch.known) {
                match name {
                    WatchedName::Service(service) => assert_bounded(service),
                    WatchedName::Config(key) => config(key),
                }
            }
        }
    }
}

fn about_ai(request: &AiRequest) {
    match request {
        AiRequest::Query { name, .. } => config(&name.key().index()),
        AiRequest::Release(release) => {
            let key = release.name.key();
            config(&key.index());
            config(&key.part(key.kind.main_part(), &release.version));
            assert_named(&release.name.own_service(&release.version));
        }
        AiRequest::RegisterMcpEndpoint { instance, .. }
        | AiRequest::DeregisterMcpEndpoint { instance, .. }
        | AiRequest::DeregisterAgentEndpoints(_, instance) => assert_legal(instance),
        AiRequest::RegisterAgentEndpoints(service, content) => {
            assert_named(service);
            content.instances().iter().for_each(assert_legal);
            assert_shown(service, content.instances());
        }
    }
}

fn about_configs(request: &ConfigRequest) {
    match request {
        ConfigRequest::Query { key, .. }
        | ConfigRequest::Change(ConfigOperation::Remove { key, .. }) => config(key),
        ConfigRequest::Change(ConfigOperation::Publish {
            config: published, ..
        }) => {
            config(&published.key);
            assert!(!published.content.is_empty());
        }
        ConfigRequest::Listen(all) | ConfigRequest::Unlisten(all) => {
            all.iter().for_each(|one| config(&one.key));
        }
    }
}

fn config(key: &ConfigKey) {
    assert!(
        length(&key.namespace) <= limits::NAMESPACE && !key.namespace.trim().is_empty(),
        "{key}"
    );
    assert!(
        length(&key.group) <= limits::GROUP && !key.group.trim().is_empty(),
        "{key}"
    );
    assert!(
        length(&key.id) <= limits::CONFIG && !key.id.trim().is_empty(),
        "{key}"
    );
}

fn length(text: &str) -> usize {
    text.encode_utf16().count()
}

fn assert_bounded(service: &ServiceKey) {
    assert!(
        length(&service.namespace) <= limits::NAMESPACE && !service.namespace.trim().is_empty(),
        "{service:?}"
    );
    assert!(
        length(&service.group) <= limits::GROUP && !service.group.trim().is_empty(),
        "{service:?}"
    );
    assert!(length(&service.name) <= limits::SERVICE_NAME, "{service:?}");
}

fn assert_named(service: &ServiceKey) {
    assert_bounded(service);
    assert!(!service.name.trim().is_empty(), "a name must not be blank");
}

fn assert_filtered(clusters: &str) {
    assert!(
        clusters
            .split(',')
            .all(|cluster| length(cluster) <= limits::CLUSTER),
        "{clusters:?}"
    );
}

fn assert_legal(instance: &Instance) {
    assert!(length(&instance.ip) <= limits::IP, "{instance:?}");
    assert!(
        length(&instance.cluster) <= limits::CLUSTER && !instance.cluster.trim().is_empty(),
        "{instance:?}"
    );
    assert!(instance.weight.is_finite(), "{instance:?}");
}

/// Encodes the instances like a list for readers, and decodes it again.
fn assert_shown(service: &ServiceKey, instances: &[Instance]) {
    let mut hosts = b"[".to_vec();
    for instance in instances {
        if hosts.len() > 1 {
            hosts.push(b',');
        }
        wire::encode_host(&mut hosts, service, instance, instance.healthy, true);
    }
    hosts.push(b']');
    let list = wire::EncodedList {
        hosts: hosts.into(),
        compressed: None,
        count: 0,
        stamp: 1,
        protected: false,
        cache: 10_000,
    };
    let info = ServiceInfo {
        service,
        clusters: "",
        list: &list,
    };
    let view = wire::service_view(&info, Some("success")).concat();
    let view: Value = serde_json::from_slice(&view).expect("a list in JSON");
    let hosts = view["serviceInfo"]["hosts"]
        .as_array()
        .expect("hosts are an array");
    assert_eq!(hosts.len(), instances.len());
    for (host, instance) in hosts.iter().zip(instances) {
        assert_eq!(host["ip"], instance.ip.as_str());
        assert_eq!(host["port"], instance.port);
        assert_eq!(host["clusterName"], instance.cluster.as_str());
        assert_eq!(host["weight"], instance.weight);
        assert_eq!(
            host["metadata"].as_object().map(|labels| labels.len()),
            Some(instance.metadata.iter().count())
        );
    }
}
