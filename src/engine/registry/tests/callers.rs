//! Who counts as a caller of a service, and for how long.

use super::*;

const MINUTE: Millis = 60_000;

/// The service `s` with a provider, and with these subscribers.
fn subscribed_by(clients: &[&str]) -> Checked {
    let mut checked = Checked::new();
    checked.connect("provider");
    checked.register("provider", "s", one(1));
    for client in clients {
        checked.connect(client);
        checked.subscribe(client, "s", "").expect("subscribed");
    }
    checked
}

/// The current and the recent callers of `s`.
fn callers(checked: &Checked) -> (usize, usize) {
    let service = checked.registry.views().find(&key("s")).expect("it exists");
    (service.callers(), service.recent_callers(checked.now))
}

#[test]
fn callers_are_remembered_for_two_to_three_minutes() {
    for start in [0, 1, MINUTE - 1] {
        let mut checked = subscribed_by(&["a", "b"]);
        checked.subscribe("a", "s", "east").expect("subscribed");
        assert_eq!(callers(&checked), (2, 2));

        checked.pass(start);
        checked.disconnect("a");
        checked.disconnect("b");
        checked.pass(2 * MINUTE);
        assert_eq!(callers(&checked), (0, 2), "{start}");
        checked.pass(MINUTE);
        assert_eq!(callers(&checked), (0, 0), "{start}");
    }
}

#[test]
fn an_old_peak_does_not_take_a_later_one_with_it() {
    let mut checked = subscribed_by(&["a", "b", "c"]);
    checked.disconnect("a");
    checked.pass(2 * MINUTE);
    checked.disconnect("b");
    checked.disconnect("c");

    assert_eq!(callers(&checked), (0, 3));
    checked.pass(MINUTE);
    assert_eq!(callers(&checked), (0, 2));
}

#[test]
fn a_caller_that_restarts_counts_once() {
    let mut checked = subscribed_by(&["first"]);
    checked.disconnect("first");
    checked.connect("second");
    checked.subscribe("second", "s", "").expect("subscribed");
    checked.disconnect("second");

    assert_eq!(callers(&checked), (0, 1));
}

#[test]
fn a_provider_is_no_caller_even_after_it_has_deregistered() {
    // One provider subscribes before it registers, and the other one afterwards.
    let mut checked = subscribed_by(&["early"]);
    checked.register("early", "s", one(2));
    checked.subscribe("provider", "s", "").expect("subscribed");
    assert_eq!(callers(&checked), (0, 0));

    checked.deregister("early", "s").expect("deregistered");
    assert_eq!(callers(&checked), (0, 0));
    checked.disconnect("early");
    checked.disconnect("provider");
    assert_eq!(callers(&checked), (0, 0));
}

#[test]
fn a_program_that_polls_is_a_recent_caller() {
    let mut checked = subscribed_by(&[]);
    let service = checked.registry.views().find(&key("s")).expect("it exists");
    service.note_read(checked.now + 10_000);
    assert_eq!(callers(&checked), (0, 1));

    checked.pass(MINUTE);
    assert_eq!(callers(&checked), (0, 0));
}
