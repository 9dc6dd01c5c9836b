//! What the engine does while requests wait in front of it.

use roster_model::ClientId;

use crate::node::{
    Input, WriteOperation,
    tests::nodes::{Nodes, key},
};

#[test]
fn a_heartbeat_that_waits_in_the_queue_still_counts() {
    let mut nodes = Nodes::start(1);
    nodes.register_beating(1..3);
    nodes.handle(0, Input::QueueDelay(2_000));
    nodes.pass(17_000);
    assert_eq!(nodes.stats(0).health.unhealthy, 0);
    nodes.handle(
        0,
        Input::write(
            ClientId::address("10.0.0.1", 1),
            key("s"),
            WriteOperation::Beat(None),
        ),
    );
    nodes.pass(3_000);
    assert_eq!(
        nodes.stats(0).health.unhealthy,
        1,
        "the silent instance is only delayed"
    );
    nodes.pass(15_000);
    assert_eq!(nodes.count(0, "s"), 1);
}
