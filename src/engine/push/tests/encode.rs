//! What happens while lists are encoded.

use super::*;

fn task(scene: &mut Scene) -> EncodeTask {
    loop {
        scene.now = scene
            .now
            .max(scene.engine.next_due().expect("something is to come"));
        if let Some(task) = scene.tasks().pop() {
            return task;
        }
    }
}

#[test]
fn a_service_that_changes_during_each_encoding_is_pushed() {
    let (mut scene, mut stamp) = (Scene::settled(), 0);
    scene.register("a", "s", &[0]);
    for port in 0..5 {
        let task = task(&mut scene);
        scene.register("a", "s", &[port + 1]);
        scene.now = scene.now + 500;
        assert!(scene.tasks().is_empty(), "one push to all at a time");
        let push = only(scene.answer(task));
        assert_eq!(ports(&push), [u64::from(port)]);
        assert!(std::mem::replace(&mut stamp, push.listed().list.stamp) < push.listed().list.stamp);
        scene.ack("b", Some(push.number));
    }
    assert_eq!(ports(&only(scene.acknowledge_all(1_000))), [5]);
}

#[test]
fn an_older_list_is_not_pushed_after_a_newer_one_was_found_unchanged() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    let first = only(scene.poll());
    scene.register("a", "s", &[2]);
    scene.pass(1_000);
    scene.ack("b", Some(first.number));
    let slow = task(&mut scene);
    scene.register("a", "s", &[1]);
    assert!(scene.pass(1_000).is_empty(), "the subscriber has this list");
    assert!(scene.answer(slow).is_empty());
}

#[test]
fn a_subscriber_gets_no_list_of_its_earlier_filter() {
    let mut scene = Scene::settled();
    scene.publish("a", "s", vec![instance(1, "x"), instance(2, "y")]);
    let task = task(&mut scene);
    scene.subscribe("b", "s", "y");
    assert!(scene.answer(task).is_empty());
    assert_eq!(ports(&only(scene.poll())), [2]);
}

#[test]
fn lists_of_a_removed_service_do_not_reach_the_one_with_its_number() {
    let mut scene = Scene::new();
    scene.subscribe("b", "s", "");
    let task = task(&mut scene);
    scene.unsubscribe("b", "s");
    scene.subscribe("b", "t", "");
    assert!(scene.answer(task).is_empty());
    assert_eq!(
        only(scene.acknowledge_all(1_000)).listed().service.name,
        "t"
    );
}

#[test]
fn many_different_long_lists_are_spread_over_tasks() {
    let mut scene = Scene::new();
    let metadata: roster_model::Metadata = [("k".into(), "v".repeat(60_000).into())]
        .into_iter()
        .collect();
    let long = (100..130).map(|port| roster_model::Instance {
        metadata: metadata.clone(),
        ..instance(port, "all")
    });
    for number in 0..12 {
        scene.subscribe(&format!("b{number}"), "s", &format!("all,c{number}"));
    }
    scene.acknowledge_all(1_000);
    scene.publish(
        "a",
        "s",
        long.chain((0..12).map(|port| instance(port, &format!("c{port}"))))
            .collect(),
    );
    let first = scene.poll().len();
    assert!(first < 12, "{first}");
    assert_eq!(first + scene.pass(0).len(), 12);
}

#[test]
fn a_long_list_goes_to_a_few_subscribers_at_a_time_and_other_services_do_not_wait() {
    let mut scene = Scene::new();
    (0..30).for_each(|number| scene.subscribe(&format!("b{number}"), "large", ""));
    scene.subscribe("c", "small", "");
    scene.acknowledge_all(1_000);
    scene.register("a", "large", &Vec::from_iter(0..2_000));
    let first = scene.poll().len();
    assert!((1..10).contains(&first), "{first}");
    scene.register("a", "small", &[1]);
    let mut services = Vec::new();
    while services.len() < 31 - first {
        scene.now = scene.now + 1;
        services.extend(
            scene
                .poll()
                .into_iter()
                .map(|push| push.listed().service.name.clone()),
        );
    }
    assert!(
        services
            .iter()
            .position(|name| name == "small")
            .is_some_and(|place| place < 10),
        "{services:?}"
    );
}

#[test]
fn the_subscribers_of_a_fan_out_share_one_list_while_the_service_changes() {
    let mut scene = Scene::for_much_data();
    (0..20).for_each(|number| scene.subscribe(&format!("b{number}"), "s", ""));
    scene.acknowledge_all(1_000);
    scene.register("a", "s", &Vec::from_iter(0..2_000));
    let mut pushes = Vec::new();
    while pushes.len() < 20 {
        let task = only(scene.tasks());
        scene.register("c", "s", &[3_000 + pushes.len() as u16]);
        assert!(scene.tasks().is_empty(), "one task at a time");
        pushes.extend(scene.answer(task));
    }
    let shared = pushes[0].listed().list.hosts.as_ptr();
    for push in &pushes {
        assert_eq!(push.listed().list.hosts.as_ptr(), shared);
    }
    for push in pushes {
        scene.ack(push.client.as_str(), Some(push.number));
    }
    let later = scene.acknowledge_all(10_000);
    assert!(later.len() == 20 && later.iter().all(|push| push.listed().list.count == 2_001));
}
