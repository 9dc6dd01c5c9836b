//! A caller with one HTTP/1.1 connection that is kept open, and one request at a time.
//!
//! A call fails when its timeout is over or the status is not 200. Calls are never repeated,
//! because that would hide errors. After a failed call the next one opens a new connection.

pub(crate) mod instance_cycle;
pub(crate) mod message;

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, StatusCode,
    body::Incoming,
    client::conn::http1::{SendRequest, handshake},
    header::{CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use message::{HttpInstance, HttpRequest};
use roster_harness::client::{CallCounters, CallError, chain};
use roster_model::ContextPath;
use socket2::SockRef;
use tokio::{
    net::{TcpSocket, TcpStream},
    task::JoinSet,
    time,
};

use super::{closed_loop::RunLength, session::BenchSession};

/// The segment size of a slow reader, as on Ethernet. With the 64 kB of the loopback interface, the
/// server's kernel would buffer megabytes for each connection, and hide the slow reader.
const SLOW_SEGMENT_BYTES: u32 = 1_460;
const SLOW_RECEIVE_BUFFER_BYTES: u32 = 32 * 1024;

/// The number of callers, and when the measurement ends.
#[derive(clap::Args)]
pub(crate) struct HttpLoad {
    /// Number of connections. Each makes one call at a time
    #[arg(long, default_value_t = 32)]
    pub connections: usize,
    #[command(flatten)]
    pub length: RunLength,
}

impl HttpLoad {
    /// Fails if `--connections` is 0.
    pub(crate) fn check(&self) -> Result<()> {
        ensure!(self.connections > 0, "--connections must be at least 1");
        Ok(())
    }

    /// Creates one caller for each of `--connections`, spread over the nodes.
    pub(crate) fn callers(&self, session: &BenchSession) -> Vec<HttpCaller> {
        (0..self.connections)
            .map(|number| HttpCaller::new(session, number))
            .collect()
    }

    /// Registers these instances before a measurement.
    pub(crate) async fn register_all(
        &self,
        session: &BenchSession,
        instances: &Arc<Vec<HttpInstance>>,
    ) -> Result<()> {
        let callers = self.callers(session);
        write_all(
            session,
            "registering",
            callers,
            instances,
            HttpInstance::register,
        )
        .await
    }

    /// Deregisters these instances after a measurement.
    pub(crate) async fn deregister_all(
        &self,
        session: &BenchSession,
        instances: &Arc<Vec<HttpInstance>>,
    ) -> Result<()> {
        let callers = self.callers(session);
        write_all(
            session,
            "taking back",
            callers,
            instances,
            HttpInstance::deregister,
        )
        .await
    }
}

pub struct HttpCaller {
    /// Host and main port.
    address: String,
    context: ContextPath,
    timeout: Duration,
    token: Option<String>,
    tally: Arc<CallCounters>,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl HttpCaller {
    /// Creates a caller for the node `number` modulo the number of nodes, so that numbered callers
    /// are spread over all nodes. It connects with its first call.
    pub fn new(session: &BenchSession, number: usize) -> Self {
        Self {
            address: session.target.node(number).name.clone(),
            context: session.target.context.clone(),
            timeout: session.target.timeout,
            token: session.target.node(number).address.token.get(),
            tally: Arc::clone(&session.tally),
            sender: None,
        }
    }

    /// Creates one caller for each node.
    pub fn of_all(session: &BenchSession) -> Vec<Self> {
        (0..session.target.size())
            .map(|number| Self::new(session, number))
            .collect()
    }

    /// Sends the request and returns the body of the response. Fails after the timeout, or if the
    /// status is not 200. Never retries.
    pub async fn call(&mut self, request: HttpRequest) -> Result<Bytes, CallError> {
        let method = request.method.clone();
        let timeout = self.timeout;
        let answered = time::timeout(timeout, self.exchange(request)).await;
        answered.unwrap_or_else(|_| {
            Err(CallError::Failed(format!(
                "{method}: no reply in {timeout:?}"
            )))
        })
    }

    /// Sends a request over the open connection, or over a new connection, without a timeout.
    /// Returns the body if the status is 200.
    async fn exchange(&mut self, request: HttpRequest) -> Result<Bytes, CallError> {
        // The connection is put back only after a complete response, so a call that fails or is
        // cancelled closes it.
        let mut sender = match self.sender.take() {
            Some(sender) if !sender.is_closed() => sender,
            _ => self.connect().await?,
        };

        let method = request.method.clone();
        let (status, body) = round_trip(&mut sender, self.build_request(request)?)
            .await
            .map_err(|error| CallError::Failed(format!("{method}: {}", chain(error))))?;
        self.sender = Some(sender);
        self.tally.reply(body.len());

        if status == StatusCode::OK {
            return Ok(body);
        }
        Err(CallError::Rejected {
            status: status.as_u16(),
            text: String::from_utf8_lossy(&body).into_owned(),
        })
    }

    /// Sends the request over a new connection with small buffers, and returns the unread body of
    /// the response. Fails after the timeout, or if the status is not 200. The node's address must
    /// be an IPv4 address.
    pub(crate) async fn start_slow_call(&self, request: HttpRequest) -> Result<Incoming> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(SLOW_RECEIVE_BUFFER_BYTES)?;
        SockRef::from(&socket).set_tcp_mss(SLOW_SEGMENT_BYTES)?;

        let call = async {
            let mut sender = start_http(socket.connect(self.address.parse()?).await?).await?;
            anyhow::Ok(sender.send_request(self.build_request(request)?).await?)
        };
        let response = time::timeout(self.timeout, call).await??;
        let status = response.status();
        ensure!(status == StatusCode::OK, "the response has status {status}");
        Ok(response.into_body())
    }

    /// Opens an HTTP/1.1 connection to the node.
    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, CallError> {
        let connecting = async { start_http(TcpStream::connect(&self.address).await?).await };
        connecting.await.map_err(|error| {
            CallError::Failed(format!("connect to {}: {}", self.address, chain(error)))
        })
    }

    /// Completes a request with the context path, the host, the token and the content type.
    fn build_request(&self, request: HttpRequest) -> Result<Request<Full<Bytes>>, CallError> {
        let uri = request.uri(&self.context);
        let mut builder = Request::builder()
            .method(request.method)
            .uri(uri)
            .header(HOST, &self.address);
        if let Some(token) = &self.token {
            builder = builder.header("accessToken", token);
        }
        if !request.form.is_empty() {
            builder = builder.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        builder
            .body(Full::new(request.form))
            .map_err(|error| CallError::Failed(format!("cannot build a request: {error}")))
    }

    /// Sends a change, such as a registration. Fails unless the response has status 200 and the
    /// body `ok`.
    pub async fn write(&mut self, request: HttpRequest) -> Result<(), CallError> {
        match self.call(request).await? {
            body if body == "ok" => Ok(()),
            body => Err(CallError::Wrong(format!(
                "answered {} instead of ok",
                String::from_utf8_lossy(&body)
            ))),
        }
    }
}

/// Starts HTTP/1.1 on a connected socket.
async fn start_http(socket: TcpStream) -> Result<SendRequest<Full<Bytes>>> {
    socket.set_nodelay(true)?;
    let (sender, connection) = handshake(TokioIo::new(socket)).await?;
    // This task ends when the sender is dropped. Errors appear at the sender.
    tokio::spawn(connection);
    Ok(sender)
}

/// Sends a request, and reads the whole response.
async fn round_trip(
    sender: &mut SendRequest<Full<Bytes>>,
    request: Request<Full<Bytes>>,
) -> hyper::Result<(StatusCode, Bytes)> {
    sender.ready().await?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    Ok((head.status, body.collect().await?.to_bytes()))
}

/// Calls `act` for each number below `count`, with the numbers divided among the `callers`, which
/// work concurrently. Shows the progress under the name `phase`. Stops at the first error.
pub(crate) async fn for_each_number<F>(
    session: &BenchSession,
    phase: &'static str,
    callers: Vec<HttpCaller>,
    count: usize,
    act: impl Fn(usize, HttpCaller) -> F + Clone + Send + 'static,
) -> Result<()>
where
    F: Future<Output = Result<HttpCaller, CallError>> + Send,
{
    session.show_phase(phase, count as u64);

    // The numbers are dealt out in turn. `act` gives the caller back for its next number.
    let mut running = JoinSet::new();
    let step = callers.len();
    for (first, mut caller) in callers.into_iter().enumerate() {
        let act = act.clone();
        let progress = session.progress.clone();
        running.spawn(async move {
            for number in (first..count).step_by(step) {
                caller = act(number, caller).await?;
                progress.inc(1);
            }
            Ok::<_, CallError>(())
        });
    }

    while let Some(done) = running.join_next().await {
        done.context("a caller task panicked")??;
    }
    Ok(())
}

/// Sends the request that `request` builds for each instance in `instances`, for example to
/// register them. The `callers` share the work, and the progress bar shows `phase`. Fails at the
/// first response that is not `ok`.
async fn write_all(
    session: &BenchSession,
    phase: &'static str,
    callers: Vec<HttpCaller>,
    instances: &Arc<Vec<HttpInstance>>,
    request: fn(&HttpInstance) -> HttpRequest,
) -> Result<()> {
    let shared = Arc::clone(instances);
    let act = move |number: usize, mut caller: HttpCaller| {
        let request = request(&shared[number]);
        async move { caller.write(request).await.map(|()| caller) }
    };
    for_each_number(session, phase, callers, instances.len(), act).await
}
