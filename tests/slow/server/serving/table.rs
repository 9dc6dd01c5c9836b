//! What each protocol must answer in each state. The cells are written by hand from these rules:
//!
//! 1. A failed read never becomes an empty answer, and streams catch up by themselves afterwards.
//! 2. A node that never had the data of its cluster, or is outside it, takes no client and
//!    acknowledges nothing.
//! 3. A node with unverified data moves its clients to a better node. If there is none, it goes on
//!    with its ephemeral instances.
//! 4. A node that is cut off may be the last one, so it serves all that it has. But it says
//!    "nothing" only to those who could not start otherwise.

use roster_engine::serving::{DataState, Fence};

use super::{
    requests::{
        Answer::{self, Empty, Error, Held, Right},
        Request,
    },
    states::{
        Name::{self, Ephemeral, Persistent, Unknown},
        Peer, State,
    },
    streams::{
        Reaction::{self, End, Follow, Hold},
        Stream,
    },
};

/// The states that must look the same to clients, in the order of the columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    Healthy,
    CutOff,
    Behind,
    /// Fenced, and no node is better.
    Unverified,
    /// Fenced, and another node serves.
    Inferior,
    Outside,
    Missing,
    Loading,
}

impl Column {
    pub fn of(state: State) -> Self {
        match state {
            State::Loading => Self::Loading,
            State::CutOff => Self::CutOff,
            State::Data(data, _) => match data {
                DataState::Missing => Self::Missing,
                DataState::CatchingUp => Self::Behind,
                DataState::Stale | DataState::Current => Self::Healthy,
            },
            State::Fenced(fence, peer) => match fence {
                Fence::Removed | Fence::RolledBack | Fence::WrongAddress | Fence::OtherGroup => {
                    Self::Outside
                }
                Fence::Diverged | Fence::StatesDiffer | Fence::Unreadable => match peer {
                    Peer::None => Self::Unverified,
                    Peer::Serving => Self::Inferior,
                },
            },
        }
    }

    /// The column for a request. Stale data may lack configs, like that of a node that is cut off.
    pub fn of_request(state: State, request: Request) -> Self {
        use Request::{GrpcConfig, GrpcListen, HttpConfig, LongPoll};

        match (state, request) {
            (State::Data(DataState::Stale, _), GrpcConfig | GrpcListen | HttpConfig | LongPoll) => {
                Self::CutOff
            }
            _ => Self::of(state),
        }
    }
}

/// The answers to a new request, for each name that it can ask about.
#[rustfmt::skip]
pub fn answers(request: Request) -> &'static [(Name, [Answer; 8])] {
    use Request::*;

    match request {
        //                Healthy CutOff Behind Unverified Inferior Outside Missing Loading
        Readiness => &[
            (Ephemeral,  [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
        ],
        GrpcServerCheck => &[
            (Ephemeral,  [Right,  Right, Error, Right,   Error,   Error,  Error,  Error]),
        ],
        GrpcConnect => &[
            (Ephemeral,  [Right,  Right, Error, Right,   Error,   Error,  Error,  Error]),
        ],
        // Clients that cannot move keep their instances at any node that is a member.
        GrpcRegister | SdkRegister | SdkBeat | ScriptRegister | ScriptBeat => &[
            (Ephemeral,  [Right,  Right, Right, Right,   Right,   Error,  Error,  Error]),
        ],

        //                Healthy CutOff Behind Unverified Inferior Outside Missing Loading
        GrpcQuery | GrpcSubscribe | SdkList | SdkSubscribe => &[
            (Ephemeral,  [Right,  Right, Error, Right,   Error,   Error,  Error,  Error]),
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Unknown,    [Empty,  Empty, Error, Error,   Error,   Error,  Error,  Error]),
        ],
        ScriptList | ScriptListV3 | AdminList | CatalogList | NativeList | Dns => &[
            (Ephemeral,  [Right,  Right, Error, Right,   Error,   Error,  Error,  Error]),
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Unknown,    [Empty,  Error, Error, Error,   Error,   Error,  Error,  Error]),
        ],
        Prometheus => &[
            (Ephemeral,  [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Unknown,    [Empty,  Error, Error, Error,   Error,   Error,  Error,  Error]),
        ],
        XdsEndpoints => &[
            (Ephemeral,  [Right,  Right, Error, Right,   Error,   Error,  Error,  Error]),
            (Persistent, [Right,  Right, Error, Held,    Error,   Error,  Error,  Error]),
            (Unknown,    [Empty,  Held,  Error, Held,    Error,   Error,  Error,  Error]),
        ],
        // A new watch is like the subscription of an SDK: it must be possible at the last node.
        GrpcWatch | HttpWatch => &[
            (Ephemeral,  [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Unknown,    [Empty,  Empty, Error, Error,   Error,   Error,  Error,  Error]),
        ],

        //                Healthy CutOff Behind Unverified Inferior Outside Missing Loading
        // Gateways delete their routes after an error, so an open connection gets old names.
        GrpcNames => &[
            (Ephemeral,  [Right,  Right, Right, Right,   Right,   Error,  Right,  Error]),
            (Persistent, [Right,  Right, Right, Right,   Right,   Error,  Right,  Error]),
        ],
        SdkNames | ScriptNames => &[
            (Ephemeral,  [Right,  Right, Error, Right,   Error,   Error,  Error,  Error]),
            (Persistent, [Right,  Right, Error, Right,   Error,   Error,  Error,  Error]),
        ],
        XdsClusters => &[
            (Ephemeral,  [Right,  Right, Error, Held,    Error,   Error,  Error,  Error]),
            (Persistent, [Right,  Right, Error, Held,    Error,   Error,  Error,  Error]),
        ],
        FuzzyWatch => &[
            (Ephemeral,  [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Unknown,    [Empty,  Held,  Error, Error,   Error,   Error,  Error,  Error]),
        ],

        //                Healthy CutOff Behind Unverified Inferior Outside Missing Loading
        GrpcConfig => &[
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Unknown,    [Empty,  Empty, Error, Error,   Error,   Error,  Error,  Error]),
        ],
        GrpcListen => &[
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Error]),
            (Unknown,    [Empty,  Held,  Error, Error,   Error,   Error,  Error,  Error]),
        ],
        // A loading node only lacks ephemeral instances.
        HttpConfig => &[
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Right]),
            (Unknown,    [Empty,  Empty, Error, Error,   Error,   Error,  Error,  Empty]),
        ],
        LongPoll => &[
            (Persistent, [Right,  Right, Error, Error,   Error,   Error,  Error,  Right]),
            (Unknown,    [Empty,  Held,  Error, Error,   Error,   Error,  Error,  Empty]),
        ],
    }
}

/// What an open stream does when its data changes in a state, for each name that it can follow.
#[rustfmt::skip]
pub fn reactions(stream: Stream) -> &'static [(Name, [Reaction; 7])] {
    use Stream::*;

    match stream {
        //                Healthy CutOff  Behind  Unverified Inferior Outside Missing
        GrpcSubscription | XdsEndpoints | XdsDeltaEndpoints | XdsClusters => &[
            (Ephemeral,  [Follow, Follow, Hold,   Follow,  End,     End,    Hold]),
            (Persistent, [Follow, Follow, Hold,   Hold,    End,     End,    Hold]),
        ],
        // There is no connection to end. The next poll fails, and moves the client.
        UdpPush => &[
            (Ephemeral,  [Follow, Follow, Hold,   Follow,  Hold,    Hold,   Hold]),
            (Persistent, [Follow, Follow, Hold,   Hold,    Hold,    Hold,   Hold]),
        ],
        GrpcWatch | HttpWatch => &[
            (Ephemeral,  [Follow, Follow, Hold,   Follow,  End,     End,    End]),
            (Persistent, [Follow, Follow, Hold,   Hold,    End,     End,    End]),
        ],
        // A new name takes nothing away from the client.
        FuzzyWatch => &[
            (Ephemeral,  [Follow, Follow, Hold,   Follow,  End,     End,    Hold]),
            (Persistent, [Follow, Follow, Hold,   Follow,  End,     End,    Hold]),
        ],
        GrpcListener => &[
            (Persistent, [Follow, Follow, Hold,   Hold,    End,     End,    Hold]),
        ],
        LongPoll => &[
            (Persistent, [Follow, Follow, End,    End,     End,     End,    End]),
        ],
    }
}
