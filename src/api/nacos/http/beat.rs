//! Heartbeats of instances that were registered over HTTP.

use roster_engine::{
    node::{Beat, Input, Reply, WriteOperation},
    serving::Clients,
};
use roster_model::{ClientId, Switches};
use roster_wire as wire;
use roster_wire::FullBeat;
use serde::Serialize;

use super::{
    instance,
    param::{
        CLUSTER, ENABLED, EPHEMERAL, GROUP, HEALTHY, IP, METADATA, NAMESPACE, PORT, SERVICE, WEIGHT,
    },
    prelude::*,
};
use crate::http::caller::is_sdk;

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Put, "/v1/ns/instance/beat", V1, &BEAT),
    Route::nacos(Put, "/v2/ns/instance/beat", V2, &BEAT),
];

const BEAT_BODY: Param = Param::json(
    "beat",
    "{\"ip\":\"10.0.0.1\",\"port\":8080,\"cluster\":\"DEFAULT\",\"weight\":1.0,\"metadata\":{\"\
     zone\":\"a\"}}",
    "The instance. It is registered if it is unknown; otherwise only its address is used. Without \
     `beat`, the request must have `ip` and `port`.",
);

const BEAT: Operation = Operation::new(OperationId::BeatInstance, beat).params(&[
    Param {
        example: "DEFAULT_GROUP@@orders",
        ..SERVICE
    },
    NAMESPACE,
    GROUP,
    BEAT_BODY,
    Param {
        required: false,
        ..IP
    },
    Param {
        required: false,
        ..PORT
    },
]);

const HEART_BEAT: Param = Param::boolean(
    "heartBeat",
    "false",
    "With `true`, the request is a heartbeat: it registers nothing, and uses only service, \
     address and `ephemeral`.",
);

pub(super) const REGISTER_OR_BEAT: Operation =
    Operation::new(OperationId::RegisterOrBeatInstance, register_or_beat)
        .params(&[
            SERVICE, IP, PORT, NAMESPACE, GROUP, CLUSTER, WEIGHT, HEALTHY, ENABLED, EPHEMERAL,
            METADATA, HEART_BEAT,
        ])
        .faults(&[503, 504]);

/// Result codes of heartbeats (Nacos `NamingResponseCode`).
const BEAT_OK: u32 = 10_200;
const BEAT_UNKNOWN: u32 = 20_404;

/// Registers an instance, or with `heartBeat=true` only records its heartbeat, because the v3 API
/// has no separate operation for that. The heartbeat of an unknown instance is an error, and
/// registers nothing.
fn register_or_beat(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    if !call.flag("heartBeat", false)? {
        return instance::register(call);
    }
    let service = call.service()?;
    let (ip, port) = call.address()?;
    let input = Input::write(
        ClientId::address(ip, port),
        service,
        WriteOperation::Beat(None),
    );
    let answer = |reply| match beat_outcome(&reply) {
        Beat::Alive { .. } => Ok(NacosAnswer::Done),
        Beat::Unknown => Err(NacosError::UnknownInstance),
    };
    Ok(NextStep::Write(Box::new(input), Box::new(answer)))
}

/// Handles a heartbeat of the v1 or v2 API. An unknown instance is registered if the parameter
/// `beat` describes it. Otherwise, and if the address is missing, the response has the code that
/// makes the client register again.
fn beat(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let service = call.grouped_service()?;
    let switches = call.api.switches();
    let full_beat = match call.given("beat") {
        Some(json) => wire::decode_beat(json.as_bytes(), call.metadata_limit())
            .map_err(NacosError::validation)?,
        None => None,
    };

    // A full heartbeat has its address inside, and a light one in the parameters.
    let client = match &full_beat {
        Some(FullBeat { ip, port, .. }) => ClientId::address(ip, *port),
        None => match call.address() {
            Ok((ip, port)) => ClientId::address(ip, port),
            // A heartbeat without an address is answered like one of an unknown instance.
            Err(NacosError::Missing { .. }) => {
                call.authorize(service)?;
                return Ok(beat_response(Beat::Unknown, &switches).into());
            }
            Err(error) => return Err(error),
        },
    };

    // A known instance needs only its address, so an error in the rest is kept for later.
    let (instance, instance_error) = match full_beat.map(|beat| beat.instance) {
        Some(Ok(instance)) => (Some(Box::new(instance)), None),
        Some(Err(error)) => (None, Some(error)),
        None => (None, None),
    };

    let input = Input::write(client, service, WriteOperation::Beat(instance));
    Ok(NextStep::Write(
        Box::new(input),
        Box::new(move |reply| {
            let outcome = beat_outcome(&reply);
            // An invalid instance is an error only if it has to be registered.
            if let Beat::Unknown = outcome
                && let Some(error) = instance_error
            {
                return Err(NacosError::validation(error));
            }
            Ok(beat_response(outcome, &switches))
        }),
    ))
}

/// The [`Input::BeatServed`] for a write, if it is the heartbeat of an SDK and this node does not
/// keep its clients. Other senders, such as scripts, may not try another node after an error.
pub(super) fn served_while_evacuating(call: &NacosCall<'_>, input: &Input) -> Option<Box<Input>> {
    if let Input::Write(write) = input
        && let WriteOperation::Beat(_) = write.what
        && is_sdk(call.context.agent())
        && call.api.policy().clients != Clients::Accept
    {
        return Some(Box::new(Input::BeatServed {
            client: write.client.clone(),
            service: write.service.clone(),
        }));
    }
    None
}

/// Fails with status 503 if the sender of an applied heartbeat should try another node. The error
/// never hides that the instance is unknown.
pub(super) fn redirect(
    call: &NacosCall<'_>,
    served: Input,
    reply: &Reply,
) -> Result<(), NacosError> {
    if let Beat::Alive { .. } = beat_outcome(reply)
        && let Reply::TryAnotherNode = call.api.connections.runtime().handle(served)?
    {
        return Err(NacosError::unavailable(
            "this node may be behind its cluster; repeat the heartbeat at another node".into(),
        ));
    }
    Ok(())
}

/// Extracts the outcome of a heartbeat from the engine's reply. Any other reply counts as an
/// unknown instance.
fn beat_outcome(reply: &Reply) -> Beat {
    match reply {
        Reply::Beat(beat) => *beat,
        // Another node may answer anything. The client then registers again, which is always right.
        _ => Beat::Unknown,
    }
}

/// The response to a heartbeat: whether the instance is known, and the interval until the next
/// heartbeat.
fn beat_response(beat: Beat, switches: &Switches) -> NacosAnswer {
    let (code, interval) = match beat {
        Beat::Alive { interval } => (BEAT_OK, interval),
        Beat::Unknown => (BEAT_UNKNOWN, switches.client_beat()),
    };
    NacosAnswer::bare(&BeatResponse {
        client_beat_interval: interval,
        code,
        light_beat_enabled: switches.takes_light_beats(),
    })
}

/// Body of the response to a heartbeat.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BeatResponse {
    client_beat_interval: u64,
    code: u32,
    light_beat_enabled: bool,
}
