//! The cases. Each begins with revision 1 of one instance, which a client has registered at node 0.

use roster_engine::node::{Input, WriteOperation};
use roster_model::{Attributes, ClientId, CloseReason, Millis, Published};

use super::{
    Handover,
    histories::{Histories, RESTARTED, Step, link},
};
use crate::{deliberate_bug::DeliberateBug, service, serving::instance};

/// When node 0 continues after a pause.
const RESUMED: Millis = 4_500;

/// Each node has one connection at most.
fn connection(process: usize) -> ClientId {
    format!("at-{process}").as_str().into()
}

/// The client connects if necessary, and registers a revision.
fn register(process: usize, at: Millis, revision: u32) -> Step {
    let what = WriteOperation::Register(Published::One(instance(0, revision, 80)));
    let connect = Input::Connect(connection(process), Attributes::default());
    Step {
        process,
        at,
        inputs: vec![connect, Input::write(connection(process), service(0), what)],
    }
}

fn close(process: usize, at: Millis) -> Step {
    Step {
        process,
        at,
        inputs: vec![Input::Disconnect(
            connection(process),
            CloseReason::TransportBroke,
        )],
    }
}

/// `running` are the processes that get messages. A dead one only does the steps that it did before
/// its death.
fn case(before: &[Step], threads: &[&[Step]], running: &[usize], last_revision: u32) -> Handover {
    let mut histories = Histories::settled([&[register(0, 0, 1)], before].concat());
    histories.receivers = Some(running.to_vec());
    let threads = threads
        .iter()
        .map(|steps| {
            steps
                .iter()
                .map(|step| histories.number(step.clone()))
                .collect()
        })
        .collect();
    let survivors = running
        .iter()
        .copied()
        .filter(|process| *process != RESTARTED)
        .collect();
    Handover {
        histories: histories.into(),
        threads,
        survivors,
        last_revision,
    }
}

fn check(case: Handover) {
    if let Some(violation) = case.violation(None) {
        panic!("{violation}");
    }
}

/// Node 0 is killed, and its next incarnation passes on what it hears.
fn restart() -> Handover {
    // With a stream to node 1, it leaves it to that node to send its own publications.
    let client = [
        link(RESTARTED, 1),
        register(1, 1_200, 3),
        register(1, 1_300, 4),
    ];
    case(
        &[],
        &[&client, &[link(1, RESTARTED)], &[link(RESTARTED, 2)]],
        &[1, 2, RESTARTED],
        4,
    )
}

#[test]
fn a_client_moves_from_a_node_that_restarts() {
    check(restart());
}

#[test]
fn the_checker_finds_a_removal_that_comes_without_its_successor() {
    let violation = restart().violation(Some(DeliberateBug::RemovalComesAlone));
    assert!(
        violation
            .as_ref()
            .is_some_and(|violation| violation.starts_with("nothing-vanishes")),
        "{violation:?}"
    );
}

#[test]
fn a_client_moves_from_a_paused_node_that_still_has_its_last_request() {
    let (waiting, client) = (
        [register(0, RESUMED, 2), close(0, RESUMED)],
        [register(1, 1_200, 3), register(1, 1_300, 4)],
    );
    check(case(&[], &[&waiting, &client], &[0, 1, 2], 4));
}

#[test]
#[ignore = "half a minute; run by make verify-all"]
fn a_client_moves_twice() {
    let client = [
        register(0, 1_100, 2),
        register(1, 1_200, 3),
        register(1, 1_300, 4),
        register(2, 1_400, 5),
    ];
    check(case(
        &[],
        &[&client, &[link(1, RESTARTED)], &[link(2, RESTARTED)]],
        &[1, 2],
        5,
    ));
}

#[test]
fn a_second_client_with_the_same_address_leaves_while_the_first_one_moves() {
    let threads: [&[Step]; 4] = [
        &[close(1, 1_100)],
        &[register(2, 1_200, 2)],
        &[link(1, RESTARTED)],
        &[link(2, RESTARTED)],
    ];
    check(case(&[register(1, 0, 1)], &threads, &[1, 2], 2));
}
