//! What the debug log says about pushes, over a stream or over UDP.

use roster_engine::push::{Push, PushContent};

use crate::Quoted;

/// Logs what became of a push, such as `sent`. It names the service or the config, but has no
/// content.
pub fn log_push(push: &Push, outcome: &'static str) {
    tracing::debug!(
        client = %Quoted(&push.client),
        push = push.number.0,
        about = %Quoted(&subject(&push.content)),
        udp = push.client.is_address(),
        retry = push.is_retry,
        "push {outcome}"
    );
}

/// What a push is about.
fn subject(content: &PushContent) -> String {
    match content {
        PushContent::List { service, .. } => format!("service {service}"),
        PushContent::Config { key, .. } => format!("config {key}"),
        PushContent::Names(_) => "fuzzy watch".to_owned(),
    }
}
