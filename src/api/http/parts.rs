//! A JSON response that is sent in parts, so that a long instance list is not copied for each
//! reader.

use std::{
    collections::VecDeque,
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::{Body, Bytes, HttpBody},
    response::Response,
};
use hyper::body::{Frame, SizeHint};
use roster_wire::envelope::COPIED_LIST_BYTES;

use crate::http::json_bytes;

/// A response whose JSON is the concatenation of `parts`. Only short JSON is copied.
pub(crate) fn json_parts<const N: usize>(parts: [Bytes; N]) -> Response {
    if parts.iter().all(|part| part.len() <= COPIED_LIST_BYTES) {
        return json_bytes(parts.concat());
    }
    let frames = parts.into_iter().filter(|part| !part.is_empty()).collect();
    json_bytes(Body::new(PartsBody { frames }))
}

/// The parts of a body that were not sent yet.
///
/// Unlike a stream, this body knows its length. The server needs the length for `Content-Length`,
/// and to charge the response to the memory budget.
struct PartsBody {
    frames: VecDeque<Bytes>,
}

impl HttpBody for PartsBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.frames.pop_front().map(Frame::data).map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.frames.iter().map(|part| part.len() as u64).sum())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt;

    use super::*;

    #[tokio::test]
    async fn only_a_short_list_is_copied_and_the_length_is_always_known() {
        for (length, is_shared) in [(COPIED_LIST_BYTES, false), (COPIED_LIST_BYTES + 1, true)] {
            let list = Bytes::from(vec![b' '; length]);
            let parts = ["[".into(), list.clone(), Bytes::new(), "]".into()];
            let body = json_parts(parts.clone()).into_body();
            assert_eq!(body.size_hint().exact(), Some(length as u64 + 2));

            let frames: Vec<Bytes> = body.into_data_stream().try_collect().await.expect("frames");
            assert_eq!(frames.concat(), parts.concat());
            let has_list = frames.iter().any(|frame| frame.as_ptr() == list.as_ptr());
            assert_eq!(has_list, is_shared);
        }
    }
}
