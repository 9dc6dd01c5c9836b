//! What becomes of changes of configs, and which former versions are kept.

use crate::{
    engine::{
        configs::Configs,
        state_machine::{StandaloneMachine, State},
    },
    model::{
        ChangedBy, CommittedChange, Config, ConfigError, ConfigKey, ConfigOperation, FormerConfig, Outcome, Proposal,
        ProposalId, limits,
    },
};

/// All nodes see the same configs as this one.
#[derive(Default)]
struct Scene {
    machine: StandaloneMachine,
    configs: Configs,
}

fn key(id: &str) -> ConfigKey {
    ConfigKey::new("", "", id).expect("legal")
}

fn by(user: &str) -> ChangedBy {
    ChangedBy { at: 5, user: user.into(), address: "10.0.0.1".into() }
}

impl Scene {
    fn change(&mut self, operation: ConfigOperation) -> Outcome {
        let (outcome, changes) = self.machine.propose(Proposal::Config(operation));
        assert!(changes.iter().all(|change| self.configs.change(change)), "changes of configs");
        outcome
    }

    fn publish(&mut self, id: &str, content: impl Into<String>, expected: Option<&str>) -> Outcome {
        let content = content.into();
        // The real MD5 of long texts would take seconds without optimizations.
        let config = Config {
            md5: content[..content.len().min(8)].into(),
            content,
            ..Config::new(key(id), "", String::new(), by("ann"))
        };
        self.change(ConfigOperation::Publish { config: Box::new(config), expected: expected.map(Into::into) })
    }

    fn content(&self, id: &str) -> Option<String> {
        self.configs.get(&key(id)).map(|config| config.content)
    }

    fn history(&self, id: &str) -> Vec<FormerConfig> {
        self.configs.history(&key(id))
    }
}

#[test]
fn a_config_is_replaced_only_if_it_has_the_expected_md5() {
    let mut scene = Scene::default();
    assert_eq!(scene.publish("a", "one", Some("0")), Outcome::Done, "nothing is there yet");
    let md5 = scene.configs.md5(&key("a"));
    let refused = ConfigError::Changed(key("a"), md5.clone());
    assert_eq!(scene.publish("a", "two", Some("0")), Outcome::Refused(refused.into()));
    assert_eq!(scene.content("a").as_deref(), Some("one"));
    assert_eq!(scene.publish("a", "two", Some(&md5)), Outcome::Done);
    assert_eq!(scene.content("a").as_deref(), Some("two"));
}

#[test]
fn the_history_has_each_text_and_who_ended_it_also_after_a_removal() {
    let mut scene = Scene::default();
    for content in ["one", "one", "two"] {
        scene.publish("a", content, None);
    }
    scene.publish("ab", "other", None);
    scene.change(ConfigOperation::Remove { key: key("a"), by: by("bob") });
    scene.change(ConfigOperation::Remove { key: key("a"), by: by("eve") });
    assert_eq!(scene.content("a"), None);
    let history = scene.history("a");
    let shown = history.iter().map(|one| (one.config.content.as_str(), one.ended.user.as_str(), one.removed));
    assert_eq!(shown.collect::<Vec<_>>(), [("two", "bob", true), ("one", "ann", false)]);
    assert!(history[0].config.revision > history[1].config.revision);
    assert_eq!(scene.history("ab"), []);
}

#[test]
fn the_oldest_versions_go_first() {
    let mut scene = Scene::default();
    for number in 0..limits::FORMER_CONFIGS + 5 {
        scene.publish("a", number.to_string(), None);
    }
    let history = scene.history("a");
    assert_eq!((history.len(), history.last().expect("some").config.content.as_str()), (limits::FORMER_CONFIGS, "4"));
    // Long texts push out the versions of all configs, and never a current content.
    scene.publish("long", "x", None);
    for number in 0..limits::FORMER_CONFIG_BYTES / limits::CONFIG_BYTES + 2 {
        let id = format!("long{}", number % 9);
        scene.publish(&id, format!("{number}{}", "x".repeat(limits::CONFIG_BYTES)), None);
    }
    scene.publish("long1", "short", None);
    assert_eq!(scene.history("a").len(), limits::FORMER_CONFIGS, "there is still room");
    for number in 0..12 {
        scene.publish("long2", format!("{number}{}", "y".repeat(limits::CONFIG_BYTES)), None);
    }
    assert_eq!(scene.history("a"), []);
    assert!(scene.content("a").is_some() && scene.content("long").is_some());
}

/// Snapshots and the disk have the pairs only.
#[test]
fn a_restored_state_keeps_the_same_versions() {
    let mut one = State::default();
    let publish = |state: &mut State, number: u64| {
        let config = Box::new(Config::new(key("a"), "", number.to_string(), by("ann")));
        let proposal = Proposal::Config(ConfigOperation::Publish { config, expected: None });
        state.apply(&ProposalId { origin: 1, number, oldest: number }, proposal)
    };
    (0..20).for_each(|number| drop(publish(&mut one, number)));
    let mut two = State::default();
    for (key, value) in one.pairs() {
        two.restore(&key, Some(&value)).expect("readable");
    }
    for number in 20..60 {
        assert_eq!(publish(&mut one, number).pairs, publish(&mut two, number).pairs);
    }
    assert_eq!(one.hash(), two.hash());
    let mut configs = Configs::default();
    for change in State::default().differences(&two).into_iter().chain(two.changes()) {
        assert!(matches!(change, CommittedChange::PutConfig(..)) && configs.change(&change));
    }
    assert_eq!(configs.history(&key("a")).len(), limits::FORMER_CONFIGS);
}
