//! Cases with very large messages, and clients of other modules.

use prost::Message;
use roster_wire::proto::Payload;

use super::{
    compare::Differences,
    errors::{Case, Connections},
    registered::answered,
};
use crate::server::support::{Session, payload};

/// A health check with the number of bytes in the name of the case.
pub async fn size(connections: &Connections, case: &Case) -> Differences {
    let number = case
        .name
        .split_whitespace()
        .find_map(|word| word.parse().ok());
    let ours = connections
        .main
        .client
        .unary(health_check_of(number.expect("a size")))
        .await;
    let mut differences = answered(case, &ours);
    differences
        .health_check(case, &connections.main.client)
        .await;
    differences
}

fn health_check_of(size: usize) -> Payload {
    let mut filler = size - 100;
    loop {
        let request = payload(
            "HealthCheckRequest",
            format!(r#"{{"filler":"{}"}}"#, "x".repeat(filler)),
        );
        match request.encoded_len() {
            encoded if encoded == size => return request,
            encoded => filler = filler + size - encoded,
        }
    }
}

/// A request of a client with the label of another module.
pub async fn labelless(connections: &mut Connections, case: &Case) -> Differences {
    if connections.labelless.is_none() {
        let setup = r#"{"clientVersion":"x","labels":{"source":"sdk","module":"config"},"abilityTable":{}}"#;
        connections.labelless = Some(Session::connect_as(&connections.node, setup).await);
    }
    let session = connections.labelless.as_ref().expect("just made");
    let ours = session
        .client
        .call(case.kind(), case.body().expect("a body"))
        .await;
    answered(case, &ours)
}
