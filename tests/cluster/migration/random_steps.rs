//! The steps in a random order, with changes on both sides between them. `MIGRATION_SEED` repeats a run.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Sides, with_both_versions};

#[tokio::test]
async fn a_step_that_succeeds_loses_no_value_and_empties_no_list() {
    with_both_versions(&[], async |Sides { nacos, node, cli, .. }| {
        let seed =
            std::env::var("MIGRATION_SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().expect("a number"));
        let (mut random, mut log) = (fastrand::Rng::with_seed(seed), Vec::new());
        // The last content of each config. Each side has its own configs, so that no write replaces one of the other side.
        let [mut of_nacos, mut of_roster] = [(); 2].map(|()| BTreeMap::new());
        let (mut runs, mut has_old_provider, mut new_provider, mut subscriber) = (false, false, None, None);
        for round in 0..120 {
            let (content, number, begins) = (format!("<{round}>"), random.u8(..4), random.u8(..3) == 0);
            let actions = [
                "in Nacos",
                "in Roster",
                "old provider",
                "new provider",
                "subscriber",
                "switch-config",
                "switch-config --back",
                "finish",
                "abort",
            ];
            let action =
                if runs || begins { random.choice(actions).expect("some") } else { "start URL --hold 0s --overwrite" };
            log.push(action);
            match action {
                "in Nacos" => {
                    nacos.state().publish(&format!("theirs-{number}"), &content, &Value::Null);
                    of_nacos.insert(format!("theirs-{number}"), content);
                }
                "in Roster" => {
                    cli.set_config(&format!("ours-{round}"), &content).await;
                    of_roster.insert(format!("ours-{round}"), content);
                }
                "old provider" => {
                    has_old_provider = begins;
                    nacos.change(|state| {
                        if begins { state.register("old", json!({"port": 1})) } else { state.deregister("old", 1) }
                    });
                }
                "new provider" if begins => {
                    new_provider.insert(node.connect("provider").await).register("new", 2).await;
                }
                "new provider" => new_provider = None,
                "subscriber" if begins => _ = subscriber.insert(node.connect("gateway").await).subscribe("old").await,
                "subscriber" => subscriber = None,
                step => {
                    let uses_old = match &subscriber {
                        Some(client) => has_old_provider && !client.subscribe("old").await.is_empty(),
                        None => false,
                    };
                    let (succeeded, said) = cli.run(&format!("migrate {step}")).await;
                    let context = format!("seed {seed}, {log:?}: {said}");
                    if !succeeded {
                        assert!(said.contains(if runs { "is not safe now" } else { "no migration runs" }), "{context}");
                        continue;
                    }
                    runs = !["finish", "abort"].contains(&step);
                    if step == "finish" {
                        assert!(!has_old_provider, "{context}");
                        for (name, content) in of_nacos.iter().chain(&of_roster) {
                            assert_eq!(cli.run(&format!("config get {name}")).await.1, *content, "{context}");
                        }
                    } else if step == "abort" {
                        assert!(!uses_old && new_provider.is_none(), "{context}");
                        for (name, content) in of_nacos.iter().chain(&of_roster) {
                            assert_eq!(nacos.state().config(name)["content"], *content, "{context}");
                        }
                    }
                }
            }
        }
    })
    .await;
}
