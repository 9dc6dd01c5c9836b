//! One stream: answers requests, and sends changes. Both forms of the protocol work in this way.

use std::pin::Pin;

use futures_core::Stream;
use futures_util::stream;
use tonic::{Status, Streaming};

use crate::api::xds::{Open, client::Client, subscription::TooManyNamesError};

/// A form of the protocol, with what its client asked for.
pub(super) trait Form: Send + 'static {
    /// What the client sends.
    type Request: Send + 'static;
    /// What it gets.
    type Response: Send + 'static;

    fn client(&mut self) -> &mut Client;

    fn take(&mut self, request: Self::Request) -> Result<(), TooManyNamesError>;

    /// The next response, if one is due.
    fn response(&mut self) -> Option<Self::Response>;
}

/// The responses of one stream.
pub(super) type Responses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Answers requests until the client ends the stream, or its login ends.
pub(super) fn respond<F: Form>(form: F, requests: Streaming<F::Request>, open: Open) -> Responses<F::Response> {
    Box::pin(stream::unfold((form, requests, open), |(mut form, mut requests, open)| async {
        let principal = form.client().principal.clone();
        let response = tokio::select! {
            biased;
            () = principal.revoked() => Err(Status::unauthenticated("the login has ended; log in again")),
            response = next(&mut form, &mut requests) => response?,
        };
        Some((response, (form, requests, open)))
    }))
}

async fn next<F: Form>(form: &mut F, requests: &mut Streaming<F::Request>) -> Option<Result<F::Response, Status>> {
    loop {
        if let Some(response) = form.response() {
            return Some(Ok(response));
        }
        tokio::select! {
            biased;
            request = requests.message() => match request {
                Ok(Some(request)) => if let Err(error) = form.take(request) {
                    return Some(Err(Status::resource_exhausted(error.to_string())));
                },
                Ok(None) | Err(_) => return None,
            },
            () = form.client().changed() => {}
        }
    }
}

/// Notes in the log that a client refused a response.
pub(super) fn note_refusal(type_url: &str, error: Option<&str>) {
    if let Some(error) = error {
        tracing::warn!(kind = type_url, error, "an xDS client refused resources; it keeps the old ones");
    }
}
