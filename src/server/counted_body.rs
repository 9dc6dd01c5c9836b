//! Counts a response in the memory of its connection, until its last byte is written.
//!
//! hyper drops a body as soon as its frames are in a buffer. So each frame counts itself.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::Buf;
use hyper::body::{Frame, SizeHint};
use roster_runtime::connection::OpenGuard;

/// The body of a response, with the guards that count it.
pub(super) struct CountedBody {
    body: Body,
    request: Option<OpenGuard>,
    stream: Option<OpenGuard>,
    /// So many of its bytes are counted in a cache instead.
    shared_bytes: usize,
}

/// The data of a frame, with the guard that counts it.
pub(super) struct CountedData {
    data: Bytes,
    _unsent: Option<OpenGuard>,
}

impl CountedBody {
    /// A body that is not counted.
    pub(super) fn free(body: Body) -> Self {
        Self {
            body,
            request: None,
            stream: None,
            shared_bytes: 0,
        }
    }

    /// The complete response to a `request`.
    pub(super) fn response(body: Body, request: OpenGuard) -> Self {
        Self {
            request: Some(request),
            ..Self::free(body)
        }
    }

    /// The same, without counting the `shared_bytes`.
    pub(super) fn sharing(self, shared_bytes: usize) -> Self {
        Self {
            shared_bytes,
            ..self
        }
    }

    /// The `stream` that a `request` has opened.
    pub(super) fn stream(body: Body, request: OpenGuard, stream: OpenGuard) -> Self {
        Self {
            stream: Some(stream),
            ..Self::response(body, request)
        }
    }
}

impl HttpBody for CountedBody {
    type Data = CountedData;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<CountedData>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context)?);
        let frame_bytes = frame
            .as_ref()
            .and_then(Frame::data_ref)
            .map_or(0, Bytes::len);
        let shared = self.shared_bytes.min(frame_bytes);
        self.shared_bytes -= shared;

        let guard = self.stream.as_ref().or(self.request.as_ref());
        let count = |data| CountedData {
            _unsent: guard.map(|guard| guard.unsent(frame_bytes - shared)),
            data,
        };
        Poll::Ready(frame.map(|frame| Ok(frame.map_data(count))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Buf for CountedData {
    fn remaining(&self) -> usize {
        self.data.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.data
    }

    fn advance(&mut self, bytes: usize) {
        self.data.advance(bytes);
    }
}
