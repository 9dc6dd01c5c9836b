//! What readers see of configs, and which texts are too long.

use super::*;
use crate::{model::ChangedBy, wire::raft::encode};

fn key(namespace: &str, id: &str) -> ConfigKey {
    ConfigKey::new(namespace, "", id).expect("legal")
}

fn put(configs: &mut Configs, key: ConfigKey, text: &str) {
    let config = CommittedValue::Config(Box::new(Config::new(key, "", text.into(), ChangedBy::default())));
    assert!(configs.change(&CommittedChange::PutConfig(config.key(), encode(&config))));
}

fn publish(id: &str, bytes: usize) -> ConfigOperation {
    let config = Box::new(Config::new(key("", id), "", "x".repeat(bytes), ChangedBy::default()));
    ConfigOperation::Publish { config, expected: None }
}

#[test]
fn configs_are_listed_by_namespace() {
    let mut configs = Configs::default();
    for (namespace, id) in [("dev", "b"), ("dev", "a"), ("dev2", "a"), ("", "c")] {
        put(&mut configs, key(namespace, id), "text");
    }
    let ids = |namespace| configs.keys(namespace).map(|key| key.id.as_str()).collect::<Vec<_>>();
    assert_eq!((ids(Some("dev")), ids(Some("public")), ids(Some("de"))), (vec!["a", "b"], vec!["c"], vec![]));
    assert_eq!(configs.keys(None).count(), 4);
}

#[test]
fn a_text_must_fit_into_both_limits() {
    let limits = ConfigLimits { one: 1_000, all: 3_000 };
    let mut configs = Configs::default();
    assert_eq!(configs.check_limits(&publish("a", 1_001), &limits), Err(ConfigError::TooLong(1_001, 1_000)));
    let mut count = 0;
    while configs.check_limits(&publish(&count.to_string(), 500), &limits).is_ok() {
        put(&mut configs, key("", &count.to_string()), &"x".repeat(500));
        count += 1;
    }
    assert!((2..6).contains(&count), "{count} configs");
    assert_eq!(configs.check_limits(&publish("new", 500), &limits), Err(ConfigError::Full(3_000)));
    // Who has too much may still shorten and remove.
    assert!(configs.check_limits(&publish("0", 100), &limits).is_ok());
    assert!(configs.change(&CommittedChange::Gone(CommittedKey::Config(key("", "0")))));
    assert!(configs.check_limits(&publish("new", 500), &limits).is_ok());
}
