//! What `roster explain` says about subscribers that are late.

use roster_model::{Attributes, CloseReason};

use super::{nodes::*, *};

/// The subscribers `fast`, at the first node, and `slow`. Only `fast` has acknowledged the last
/// `changes`, one per second.
fn changed(node_of_slow: usize, changes: u16) -> Nodes {
    let mut nodes = Nodes::start_with(
        2,
        NodeSettings {
            trace: true,
            ..SETTINGS
        },
    );
    for (index, client) in [(0, "fast"), (node_of_slow, "slow")] {
        nodes.handle(index, Input::Connect(client.into(), Attributes::default()));
        let (clusters, app) = Default::default();
        nodes.handle(
            index,
            Input::Subscribe {
                client: client.into(),
                service: key("s"),
                clusters,
                app,
                compression: Default::default(),
            },
        );
        nodes.pass(500);
        ack(&mut nodes, index, client);
    }
    for port in 0..changes {
        nodes.publish(0, &format!("publisher{port}"), "s", port);
        nodes.pass(1_000);
        ack(&mut nodes, 0, "fast");
    }
    nodes
}

fn ack(nodes: &mut Nodes, index: usize, client: &str) {
    nodes.handle(
        index,
        Input::Acked {
            client: client.into(),
            push: None,
            success: true,
        },
    );
}

fn assert_first_change(nodes: &mut Nodes, end: &str) {
    let story = nodes.story();
    let text = story.describe(
        story
            .moments
            .iter()
            .find(|moment| moment.address.is_some())
            .expect("a change"),
    );
    assert!(text.ends_with(end), "{text}");
}

#[test]
fn each_subscriber_counts_once_and_the_time_is_that_of_the_last_ack() {
    for node in 0..2 {
        let mut nodes = changed(node, 3);
        ack(&mut nodes, node, "slow");
        nodes.pass(10);
        ack(&mut nodes, node, "slow");
        assert_first_change(&mut nodes, "All 2 subscribers had the new list after 3 s.");
    }
}

#[test]
fn a_subscriber_without_an_ack_does_not_have_the_list() {
    for node in 0..2 {
        assert_first_change(
            &mut changed(node, 1),
            "Some subscribers have not acknowledged the new list.",
        );
        let mut nodes = changed(node, 1);
        nodes.handle(node, Input::Disconnect("slow".into(), CloseReason::Silent));
        assert_first_change(
            &mut nodes,
            "1 of 2 subscribers left without an ack, or could not get the new list.",
        );
    }
}
