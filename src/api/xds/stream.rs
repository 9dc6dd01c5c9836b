//! The loop of an xDS stream: answers requests, and sends changes. Both variants of the protocol
//! use it.

use std::pin::Pin;

use futures_util::{Stream, stream};
use prost::Message;
use roster_ops::watch::StreamGuard;
use tonic::{Status, Streaming};
use tracing::{Instrument, Span};

use crate::xds::{client::XdsClient, subscription::TooManyNamesError};

/// A variant of the protocol, with the subscriptions of its client.
pub(super) trait XdsVariant: Send + 'static {
    /// What the client sends.
    type Request: Send + 'static;
    /// What it gets.
    type Response: Message + 'static;

    /// The state of the stream that both variants share: the client's principal, subscriptions and
    /// watches.
    fn client(&mut self) -> &mut XdsClient;

    /// Applies a request of the client to its subscriptions.
    fn handle_request(&mut self, request: Self::Request) -> Result<(), TooManyNamesError>;

    /// The next response, if one is due.
    fn response(&mut self) -> Option<Self::Response>;
}

/// The responses of one stream.
pub(super) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Turns an xDS client's requests into the stream of responses, which also carries later changes of
/// its services. Yields an error status if the client's login ends, it subscribes to too many
/// names, or its memory budget is used up. `open` counts the stream against its quota until the
/// stream is dropped.
pub(super) fn respond<F: XdsVariant>(
    variant: F,
    requests: Streaming<F::Request>,
    open: StreamGuard,
) -> ResponseStream<F::Response> {
    // The stream outlives its call, and keeps the span that names the connection.
    let span = Span::current();

    Box::pin(stream::unfold(
        (variant, requests, open),
        move |(mut variant, mut requests, open)| {
            let step = async {
                let response = next_while_logged_in(&mut variant, &mut requests).await?;
                Some((response, (variant, requests, open)))
            };
            step.instrument(span.clone())
        },
    ))
}

/// Like [`next`], but yields an error as soon as the client's login ends.
async fn next_while_logged_in<F: XdsVariant>(
    variant: &mut F,
    requests: &mut Streaming<F::Request>,
) -> Option<Result<F::Response, Status>> {
    let principal = variant.client().principal.clone();
    match principal.while_logged_in(next(variant, requests)).await {
        Some(response) => response,
        None => Some(Err(Status::unauthenticated(
            "the credentials are no longer valid; log in again",
        ))),
    }
}

/// Handles requests and changes of services until a response is due. `None` when the client ends
/// the stream.
async fn next<F: XdsVariant>(
    variant: &mut F,
    requests: &mut Streaming<F::Request>,
) -> Option<Result<F::Response, Status>> {
    loop {
        let response = variant.response();
        let response_bytes = response.as_ref().map_or(0, Message::encoded_len);
        if let Err(rejection) = variant.client().charge(response_bytes) {
            return Some(Err(rejection));
        }
        if let Some(response) = response {
            return Some(Ok(response));
        }

        tokio::select! {
            biased;
            request = requests.message() => match request {
                Ok(Some(request)) => if let Err(error) = variant.handle_request(request) {
                    return Some(Err(Status::resource_exhausted(error.to_string())));
                },
                Ok(None) => return None,
                Err(status) => return Some(Err(status)),
            },
            () = variant.client().changed() => {}
        }
    }
}
