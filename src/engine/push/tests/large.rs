//! Lists that grow beyond what their subscribers read, and shrink again.

use roster_model::{Instance, limits};

use super::{Scene, instance, only};
use crate::push::{LargeList, Push, large::AffectedSubscribers};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
const PYTHON: &str = "Nacos-Python-Client:v3.2.0";
const MIB: usize = 1024 * 1024;

/// Publishes a list of about so many bytes, other than any before.
fn publish(scene: &mut Scene, bytes: usize) {
    let text = format!("{}{}", scene.now.0, "v".repeat(60_000));
    let labels = [("k".into(), text.as_str().into())];
    let large = |port| Instance {
        metadata: labels.clone().into_iter().collect(),
        ..instance(port, "DEFAULT")
    };
    let count = (bytes / 60_400) as u16;
    scene.publish("a", "s", (0..count).map(large).collect());
}

/// A service with one subscriber of each kind, which know its list.
fn settled() -> Scene {
    let mut scene = Scene::for_much_data();
    for (client, agent) in [("java", JAVA), ("python", PYTHON)] {
        scene.connect_as(client, agent);
        scene.subscribe(client, "s", "");
    }
    scene.acknowledge_all(1_000);
    scene
}

/// Publishes a list of this size, and returns the subscribers that get it within a minute.
fn readers(scene: &mut Scene, bytes: usize) -> Vec<String> {
    publish(scene, bytes);
    scene
        .acknowledge_all(60_000)
        .iter()
        .map(|push: &Push| push.client.to_string())
        .collect()
}

#[test]
fn each_subscriber_gets_the_lists_that_it_reads() {
    let mut scene = settled();
    assert_eq!(readers(&mut scene, MIB), ["java", "python"]);
    assert_eq!(readers(&mut scene, 5 * MIB), ["java"]);
    assert_eq!(readers(&mut scene, 12 * MIB), [""; 0]);
    assert_eq!(scene.engine.counts().oversized, 3);
    publish(&mut scene, MIB);
    assert_eq!(scene.poll().len(), 2, "at once when it fits again");
}

#[test]
fn a_large_list_causes_an_early_warning_that_is_not_repeated_with_each_change() {
    let mut scene = settled();
    let mut publish_and_push = |bytes| {
        readers(&mut scene, bytes);
        (
            std::mem::take(&mut scene.large),
            scene.engine.counts().large_lists,
        )
    };
    let outgrown = |list: &LargeList| -> Vec<(String, AffectedSubscribers)> {
        list.outgrown()
            .1
            .iter()
            .map(|(agent, outgrown)| (agent.to_string(), *outgrown))
            .collect()
    };
    let python = (
        PYTHON.to_owned(),
        AffectedSubscribers {
            clients: 1,
            limit: limits::CLIENT_MESSAGE_BYTES,
        },
    );
    let java = (
        JAVA.to_owned(),
        AffectedSubscribers {
            clients: 1,
            limit: limits::LARGE_CLIENT_MESSAGE_BYTES,
        },
    );
    assert_eq!(publish_and_push(MIB).1, 0);
    let (half, count) = publish_and_push(3 * MIB);
    let half = only(half);
    assert_eq!(
        (outgrown(&half), half.outgrown().0, count),
        (vec![python.clone()], 2, 1)
    );
    assert!(half.service.name == "s" && half.bytes > 2 * MIB);
    assert_eq!(
        half.to_string(),
        "1 of 'Nacos-Python-Client:v3.2.0' above 4194304 bytes"
    );
    assert_eq!(publish_and_push(3 * MIB).0.len(), 0, "the same again");
    assert_eq!(outgrown(&only(publish_and_push(6 * MIB).0)), [java, python]);
    assert_eq!(publish_and_push(MIB).1, 0);
    assert_eq!(publish_and_push(6 * MIB).0.len(), 0, "to and fro");
    scene.now = scene.now + limits::LARGE_LIST_REMINDER_MILLIS;
    readers(&mut scene, 6 * MIB);
    assert_eq!(
        scene.large.len(),
        1,
        "the warning is repeated after a while"
    );
}

#[test]
fn subscribers_have_time_to_read_long_lists() {
    let mut scene = settled();
    publish(&mut scene, 3 * MIB);
    assert_eq!(scene.poll().len(), 2);
    let changed = scene.now;
    scene.now = scene.now + 10;
    publish(&mut scene, 3 * MIB);
    let due = scene.engine.next_due().expect("another push");
    assert!(due.since(changed) > 2_500, "{due:?}");
}
