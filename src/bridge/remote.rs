//! One server of an origin: HTTP, gRPC, TLS, the login, and the limit on requests.

use std::{future::ready, io, path::Path, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::{Method, StatusCode, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
use roster_cluster::raft::GroupError;
use roster_model::Remote;
use roster_net::{http::client_builder, tls};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use thiserror::Error;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::rustls::ClientConfig;
use tonic::transport::{Channel, Endpoint};
use tower::{ServiceExt, service_fn};

/// Timeout for a response.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest response.
pub(super) const RESPONSE_BYTES: usize = 128 << 20;
/// A token that is refused is replaced, unless it is newer than this.
const NEW_TOKEN: Duration = Duration::from_secs(10);
/// Begins the name under which bridges appear in other servers.
pub(super) const AGENT: &str = "Roster-Bridge";
/// Why a node refuses the requests of its own cluster.
pub(super) const LOOP: &str = "this address leads to this cluster itself; name the servers of the \
                               origin by their own addresses";

/// Why a bridge cannot do something. No text has a password or a token.
#[derive(Debug, Error)]
pub enum BridgeError {
    /// What the operator asked for cannot work.
    #[error("{0}")]
    Invalid(String),
    /// Blockers refuse a step. The text names them.
    #[error("{0}")]
    Blocked(String),
    /// The server does not answer, or the connection broke.
    #[error("{0}")]
    Unreachable(String),
    /// The server at this URL refuses the user or the password.
    #[error("{0} refuses the login; check the user and the password in ROSTER_SOURCE_LOGIN")]
    Login(String),
    /// The server at this URL answers the login with 500. Nacos does so just after its start, and
    /// 3.0.3 also for a wrong password.
    #[error(
        "{0} refuses the login with 500; unless it is starting, check the user and the password \
         in ROSTER_SOURCE_LOGIN"
    )]
    LoginFailure(String),
    /// The user lacks the permission for this request.
    #[error(
        "no permission for {0}; set ROSTER_SOURCE_LOGIN to `user:password` of a user that has it"
    )]
    Denied(String),
    /// The server answered with an error.
    #[error("{request} is refused with {code}: {message}")]
    Refused {
        /// The path or the type of the request.
        request: String,
        /// The HTTP status, or the `errorCode` of gRPC.
        code: i64,
        /// The explanation of the server.
        message: String,
    },
    /// The response is not what the protocol describes.
    #[error("cannot understand the answer: {0}")]
    Malformed(String),
    /// Roster's own Raft group could not do a read or a write.
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// Spaces out requests. Callers go in the order of their arrival.
pub(super) struct RequestPacer {
    pub(super) interval: Duration,
    next: Mutex<Instant>,
}

impl RequestPacer {
    pub(super) fn new(per_second: u32) -> Self {
        Self {
            interval: Duration::from_secs(1) / per_second.max(1),
            next: Mutex::new(Instant::now()),
        }
    }

    /// Waits until the rate limit allows `count` more requests. Callers may be up to 50 ms early,
    /// which allows short bursts.
    pub(super) async fn wait(&self, count: u32) {
        let now = Instant::now();
        let burst = Duration::from_millis(50);
        let turn = {
            let mut next = self.next.lock();
            let turn = now.max(*next);
            *next = turn + self.interval * count;
            turn
        };
        if turn > now + burst {
            sleep_until(turn - burst).await;
        }
    }
}

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerUrl {
    pub(super) is_tls: bool,
    /// A host name or an IP address. An IPv6 address is in brackets.
    pub host: String,
    /// The main port, 8848 unless the URL has another one.
    pub port: u16,
    /// The context path, without a slash at its end. None if the URL has no path.
    pub(super) path: Option<String>,
}

impl ServerUrl {
    /// Reads `[http[s]://]host[:port][/path]`. The error does not repeat the text, which may have a
    /// password.
    pub fn parse(text: &str) -> Result<Self, BridgeError> {
        let invalid = || {
            BridgeError::Invalid(
                "an address must be like http://HOST:8848; a login belongs in ROSTER_SOURCE_LOGIN"
                    .into(),
            )
        };
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let uri: Uri = format!("http://{rest}").parse().map_err(|_| invalid())?;
        let host = uri.host().filter(|host| {
            !host.is_empty() && !text.contains(['@', '?', '#']) && text.len() <= 512
        });
        let host = host
            .filter(|_| ["http", "https"].contains(&scheme))
            .ok_or_else(invalid)?;
        let port = uri
            .port_u16()
            .or_else(|| (uri.authority()? == host).then_some(8848))
            .ok_or_else(invalid)?;
        let path = rest
            .contains('/')
            .then(|| uri.path().trim_end_matches('/').to_owned());
        Ok(Self {
            is_tls: scheme == "https",
            host: host.to_owned(),
            port,
            path,
        })
    }

    /// `scheme://host:port`, without the context path.
    pub(super) fn root(&self) -> String {
        format!(
            "http{}://{}:{}",
            if self.is_tls { "s" } else { "" },
            self.host,
            self.port
        )
    }
}

/// The response to a login.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TokenGrant {
    access_token: String,
    /// In seconds.
    token_ttl: Option<u64>,
}

/// The result of a login.
struct RemoteToken {
    text: String,
    since: Instant,
    renew_at: Instant,
}

/// A client for one server.
pub(super) struct RemoteServer {
    pub(super) url: ServerUrl,
    pub(super) pacer: RequestPacer,
    tls: ClientConfig,
    http: reqwest::Client,
    /// The `User-Agent` of all requests, with the mark of this cluster.
    agent: String,
    login: Option<(String, String)>,
    login_path: &'static str,
    token: Mutex<Option<RemoteToken>>,
}

/// A connector for gRPC: plain TCP for `http` URLs, and TLS that negotiates HTTP/2 for `https`.
fn grpc_connector(mut tls: ClientConfig) -> HttpsConnector<HttpConnector> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tls.alpn_protocols = vec!["h2".into()];
    (tcp, tls).into()
}

impl RemoteServer {
    /// Prepares a client for `url` without connecting. `mark` is the origin label of this cluster,
    /// and `rate` the limit in requests per second.
    pub(super) fn new(
        mark: &str,
        remote: &Remote,
        url: &str,
        login_path: &'static str,
        rate: u32,
    ) -> Result<Self, BridgeError> {
        static SYSTEM: std::sync::OnceLock<tls::RootCertStore> = std::sync::OnceLock::new();
        let invalid = |error: &dyn std::error::Error| BridgeError::Invalid(error.to_string());
        let roots = match &remote.ca {
            Some(pem) => tls::roots_in(Path::new("--source-ca"), pem.as_bytes())
                .map_err(|error| invalid(&error))?,
            None => SYSTEM
                .get_or_init(|| tls::system_roots().unwrap_or_else(tls::RootCertStore::empty))
                .clone(),
        };
        let tls = tls::client(roots, None).map_err(|error| invalid(&error))?;
        let agent = format!("{AGENT} {mark}");
        let http = client_builder(tls.clone())
            .user_agent(&agent)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(TIMEOUT)
            .build()
            .map_err(|error| invalid(&error))?;
        let url = ServerUrl::parse(url)?;
        let pacer = RequestPacer::new(rate);
        let login = remote.login.clone();
        Ok(Self {
            url,
            pacer,
            tls,
            http,
            agent,
            login,
            login_path,
            token: Mutex::default(),
        })
    }

    /// Opens one HTTP/2 connection to `url` for gRPC. The channel never reconnects, so an answer
    /// over it proves that the server has not restarted.
    pub(super) async fn channel(&self, url: &ServerUrl) -> Result<Channel, BridgeError> {
        let connect = async {
            let uri: Uri = url.root().parse()?;
            let mut stream = Some(
                grpc_connector(self.tls.clone())
                    .oneshot(uri.clone())
                    .await
                    .map_err(anyhow::Error::from_boxed)?,
            );
            let once = service_fn(move |_| {
                ready(
                    stream
                        .take()
                        .ok_or_else(|| io::Error::other("the connection has ended")),
                )
            });
            Ok(Endpoint::from_static("http://connected")
                .origin(uri)
                .user_agent(&self.agent)?
                .connect_with_connector(once)
                .await?)
        };
        with_timeout(&format!("gRPC at {}", url.root()), TIMEOUT, connect).await
    }

    /// Sends one rate-limited HTTP request without logging in, and returns status and body, also
    /// for an error status. `params` go into a form for POST, and into the query otherwise. Fails
    /// if the address leads to this cluster itself.
    pub(super) async fn exchange(
        &self,
        method: Method,
        path: &str,
        params: &[(&str, &str)],
        token: Option<&str>,
    ) -> Result<(StatusCode, Bytes), BridgeError> {
        let root = self.url.root();
        let context = self.url.path.as_deref().unwrap_or_default();
        let request = self
            .http
            .request(method.clone(), format!("{root}{context}{path}"));
        let mut request = if method == Method::POST {
            request.form(params)
        } else {
            request.query(params)
        };
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        self.pacer.wait(1).await;
        let exchange = async {
            let response = request.send().await.map_err(reqwest::Error::without_url)?;
            let status = response.status();
            let body = Limited::new(reqwest::Body::from(response), RESPONSE_BYTES)
                .collect()
                .await;
            Ok((status, body.map_err(anyhow::Error::from_boxed)?.to_bytes()))
        };
        match with_timeout(&root, TIMEOUT, exchange).await? {
            (StatusCode::LOOP_DETECTED, _) => Err(BridgeError::Invalid(format!("{root}: {LOOP}"))),
            response => Ok(response),
        }
    }

    /// Returns an access token, and logs in if there is none or half of its lifetime is over. None
    /// if no credentials are configured. While one caller renews the token, the others use the old
    /// token.
    pub(super) async fn token(&self) -> Result<Option<String>, BridgeError> {
        let Some((user, password)) = &self.login else {
            return Ok(None);
        };
        let now = Instant::now();
        if let Some(token) = &mut *self.token.lock() {
            if now < token.renew_at {
                return Ok(Some(token.text.clone()));
            }
            token.since = now;
            token.renew_at = now + NEW_TOKEN;
        }
        let (status, body) = self
            .exchange(
                Method::POST,
                self.login_path,
                &[("username", user), ("password", password)],
                None,
            )
            .await?;
        if matches!(status.as_u16(), 429 | 502..) {
            return Err(BridgeError::Unreachable(format!(
                "{} answers the login with {status}",
                self.url.root()
            )));
        }
        let refused = if status.is_server_error() {
            BridgeError::LoginFailure
        } else {
            BridgeError::Login
        };
        let TokenGrant {
            access_token: text,
            token_ttl,
        } = serde_json::from_slice(&body).map_err(|_| refused(self.url.root()))?;
        let renew_at = now + Duration::from_secs(token_ttl.unwrap_or(600).clamp(2, 86_400)) / 2;
        *self.token.lock() = Some(RemoteToken {
            text: text.clone(),
            since: now,
            renew_at,
        });
        Ok(Some(text))
    }

    /// Builds the error for a refused request, with the token removed from the message. After 401
    /// or 403 the token is renewed early, because the server may no longer accept it.
    pub(super) fn refusal(&self, request: &str, code: i64, message: &str) -> BridgeError {
        let mut token = self.token.lock();
        if matches!(code, 401 | 403) {
            if let Some(token) = token.as_mut() {
                token.renew_at = token.renew_at.min(token.since + NEW_TOKEN);
            }
            return BridgeError::Denied(format!("{request} at {}", self.url.root()));
        }
        // Proxies may repeat the headers of the request. Only the login has the password.
        let message = token.iter().fold(message.to_owned(), |text, token| {
            text.replace(&token.text, "…")
        });
        BridgeError::Refused {
            request: request.to_owned(),
            code,
            message: message.trim().chars().take(900).collect(),
        }
    }

    /// Sends a rate-limited HTTP request, after logging in if needed. Returns the JSON of the
    /// response without its `{code, data}` envelope, or null for an empty body. Fails on an error
    /// status, or an error code in the envelope.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        params: &[(&str, &str)],
    ) -> Result<Value, BridgeError> {
        let (status, body) = self
            .exchange(method, path, params, self.token().await?.as_deref())
            .await?;
        let refusal = || {
            self.refusal(
                path,
                status.as_u16().into(),
                &String::from_utf8_lossy(&body),
            )
        };
        let mut answer: Value = match &*body {
            _ if !status.is_success() => return Err(refusal()),
            b"" => Value::Null,
            body => serde_json::from_slice(body)
                .map_err(|error| BridgeError::Malformed(format!("{path}: {error}")))?,
        };
        match answer["code"].as_i64() {
            None => Ok(answer),
            Some(0 | 200) => Ok(answer["data"].take()),
            Some(_) => Err(refusal()),
        }
    }

    /// Sends an authenticated GET request, and parses the data of the response.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        params: &[(&str, &str)],
    ) -> Result<T, BridgeError> {
        parse(path, self.call(Method::GET, path, params).await?)
    }
}

/// Awaits an exchange for at most `within`. A timeout or an error becomes
/// [`BridgeError::Unreachable`], which names `server`.
pub(super) async fn with_timeout<T>(
    server: &str,
    within: Duration,
    exchange: impl Future<Output = anyhow::Result<T>>,
) -> Result<T, BridgeError> {
    let answer = timeout(within, exchange).await;
    let answer = answer.map_err(|_| {
        BridgeError::Unreachable(format!("{server} does not answer within {within:?}"))
    })?;
    answer.map_err(|error| BridgeError::Unreachable(format!("cannot reach {server}: {error:#}")))
}

/// Deserializes the JSON data of a response. If it has the wrong shape, the error is `Malformed`
/// and names `path`, the path of the request.
pub(super) fn parse<T: DeserializeOwned>(path: &str, data: Value) -> Result<T, BridgeError> {
    serde_json::from_value(data)
        .map_err(|error| BridgeError::Malformed(format!("{path}: {:.200}", error.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_defaults_and_no_logins() {
        let read = |text| {
            ServerUrl::parse(text)
                .map(|url| (url.root(), url.path))
                .map_err(|error| error.to_string())
        };
        assert_eq!(read("nacos"), Ok(("http://nacos:8848".into(), None)));
        assert_eq!(
            read("https://[::1]:443/registry/"),
            Ok(("https://[::1]:443".into(), Some("/registry".into())))
        );
        for text in [
            "",
            "ftp://a:1",
            "a:99999",
            "http://bob:secret@a:1",
            "a:1?password=secret",
        ] {
            assert!(
                read(text).is_err_and(|error| !error.contains("secret")),
                "{text}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_saves_up_no_requests() {
        let pacer = RequestPacer::new(100);
        tokio::time::advance(Duration::from_secs(60)).await;
        let start = Instant::now();
        futures_util::future::join_all((0..206).map(|_| pacer.wait(1))).await;
        assert_eq!(start.elapsed().as_millis() / 10, 200);
    }
}
