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
    // All instances of a service have the same release.
    let release = fastrand::Rng::with_seed(service as u64).u64(..);

    let mut instance = ClientInstance::new(number as usize, 8080, number.into());
    let metadata = &mut instance.metadata.other;
    if service.is_multiple_of(2) {
        metadata.extend(spring_metadata(service, release, &mut random));
        metadata.insert("startup.time", started);
    } else {
        metadata.extend(dubbo_metadata(release));
        metadata.insert("timestamp", started);
    }
    instance
}

/// What Spring Cloud registers in Kubernetes. `random` makes the values that differ between pods.
fn spring_metadata(
    service: usize,
    release: u64,
    random: &mut fastrand::Rng,
) -> [(&'static str, String); 5] {
    let suffix: String = (0..5)
        .map(|_| random.alphanumeric().to_ascii_lowercase())
        .collect();
    // As in Kubernetes: ten digits that the pods of a release share, and a random suffix.
    let top_40_bits = release >> 24;
    let pod = format!("service-{service}-{top_40_bits:010x}-{suffix}");

    let id = format!("{:032x}", random.u128(..));
    let uuid = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-");

    [
        ("preserved.register.source", "SPRING_CLOUD".to_owned()),
        ("management.port", "8081".to_owned()),
        ("management.endpoints.web.base-path", "/actuator".to_owned()),
        ("pod.name", pod),
        ("instance.id", uuid),
    ]
}

/// What Dubbo registers for each instance of a release.
fn dubbo_metadata(release: u64) -> [(&'static str, String); 5] {
    let endpoints = r#"[{"port":20880,"protocol":"dubbo"}]"#;
    let parameters = concat!(
        r#"{"prefer.serialization":"hessian2,fastjson2","version":"1.0.0","dubbo":"2.0.2","#,
        r#""release":"3.3.2","side":"provider","port":"20880","protocol":"dubbo"}"#
    );
    let revision = format!("{release:016x}{:016x}", release.reverse_bits());

    [
        ("dubbo.endpoints", endpoints.to_owned()),
        ("dubbo.metadata-service.url-params", parameters.to_owned()),
        ("dubbo.metadata.revision", revision),
        ("dubbo.metadata.storage-type", "local".to_owned()),
        ("meta-v", "2.0.0".to_owned()),
    ]
}
