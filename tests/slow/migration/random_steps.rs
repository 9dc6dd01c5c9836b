//! The steps in a random order, with changes on both sides between them. `MIGRATION_SEED` repeats a
//! run.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Sides, with_both_versions};
use crate::support::{DEADLINE, FakeSdk, POLL_PAUSE, eventually};

const CONFIG: &str = "/nacos/v1/cs/configs?group=DEFAULT_GROUP&dataId=";
/// The most random actions of one migration.
const ACTIONS: usize = 25;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Nacos,
    Roster,
}

/// One migration, and what its applications and operators have done.
struct Walk<'a> {
    sides: &'a Sides,
    /// The seed and the actions so far, for the message of a failure.
    log: String,
    /// For each config, the last content that each side wrote. None stands for a removal.
    written: BTreeMap<String, BTreeMap<Side, Option<String>>>,
    /// The last beta of the config `shared`. Only Nacos writes it.
    beta: Option<String>,
    has_old_provider: bool,
    new_provider: Option<FakeSdk>,
    subscriber: Option<FakeSdk>,
}

impl<'a> Walk<'a> {
    async fn start(sides: &'a Sides, log: String) -> Self {
        let mut walk = Self {
            sides,
            log,
            written: BTreeMap::new(),
            beta: None,
            has_old_provider: false,
            new_provider: None,
            subscriber: None,
        };
        // The start comes first, so that Roster forgets what an aborted migration had copied.
        sides
            .cli
            .ok("migrate start URL --retain-missing 0s", &[])
            .await;
        walk.write(Side::Nacos, "shared", Some("<first>")).await;
        walk
    }

    async fn read(&self, side: Side, name: &str) -> Option<String> {
        if side == Side::Nacos {
            return self.sides.nacos.state().config(name)["content"]
                .as_str()
                .map(str::to_owned);
        }
        let (status, content) = self
            .sides
            .node
            .http("GET", &format!("{CONFIG}{name}"))
            .await;
        (status != 404).then_some(content)
    }

    async fn write(&mut self, side: Side, name: &str, content: Option<&str>) {
        let Sides { nacos, cli, .. } = self.sides;
        match (side, content) {
            (Side::Nacos, Some(content)) => nacos.state().publish(name, content, &Value::Null),
            (Side::Nacos, None) => nacos.state().remove(name),
            (Side::Roster, Some(content)) => cli.set_config(name, content).await,
            (Side::Roster, None) => {
                cli.ok(&format!("config delete {name} --ignore-not-found"), &[])
                    .await;
            }
        }
        self.written
            .entry(name.to_owned())
            .or_default()
            .insert(side, content.map(str::to_owned));
    }

    /// Removes a config that both sides have. Only the side that owns the configs does so, because
    /// a removal on the other side counts as a loss, and is undone.
    async fn remove_a_config(&mut self, name: &str) {
        let is_switched = self
            .sides
            .cli
            .run("migrate status")
            .await
            .1
            .contains("configs are changed in: Roster");
        let (owner, other) = if is_switched {
            (Side::Roster, Side::Nacos)
        } else {
            (Side::Nacos, Side::Roster)
        };
        self.write(owner, name, Some("doomed")).await;
        eventually(&self.log, async || self.read(other, name).await.is_some()).await;
        self.write(owner, name, None).await;
    }

    fn set_old_provider(&mut self, runs: bool) {
        self.has_old_provider = runs;
        self.sides.nacos.change(|state| {
            if runs {
                state.register("old", json!({"port": 1}));
            } else {
                state.deregister("old", 1);
            }
        });
    }

    /// Makes one random change or step. `unique` is a text that no other action uses. Returns
    /// whether the migration has ended.
    async fn act(&mut self, random: &mut fastrand::Rng, unique: &str) -> bool {
        let Sides { nacos, node, .. } = self.sides;
        let changes = [
            "theirs",
            "ours",
            "shared in Nacos",
            "shared in Roster",
            "beta",
            "removal",
        ];
        let clients = ["old provider", "new provider", "subscriber"];
        let steps = ["switch-config", "switch-config --back", "finish", "abort"];
        let action = random
            .choice([&changes[..], &clients[..], &steps[..]].concat())
            .expect("some");
        let begins = random.bool();
        let content = format!("<{unique}>");
        self.log.push_str(&format!(", {action}"));
        match action {
            "theirs" => self.write(Side::Nacos, "theirs", Some(&content)).await,
            "ours" => self.write(Side::Roster, "ours", Some(&content)).await,
            "shared in Nacos" => self.write(Side::Nacos, "shared", Some(&content)).await,
            "shared in Roster" => self.write(Side::Roster, "shared", Some(&content)).await,
            "beta" => {
                nacos
                    .state()
                    .publish("shared", &content, &json!({"betaIps": "127.9.9.9"}));
                self.beta = Some(content);
            }
            "removal" => self.remove_a_config(&format!("gone-{unique}")).await,
            "old provider" => self.set_old_provider(begins),
            "new provider" if begins => {
                self.new_provider
                    .insert(node.connect("provider").await)
                    .register("new", 2)
                    .await;
            }
            "new provider" => self.new_provider = None,
            "subscriber" if begins => {
                _ = self
                    .subscriber
                    .insert(node.connect("gateway").await)
                    .subscribe("old")
                    .await;
            }
            "subscriber" => self.subscriber = None,
            step => return self.step(step).await.is_ok() && ["finish", "abort"].contains(&step),
        }
        false
    }

    /// Runs a step. The error is the rejection, with its blockers. If the step has ended the
    /// migration, nothing may be lost.
    async fn step(&self, step: &str) -> Result<(), String> {
        let Sides {
            nacos, node, cli, ..
        } = self.sides;
        let uses_old = match &self.subscriber {
            Some(client) => self.has_old_provider && !client.subscribe("old").await.is_empty(),
            None => false,
        };
        let (succeeded, said) = cli.run(&format!("migrate {step}")).await;
        let context = format!("{}: {said}", self.log);
        if !succeeded {
            assert!(said.contains("is not safe now"), "{context}");
            return Err(said);
        }
        let (survivor, betas) = match step {
            "finish" => {
                assert!(!self.has_old_provider, "{context}");
                (
                    Side::Roster,
                    node.http("GET", &format!("{CONFIG}shared&beta=true"))
                        .await
                        .1,
                )
            }
            "abort" => {
                assert!(!uses_old && self.new_provider.is_none(), "{context}");
                (
                    Side::Nacos,
                    nacos
                        .state()
                        .betas
                        .values()
                        .map(Value::to_string)
                        .collect::<String>(),
                )
            }
            _ => return Ok(()),
        };
        assert!(
            self.beta.as_deref().is_none_or(|beta| betas.contains(beta)),
            "the beta is {betas}; {context}"
        );
        // If both sides wrote a config, timing decides which of their last writes stays.
        for (name, last) in &self.written {
            let found = self.read(survivor, name).await;
            assert!(
                last.values().any(|content| *content == found),
                "{name} is {found:?}; {context}"
            );
        }
        Ok(())
    }

    /// Repeats a step until its blockers are gone.
    async fn step_when_unblocked(&self, step: &str) {
        let end = Instant::now() + DEADLINE;
        while let Err(rejection) = self.step(step).await {
            assert!(Instant::now() < end, "{}: {rejection}", self.log);
            sleep(POLL_PAUSE).await;
        }
    }

    fn stop_applications(&mut self) {
        self.set_old_provider(false);
        self.new_provider = None;
        self.subscriber = None;
    }

    /// Does what the blockers advise, after which `last_step` must succeed without a waiver.
    async fn end_with(&mut self, last_step: &str) {
        self.log.push_str(&format!(", end with {last_step}"));
        self.stop_applications();
        self.step_when_unblocked("switch-config --back").await;
        let theirs = self.read(Side::Nacos, "shared").await;
        self.write(Side::Roster, "shared", theirs.as_deref()).await;
        for step in ["switch-config", last_step] {
            self.step_when_unblocked(step).await;
        }
    }

    /// Empties both sides for the next migration.
    async fn clear(mut self) {
        self.stop_applications();
        let Sides { nacos, node, .. } = self.sides;
        nacos.state().betas.clear();
        for name in self.written.keys() {
            nacos.state().remove(name);
            node.http("DELETE", &format!("{CONFIG}{name}")).await;
        }
    }
}

#[tokio::test]
async fn a_step_that_succeeds_loses_no_value_and_empties_no_list() {
    with_both_versions(&[], async |sides| {
        let seed = std::env::var("MIGRATION_SEED").map_or_else(
            |_| fastrand::u64(..),
            |seed| seed.parse().expect("a number"),
        );
        let mut random = fastrand::Rng::with_seed(seed);
        for (migration, last_step) in ["finish", "abort", "abort", "finish"]
            .into_iter()
            .enumerate()
        {
            let mut walk = Walk::start(sides, format!("seed {seed}, migration {migration}")).await;
            let mut has_ended = false;
            for round in 0..ACTIONS {
                has_ended = walk.act(&mut random, &format!("{migration}-{round}")).await;
                if has_ended {
                    break;
                }
            }
            if !has_ended {
                walk.end_with(last_step).await;
            }
            walk.clear().await;
        }
    })
    .await;
}
