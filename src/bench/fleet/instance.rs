//! The instances of the fleet, with the metadata of real frameworks.
//!
//! The metadata decides how well lists compress. Repeated filler would shrink 46 times. These lists
//! shrink about 9 times (Spring Cloud, whose values differ between pods) and about 20 times (Dubbo,
//! whose long values are the same).

use roster_harness::client::ClientInstance;

/// The instance of the client `number`, which publishes the service `service`. It is the same in
/// each run.
///
/// Services with an even number use Spring Cloud, and the others Dubbo. So the largest service,
/// which gets the rolling update, has the metadata that compresses worst.
pub(super) fn instance(number: u32, service: usize) -> ClientInstance {
    let mut random = fastrand::Rng::with_seed(number.into());
    let started = (1_790_000_000_000 + random.u64(..600_000)).to_string();
    let release = fastrand::Rng::with_seed(service as u64).u64(..);
    let other = if service.is_multiple_of(2) {
        let suffix: String = std::iter::repeat_with(|| random.alphanumeric().to_ascii_lowercase())
            .take(5)
            .collect();
        let id = format!("{:032x}", random.u128(..));
        vec![
            ("preserved.register.source", "SPRING_CLOUD".to_owned()),
            ("management.port", "8081".to_owned()),
            ("management.endpoints.web.base-path", "/actuator".to_owned()),
            (
                "pod.name",
                format!("service-{service}-{:010x}-{suffix}", release >> 24),
            ),
            (
                "instance.id",
                [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-"),
            ),
            ("startup.time", started),
        ]
    } else {
        let parameters = r#"{"prefer.serialization":"hessian2,fastjson2","version":"1.0.0","dubbo":"2.0.2","release":"3.3.2","side":"provider","port":"20880","protocol":"dubbo"}"#;
        vec![
            (
                "dubbo.endpoints",
                r#"[{"port":20880,"protocol":"dubbo"}]"#.to_owned(),
            ),
            ("dubbo.metadata-service.url-params", parameters.to_owned()),
            (
                "dubbo.metadata.revision",
                format!("{release:016x}{:016x}", release.reverse_bits()),
            ),
            ("dubbo.metadata.storage-type", "local".to_owned()),
            ("meta-v", "2.0.0".to_owned()),
            ("timestamp", started),
        ]
    };
    let mut instance = ClientInstance::new(number as usize, 8080, number.into());
    instance.metadata.other.extend(other);
    instance
}
