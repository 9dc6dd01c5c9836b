//! Anti-entropy: the comparison of an owner's publications with their replicas.

use roster_model::HybridTime;
use roster_wire::peer::{BucketContents, Digest, Message};

use super::*;

fn digest_to(side: &mut Side, index: usize) -> Digest {
    let find = |(to, message)| match message {
        Message::Digest(digest) if to == index => Some(digest),
        _ => None,
    };
    side.poll()
        .into_iter()
        .find_map(find)
        .expect("a digest is due")
}

#[test]
fn a_digest_follows_pending_states_without_waiting_for_their_ack() {
    let mut side = Side::linked();
    side.publish("a", instances([1]));
    side.poll();
    side.now = side.now + (limits::VERIFY_MILLIS - 1);
    side.taken(0, 1);
    side.publish("a", instances([2]));
    side.sent(0);
    side.publish("a", instances([3]));
    side.now = side.now + 1;
    let kinds: Vec<&str> = side
        .poll()
        .iter()
        .filter(|(index, _)| *index == 0)
        .map(|(_, message)| {
            if matches!(message, Message::Digest(_)) {
                "digest"
            } else {
                "sync"
            }
        })
        .collect();
    assert_eq!(
        kinds,
        ["sync", "digest"],
        "what still waits for its window goes before it"
    );
}

#[test]
fn owner_and_replica_count_the_same_publications_in_each_bucket() {
    let (mut owner, mut holder) = (Side::linked(), Side::linked());
    for round in 0..20u16 {
        owner.publish(&format!("c{}", round % 7), instances([round]));
        if round % 5 == 4 {
            owner.disconnect(&format!("c{}", round % 7));
        }
        owner.now = owner.now + limits::VERIFY_MILLIS;
        // Deliver the messages to the holder, which knows the owner as `OTHER`.
        for (_, message) in owner.poll().into_iter().filter(|(index, _)| *index == 0) {
            match message {
                Message::Sync { number, states } => {
                    for state in &states {
                        let version = Version {
                            node: OTHER.node,
                            ..state.version
                        };
                        holder.learn(&PublicationState {
                            owner: OTHER,
                            version,
                            ..PublicationState::clone(state)
                        });
                    }
                    owner.taken(0, number);
                }
                Message::Digest(digest) => {
                    let held: Vec<u32> = holder
                        .held(OTHER)
                        .iter()
                        .map(|bucket| bucket.count)
                        .collect();
                    let reported: Vec<u32> =
                        digest.buckets.iter().map(|bucket| bucket.count).collect();
                    assert_eq!(held, reported, "round {round}");
                }
                _ => {}
            }
        }
    }
}

#[test]
fn the_answer_to_an_older_digest_is_ignored() {
    let mut side = Side::linked();
    side.publish("a", instances([1]));
    side.now = side.now + limits::VERIFY_MILLIS;
    let number = digest_to(&mut side, 0).number;
    let bucket = digest::bucket(&of("a"));
    let contents = |side: &mut Side, number, differ: &[u8]| {
        let now = side.now;
        side.member(0).progress.compared(now, number, differ);
        side.poll()
            .into_iter()
            .find_map(|(_, message)| match message {
                Message::Contents { buckets, .. } => Some(buckets),
                _ => None,
            })
    };
    assert_eq!(
        contents(&mut side, number - 1, &[bucket]),
        None,
        "of an older digest"
    );
    let buckets = contents(&mut side, number, &[bucket]).expect("the contents are sent");
    assert_eq!((buckets.len(), buckets[0].states.len()), (1, 1));
    assert_eq!(side.member(0).progress.verified, None);
    side.taken(0, 1);
    side.now = side.now + limits::REPAIR_MILLIS;
    let again = digest_to(&mut side, 0).number;
    assert_eq!(contents(&mut side, again, &[]), None);
    let now = side.now;
    assert_eq!(
        side.member(0).progress.verified,
        Some(now),
        "sooner than usual"
    );
}

fn contents(states: Vec<(PublicationId, Version, u64)>) -> impl Fn(&str) -> BucketContents {
    move |client| BucketContents {
        bucket: digest::bucket(&of(client)),
        states: states.clone(),
    }
}

#[test]
fn a_replica_that_its_owner_lacks_is_requested_and_not_removed() {
    let address = "10.0.0.1:1#true";
    let mut side = Side::linked();
    side.learn(&state_of("a", 5, OTHER, 1));
    side.learn(&state_of(address, 5, OTHER, 2));
    let mut nothing = [contents(vec![])("a"), contents(vec![])(address)];
    nothing.sort_by_key(|contents| contents.bucket);

    let wanted = side.find_wanted(OTHER, HybridTime(4), &nothing);
    assert_eq!(wanted, [], "they are newer than the contents");
    assert_eq!(side.counts().repaired_nothing, 1);

    let wanted = side.find_wanted(THIRD, HybridTime(9), &nothing);
    assert_eq!(wanted, [], "they are not the sender's");

    let mut wanted = side.find_wanted(OTHER, HybridTime(5), &nothing);
    wanted.sort();
    let version = Some(state_of(address, 5, OTHER, 2).version);
    assert_eq!(
        wanted,
        [(of(address), version), (of("a"), version)],
        "the sender knows what became of them"
    );
    assert_eq!(side.expire(), [], "they stay until it has said that");
}

/// Regression: the scan of an empty bucket ran on into the next bucket, so a repair removed correct
/// publications.
#[test]
fn a_bucket_has_its_own_clients_only() {
    let mut side = Side::linked();
    for client in 0..20 {
        side.learn(&state_of(&format!("c{client}"), 5, OTHER, 1));
    }
    let mut found = 0;
    for bucket in 0..=255 {
        let nothing = [BucketContents {
            bucket,
            states: Vec::new(),
        }];
        let gone = side.find_wanted(OTHER, HybridTime(9), &nothing);
        assert!(
            gone.iter().all(|(id, _)| digest::bucket(id) == bucket),
            "bucket {bucket}: {gone:?}"
        );
        found += gone.len();
    }
    assert_eq!(found, 20);
}

#[test]
fn a_differing_state_is_requested_unless_the_local_one_is_newer() {
    let mut side = Side::linked();
    let version = |time| Version {
        time: SteadyTime(time),
        heard: HybridTime(time),
        node: OTHER.node,
    };
    side.learn(&state_of("a", 5, OTHER, 1));
    let hash = digest::fingerprint(&state_of("a", 5, OTHER, 1));
    let mut wanted = |reported: (u64, u64)| {
        let contents = contents(vec![(of("a"), version(reported.0), reported.1)])("a");
        side.find_wanted(OTHER, HybridTime(9), &[contents])
    };
    assert_eq!(wanted((5, hash)), []);
    assert_eq!(
        wanted((5, hash ^ 1)),
        [(of("a"), Some(version(5)))],
        "the same version, and something else"
    );
    assert_eq!(wanted((6, hash)), [(of("a"), Some(version(5)))]);
    assert_eq!(wanted((4, hash)), [], "this node knows better");
    assert_eq!(side.sent(0), [(1, vec![shown("a", &[1])])], "and says so");
    let unknown = contents(vec![(of("b"), version(5), 1)])("b");
    let wanted = side.find_wanted(OTHER, HybridTime(9), &[unknown]);
    assert_eq!(wanted, [(of("b"), None)]);
}

#[test]
fn a_request_for_a_forgotten_publication_gets_a_slightly_newer_tombstone() {
    let mut side = Side::linked();
    let theirs = Version {
        time: SteadyTime(7),
        heard: HybridTime(7),
        node: OTHER.node,
    };
    side.distro.send_requested(
        side.now,
        &mut side.members,
        OTHER.node,
        vec![(of("a"), Some(theirs)), (of("b"), None)],
    );
    assert_eq!(side.sent(0), [(1, vec![shown("a", &[])])]);
    assert_eq!(
        side.learn(&state_of("a", 8, THIRD, 1)),
        StateComparison::Newer,
        "whoever heard it later wins"
    );
}
