//! Each state of a node, crossed with each protocol: a node that does not know never answers
//! "nothing".
//!
//! - `table.rs`: what must happen.
//! - `states.rs`: a node, its data, and the states into which it is put.
//! - `requests.rs`: new requests.
//! - `streams.rs`: streams that were open before.

mod requests;
mod states;
mod streams;
mod table;

use futures_util::{StreamExt, future::join_all, stream};
use roster_engine::serving::DataState;
use strum::VariantArray;

use self::{
    requests::{Answer, Caller, Request},
    states::{EPHEMERAL, Fixture, NEW, Name, OLD, Peer, State},
    streams::{Follower, Reaction, Stream},
    table::Column,
};

/// How many states are checked at a time. One waits for its node while the other one works. More
/// would delay the requests until the nodes have moved their clients.
const CONCURRENT_STATES: usize = 2;

#[tokio::test]
async fn each_protocol_answers_as_the_table_says_in_each_state() {
    let checks = stream::iter(State::all()).map(async |state| {
        let differences = check_state(state).await.into_iter();
        Vec::from_iter(differences.map(|difference| format!("{state:?}: {difference}")))
    });
    let differences = checks.buffer_unordered(CONCURRENT_STATES).concat().await;

    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Puts a node into a state, changes its data, and ends the state. Returns the cells that differ
/// from the table.
async fn check_state(state: State) -> Vec<String> {
    let column = Column::of(state);
    let fixture = Fixture::start(state).await;
    let caller = Caller::connect(&fixture).await;

    let mut followers = Vec::new();
    for &stream in Stream::VARIANTS {
        for (name, row) in table::reactions(stream) {
            // A node has no streams from before it has loaded.
            if let Some(&reaction) = row.get(column as usize) {
                let follower = Follower::open(&fixture.node, stream, name.text()).await;
                followers.push((follower, reaction));
            }
        }
    }

    fixture.enter();
    if column == Column::Outside {
        // Until the node has closed this connection, it answers a request for names there.
        caller.wait_until_closed().await;
    }
    fixture.change();

    let cells = Request::VARIANTS.iter().flat_map(|&request| {
        let column = Column::of_request(state, request);
        let rows = table::answers(request).iter();
        rows.map(move |(name, row)| (request, name.text(), row[column as usize]))
    });
    let mut differences = check_answers(&caller, cells).await;
    differences.extend(check_streams(&fixture, &followers).await);

    fixture.stop().await;
    differences
}

/// Sends all requests at once, and returns those whose answer is not the expected one.
async fn check_answers(
    caller: &Caller<'_>,
    cells: impl Iterator<Item = (Request, &str, Answer)>,
) -> Vec<String> {
    let checks = cells.map(async |(request, name, expected)| {
        let answer = caller.ask(request, name).await;
        (answer != expected).then(|| format!("{request:?} of {name}: {answer:?}, not {expected:?}"))
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// Checks how the streams react to the state and to its end. Returns those that react wrongly.
async fn check_streams(fixture: &Fixture, followers: &[(Follower, Reaction)]) -> Vec<String> {
    let reactions = followers
        .iter()
        .map(async |(follower, reaction)| match reaction {
            Reaction::Follow => follower.receives(NEW).await,
            Reaction::End => follower.ends().await,
            Reaction::Hold => true,
        });
    let have_reacted = join_all(reactions).await;

    // A stream that must withhold the change would have sent it by now, because it has had as much
    // time as the other streams and the requests.
    let during = Vec::from_iter(followers.iter().map(|(follower, _)| follower.latest()));
    fixture.leave();

    let checks = followers.iter().zip(have_reacted).zip(during);
    let checks = checks.map(async |(((follower, reaction), has_reacted), during)| {
        let is_right = match reaction {
            Reaction::Follow | Reaction::End => has_reacted,
            Reaction::Hold => during == OLD && follower.receives(NEW).await,
        };
        (!is_right || follower.was_emptied())
            .then(|| format!("{follower} must {reaction:?}, and had {during:?} in the state"))
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// The service whose only instance times out.
const SILENT: &str = "silent";

/// Lets the instance of [`SILENT`] become unhealthy and then expire, as if its heartbeats went to
/// another node. These are the shortest timeouts that a node accepts.
async fn time_out(fixture: &Fixture) {
    let timeouts = "&metadata=preserved.heart.beat.interval%3D500,\
                    preserved.heart.beat.timeout%3D1000,preserved.ip.delete.timeout%3D5000";
    fixture.node.instance("POST", SILENT, 1, timeouts).await;

    fixture.wait_until_empty(SILENT).await;
}

#[tokio::test]
async fn a_cut_off_node_answers_for_timed_out_instances_as_for_an_unknown_name() {
    let fixture = Fixture::start(State::CutOff).await;
    let caller = Caller::connect(&fixture).await;
    fixture.enter();
    time_out(&fixture).await;

    let cells = Request::VARIANTS.iter().filter_map(|&request| {
        let rows = table::answers(request);
        let (_, row) = rows.iter().find(|(name, _)| *name == Name::Unknown)?;
        Some((request, SILENT, row[Column::CutOff as usize]))
    });
    let differences = check_answers(&caller, cells).await;

    assert!(differences.is_empty(), "{}", differences.join("\n"));
    fixture.stop().await;
}

#[tokio::test]
async fn streams_lose_timed_out_instances_only_after_the_cut() {
    let fixture = Fixture::start(State::CutOff).await;
    fixture.node.instance("POST", SILENT, 1, "").await;

    let mut pairs = Vec::new();
    for &stream in Stream::VARIANTS
        .iter()
        .filter(|stream| stream.can_lose_instances())
    {
        let silent = Follower::open(&fixture.node, stream, SILENT).await;
        let control = Follower::open(&fixture.node, stream, EPHEMERAL).await;
        pairs.push((silent, control));
    }

    // The change comes after the timeout, so an empty list would have been sent before it.
    fixture.enter();
    time_out(&fixture).await;
    fixture.change();
    for (_, control) in &pairs {
        assert!(control.receives(NEW).await, "{control}");
    }
    for (silent, _) in &pairs {
        assert!(!silent.was_emptied(), "{silent}");
    }

    fixture.leave();
    for (silent, _) in &pairs {
        assert!(silent.receives(&[]).await, "{silent}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_restored_node_answers_all_that_it_knows_but_never_with_an_empty_list() {
    use Request::{
        FuzzyWatch, GrpcConfig, GrpcListen, HttpConfig, LongPoll, XdsClusters, XdsEndpoints,
    };

    let fixture = Fixture::start(State::Data(DataState::Current, Peer::None)).await;
    let caller = Caller::connect(&fixture).await;
    fixture.report_restore();
    fixture.change();

    let cells = Request::VARIANTS.iter().flat_map(|&request| {
        table::answers(request).iter().map(move |(name, row)| {
            let expected = match (request, row[Column::Healthy as usize]) {
                // A backup has all configs.
                (GrpcConfig | GrpcListen | HttpConfig | LongPoll, healthy) => healthy,
                (XdsClusters, _) | (XdsEndpoints | FuzzyWatch, Answer::Empty) => Answer::Held,
                (_, Answer::Empty) => Answer::Error,
                (_, healthy) => healthy,
            };
            (request, name.text(), expected)
        })
    });
    let differences = check_answers(&caller, cells).await;

    assert!(differences.is_empty(), "{}", differences.join("\n"));
    fixture.stop().await;
}

#[tokio::test]
async fn streams_of_a_restored_node_get_an_empty_list_only_after_a_lease() {
    const LEAVING: &str = "leaving";

    let fixture = Fixture::start_with_short_leases().await;
    fixture.node.instance("POST", LEAVING, 1, "").await;

    let mut pairs = Vec::new();
    for &stream in Stream::VARIANTS {
        if stream.can_lose_instances() {
            let leaving = Follower::open(&fixture.node, stream, LEAVING).await;
            let control = Follower::open(&fixture.node, stream, EPHEMERAL).await;
            pairs.push((leaving, control));
        }
    }

    // The change comes after the deregistration, so an empty list would have been sent before it.
    fixture.report_restore();
    fixture.node.instance("DELETE", LEAVING, 1, "").await;
    fixture.change();
    for (_, control) in &pairs {
        assert!(control.receives(NEW).await, "{control}");
    }
    for (leaving, _) in &pairs {
        assert!(!leaving.was_emptied(), "{leaving}");
    }

    for (leaving, _) in &pairs {
        assert!(leaving.receives(&[]).await, "{leaving}");
    }
    fixture.stop().await;
}
