//! Keeps many harmless requests open on one HTTP/2 connection.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    Request, Response,
    body::{Frame, Incoming},
    client::conn::http2::{Builder, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{net::TcpStream, task::JoinSet};

pub const FORM: &str = "application/x-www-form-urlencoded";

/// A request that a [`Flood`] repeats.
#[derive(Clone, Debug)]
pub struct OpenRequest {
    pub method: &'static str,
    pub path: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
    /// Whether the body ends.
    pub is_complete: bool,
}

impl OpenRequest {
    /// The beginning of a login, without its password.
    pub fn unfinished_login() -> Self {
        Self {
            method: "POST",
            path: "/nacos/v1/auth/users/login".to_owned(),
            headers: vec![("content-type", FORM.to_owned())],
            body: "username=ann".into(),
            is_complete: false,
        }
    }

    /// A long poll for a config that does not exist.
    pub fn long_poll(token: &str) -> Self {
        Self {
            method: "POST",
            path: "/nacos/v1/cs/configs/listener".to_owned(),
            headers: vec![
                ("content-type", FORM.to_owned()),
                ("accesstoken", token.to_owned()),
                ("long-pulling-timeout", "120000".to_owned()),
            ],
            body: "Listening-Configs=absent%02g%02%01".into(),
            is_complete: true,
        }
    }

    /// A GET.
    pub fn get(path: &str, token: &str) -> Self {
        Self {
            method: "GET",
            path: path.to_owned(),
            headers: vec![("accesstoken", token.to_owned())],
            body: Bytes::new(),
            is_complete: true,
        }
    }
}

/// A connection that reads no response body. It ends when dropped.
pub struct Flood {
    sender: SendRequest<UnsyncBoxBody<Bytes, Infallible>>,
    pending: JoinSet<Option<Response<Incoming>>>,
    _driver: JoinSet<hyper::Result<()>>,
}

impl Flood {
    /// Connects to a port of this machine.
    pub async fn connect(port: u16) -> Self {
        Self::with_window(port, 0).await
    }

    /// The same, where the node may send `bytes` of each response.
    pub async fn with_window(port: u16, bytes: u32) -> Self {
        let socket = TcpStream::connect(("127.0.0.1", port)).await;
        let socket = socket.expect("the node accepts");
        socket.set_nodelay(true).expect("is set");
        let socket = TokioIo::new(socket);
        let mut builder = Builder::new(TokioExecutor::new());
        let handshake = builder.initial_stream_window_size(bytes).handshake(socket);
        let (sender, connection) = handshake.await.expect("it needs no answer");
        Self {
            sender,
            pending: JoinSet::new(),
            _driver: JoinSet::from_iter([connection]),
        }
    }

    /// Connects, and sends `count` copies of a request.
    pub async fn of(port: u16, request: &OpenRequest, count: usize) -> Self {
        let mut flood = Self::connect(port).await;
        for _ in 0..count {
            flood.send(request);
        }
        flood
    }

    /// Sends a request, without waiting for its response.
    pub fn send(&mut self, request: &OpenRequest) {
        let mut head = Request::builder()
            .method(request.method)
            .uri(format!("http://127.0.0.1{}", request.path));
        for (name, value) in &request.headers {
            head = head.header(*name, value);
        }

        let data = Some(request.body.clone()).filter(|body| !body.is_empty());
        let frames = stream::iter(data.map(|data| Ok(Frame::data(data))));
        let rest = stream::pending().take(usize::from(!request.is_complete));
        let body = UnsyncBoxBody::new(StreamBody::new(frames.chain(rest)));
        let response = self
            .sender
            .send_request(head.body(body).expect("a request"));
        self.pending.spawn(async { response.await.ok() });
    }

    /// The next response that begins. `None` if the node has closed the connection instead.
    pub async fn next_response(&mut self) -> Option<Response<Incoming>> {
        let next = self.pending.join_next().await.expect("a request is open");
        next.expect("no panic")
    }

    /// Whether the node has closed the connection.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}
