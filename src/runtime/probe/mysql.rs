//! MySQL probes: a login, and a query if there is one.
//!
//! A server counts connections that end without a login, and after a hundred of them it rejects the
//! whole machine. So a probe without a user also tries to log in. That the server rejects this
//! login shows that it works. `logins.rs` limits how often a login may fail.
//!
//! `mysql_common` knows the packets and the passwords. Here is only what a probe needs of the
//! conversation.

use std::{sync::Arc, time::Duration};

use compact_str::format_compact;
use mysql_common::{
    auth::plugins::{AuthProc, ChallengeResponsePlugin, Context},
    constants::CapabilityFlags,
    io::ParseBuf,
    packets::{
        AuthPlugin, AuthSwitchRequest, ErrPacket, HandshakePacket, HandshakeResponse, SslRequest,
    },
    proto::{MyDeserialize, MySerialize},
};
use roster_net::tls::unverified_client;
use thiserror::Error;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout_at},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

use crate::probe::{error::ProbeError, logins::LoginRecord};

/// The longest packet that is read.
const PACKET_BYTES: usize = 64 * 1024;
/// The maximum number of packets of a result that are read.
const PACKETS: usize = 1_000;
/// The longest challenge in a login. It may be an RSA key, whose size decides the work. This is
/// enough for 4096 bits.
const MAX_CHALLENGE_BYTES: usize = 1_024;
/// The maximum number of steps of a login.
const MAX_LOGIN_STEPS: usize = 8;

/// The user of probes that have none.
const NOBODY: &str = "roster-check";

const OK: u8 = 0x00;
const MORE: u8 = 0x01;
const END: u8 = 0xfe;
/// During a login, the server asks for another authentication plugin.
const AUTH_SWITCH: u8 = 0xfe;
const ERROR: u8 = 0xff;
const QUIT: u8 = 0x01;
const QUERY: u8 = 0x03;
/// The error `ER_SECURE_TRANSPORT_REQUIRED`, as a packet has it.
const NEEDS_TLS: [u8; 2] = 3_159_u16.to_le_bytes();

/// The largest packet that a probe claims to accept.
const MAX_PACKET_BYTES: u32 = 1 << 24;
/// The number of the collation `utf8mb4_general_ci`.
const UTF8: u8 = 45;

/// Who logs in, and what is asked then.
pub(super) struct MysqlLogin<'a> {
    pub(super) user: &'a str,
    pub(super) password: &'a str,
    pub(super) command: &'a str,
}

/// A connection to a server, with the number of its next packet.
struct Conversation {
    stream: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    next_sequence_id: u8,
}

/// Converts an I/O error on the connection to MySQL into a failure of the instance or of this node.
fn failed(error: &std::io::Error) -> ProbeError {
    ProbeError::of("MySQL", error)
}

/// The failure for an answer that is not valid in the MySQL protocol.
fn protocol_violation() -> ProbeError {
    ProbeError::certain("MySQL: the server does not speak the MySQL protocol")
}

/// When the server sent an error packet. The format of the packet depends on it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sent {
    InsteadOfGreeting,
    AfterGreeting,
}

/// Converts an error packet of the server into a failure of the probe.
fn server_error(packet: &[u8], sent: Sent) -> ProbeError {
    let greeted = sent == Sent::AfterGreeting;
    let form = if greeted {
        CapabilityFlags::CLIENT_PROTOCOL_41
    } else {
        CapabilityFlags::empty()
    };
    let Ok(ErrPacket::Error(error)) = ErrPacket::deserialize(form, &mut ParseBuf(packet)) else {
        return protocol_violation();
    };

    let text = format_compact!("MySQL: {} ({})", error.message_str(), error.error_code());
    // A server with too many connections may accept the next one.
    if greeted {
        ProbeError::certain(text)
    } else {
        ProbeError::soft(text)
    }
}

impl Conversation {
    /// Reads one packet and returns its payload, which is never empty. An empty packet, or a packet
    /// above `PACKET_BYTES`, fails the probe as a violation of the protocol.
    async fn read(&mut self) -> Result<Vec<u8>, ProbeError> {
        let mut head = [0; 4];
        self.stream
            .read_exact(&mut head)
            .await
            .map_err(|error| failed(&error))?;
        let [a, b, c, number] = head;
        let length = u32::from_le_bytes([a, b, c, 0]) as usize;
        if length == 0 || length > PACKET_BYTES {
            return Err(protocol_violation());
        }
        self.next_sequence_id = number.wrapping_add(1);
        let mut packet = vec![0; length];
        self.stream
            .read_exact(&mut packet)
            .await
            .map_err(|error| failed(&error))?;
        Ok(packet)
    }

    /// Sends `content` as one packet with the next sequence number.
    async fn write(&mut self, content: &[u8]) -> Result<(), ProbeError> {
        let mut packet = (content.len() as u32).to_le_bytes().to_vec();
        packet[3] = self.next_sequence_id;
        packet.extend_from_slice(content);
        let written = async {
            self.stream.write_all(&packet).await?;
            self.stream.flush().await
        };
        written.await.map_err(|error| failed(&error))
    }

    /// Reads the first packet of the server.
    async fn read_greeting(&mut self) -> Result<HandshakePacket<'static>, ProbeError> {
        let packet = self.read().await?;
        if packet[0] == ERROR {
            return Err(server_error(&packet, Sent::InsteadOfGreeting));
        }
        let greeting = HandshakePacket::deserialize((), &mut ParseBuf(&packet));
        Ok(greeting.map_err(|_| protocol_violation())?.into_owned())
    }

    fn is_encrypted(&self) -> bool {
        matches!(self.stream, Either::Right(_))
    }

    /// The features that both sides use on this connection.
    fn capabilities(&self, greeting: &HandshakePacket<'_>) -> CapabilityFlags {
        let mut own = CapabilityFlags::CLIENT_PROTOCOL_41
            | CapabilityFlags::CLIENT_SECURE_CONNECTION
            | CapabilityFlags::CLIENT_PLUGIN_AUTH;
        own.set(CapabilityFlags::CLIENT_SSL, self.is_encrypted());
        greeting.capabilities() & own
    }

    /// Switches to TLS after the greeting. As in MySQL's own client, the certificate is not
    /// verified, because most servers have generated theirs.
    async fn start_tls(mut self, greeting: &HandshakePacket<'_>) -> Result<Self, ProbeError> {
        let capabilities = self.capabilities(greeting) | CapabilityFlags::CLIENT_SSL;
        let mut request = Vec::new();
        SslRequest::new(capabilities, MAX_PACKET_BYTES, UTF8).serialize(&mut request);
        self.write(&request).await?;

        let Either::Left(socket) = self.stream else {
            return Ok(self);
        };
        let encrypted = async {
            let config = unverified_client().map_err(std::io::Error::other)?;
            let name = socket.peer_addr()?.ip().into();
            TlsConnector::from(Arc::new(config))
                .connect(name, socket)
                .await
        };
        // The server may be healthy, and only support other versions of TLS.
        let socket = encrypted
            .await
            .map_err(|error| ProbeError::Inconclusive(format!("MySQL: TLS: {error}")))?;
        Ok(Self {
            stream: Either::Right(Box::new(socket)),
            next_sequence_id: self.next_sequence_id.wrapping_add(1),
        })
    }

    /// Sends a command such as `QUERY`, which starts a new sequence of packets.
    async fn command(&mut self, code: u8, text: &str) -> Result<(), ProbeError> {
        self.next_sequence_id = 0;
        self.write(&[&[code], text.as_bytes()].concat()).await
    }
}

/// Runs a MySQL probe: reads the greeting, logs in, and runs the login's query if it has one.
/// Without a `login` it tries a dummy user and passes even if that is denied, because MySQL blocks
/// hosts that keep connecting without logging in.
///
/// Notes in `record` how the login has ended. At the `deadline`, the result is `timeout`.
pub(super) async fn check_server(
    stream: TcpStream,
    login: Option<MysqlLogin<'_>>,
    record: &mut LoginRecord,
    (deadline, timeout): (Instant, ProbeError),
) -> Result<(), ProbeError> {
    let mut server = Conversation {
        stream: Either::Left(stream),
        next_sequence_id: 0,
    };
    let needs_tls = std::mem::take(&mut record.needs_tls);
    let greeted = timeout_at(deadline, async move {
        let greeting = server.read_greeting().await?;
        if needs_tls
            && greeting
                .capabilities()
                .contains(CapabilityFlags::CLIENT_SSL)
        {
            server = server.start_tls(&greeting).await?;
        }
        Ok::<_, ProbeError>((server, greeting))
    });
    let (mut server, greeting) = greeted.await.map_err(|_| timeout.clone())??;
    record.needs_tls = server.is_encrypted();

    let nobody = MysqlLogin {
        user: NOBODY,
        password: "",
        command: "",
    };
    let started = Instant::now();
    let logging_in = log_in(&mut server, &greeting, login.as_ref().unwrap_or(&nobody));
    let logged_in = timeout_at(deadline, logging_in).await;
    let now = Instant::now();

    // A login that has no answer in time counts as delayed, however short the timeout is.
    let took = logged_in.as_ref().map_or(Duration::MAX, |_| now - started);
    let verdict = match (logged_in, login) {
        (Ok(Ok(())), login) => {
            record.failure = None;
            let command = login.map_or("", |login| login.command);
            return timeout_at(deadline, finish(server, command))
                .await
                .map_err(|_| timeout)?;
        }
        (Ok(Err(LoginError::Other(error @ ProbeError::Instance { .. }))), _) => return Err(error),
        (Ok(Err(LoginError::Failed(error))), _) => Err(error),
        // The server has greeted, and has shown that it works. Nobody expects this login to succeed.
        (_, None) => Ok(()),

        (Ok(Err(LoginError::NeedsTls(error))), Some(_)) if !needs_tls => {
            record.needs_tls = true;
            return Err(error);
        }
        (Ok(Err(error)), Some(_)) => Err(error.into()),
        // Only a login after failed ones is delayed on purpose. Any other server is just slow.
        (Err(_), Some(_)) if record.failure.is_none() => return Err(timeout),
        (Err(_), Some(_)) => Err(timeout),
    };
    record.fail(now, took, verdict.clone());
    verdict
}

/// Runs the query of a probe, if it has one, and logs out.
async fn finish(mut server: Conversation, command: &str) -> Result<(), ProbeError> {
    if !command.trim().is_empty() {
        query(&mut server, command).await?;
    }

    // Whether the server reads this does not matter any more.
    let _ = server.command(QUIT, "").await;
    Ok(())
}

/// What a login method needs to know.
struct MysqlAuthData<'a> {
    password: &'a str,
    scramble: &'a [u8],
    is_encrypted: bool,
}

impl Context for MysqlAuthData<'_> {
    fn pass(&self) -> &[u8] {
        self.password.as_bytes()
    }

    fn is_ipc_transport(&self) -> bool {
        false
    }

    fn is_tls_transport(&self) -> bool {
        self.is_encrypted
    }

    fn scramble(&self) -> &[u8] {
        self.scramble
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}

/// Starts the authentication plugin that the server asks for. Rejects the plugin that sends the
/// password in clear text, because the server is not authenticated.
fn method(plugin: &AuthPlugin<'_>) -> Result<AuthProc, ProbeError> {
    let known = AuthProc::init(plugin)
        .ok()
        .filter(|_| *plugin != AuthPlugin::MysqlClearPassword);
    known.ok_or_else(|| unsupported(plugin))
}

/// The error for an authentication plugin that probes cannot use. The server may be healthy, so
/// this does not count against it.
fn unsupported(plugin: &AuthPlugin<'_>) -> ProbeError {
    let name = String::from_utf8_lossy(plugin.as_bytes());
    ProbeError::Inconclusive(format!(
        "MySQL: health checks do not support this user's authentication method {name}"
    ))
}

/// Why a login failed.
#[derive(Debug, Error)]
enum LoginError {
    /// The server does not know the user, or the password is wrong.
    #[error(transparent)]
    Denied(ProbeError),
    /// The server has another reason, such as a locked account or too many connections.
    #[error(transparent)]
    Failed(ProbeError),
    /// The server accepts logins only over TLS.
    #[error(transparent)]
    NeedsTls(ProbeError),
    /// The login did not come to an end.
    #[error(transparent)]
    Other(#[from] ProbeError),
}

impl From<LoginError> for ProbeError {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Denied(error)
            | LoginError::Failed(error)
            | LoginError::NeedsTls(error)
            | LoginError::Other(error) => error,
        }
    }
}

/// The client's side of one authentication plugin.
struct Authenticator<'a> {
    plugin: AuthPlugin<'static>,
    method: AuthProc,
    /// The random bytes of the server that the password is mixed with.
    scramble: Vec<u8>,
    password: &'a str,
    is_encrypted: bool,
}

impl<'a> Authenticator<'a> {
    /// Starts the plugin. Fails if probes cannot use it.
    fn new(
        plugin: AuthPlugin<'_>,
        scramble: Vec<u8>,
        password: &'a str,
        server: &Conversation,
    ) -> Result<Self, ProbeError> {
        Ok(Self {
            method: method(&plugin)?,
            plugin: plugin.into_owned(),
            scramble,
            password,
            is_encrypted: server.is_encrypted(),
        })
    }

    /// The answer to the scramble. The server waits for it even if it is empty, as without a
    /// password.
    fn first_answer(&mut self) -> Result<Vec<u8>, ProbeError> {
        let scramble = self.scramble.clone();
        Ok(self.answer(&scramble)?.unwrap_or_default())
    }

    /// The answer to a challenge of the server. `None` if it needs none.
    fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, ProbeError> {
        let data = MysqlAuthData {
            password: self.password,
            scramble: &self.scramble,
            is_encrypted: self.is_encrypted,
        };
        match self.method.run(data, challenge) {
            Ok(answer) => Ok(answer.data().map(<[u8]>::to_vec)),
            Err(_) => Err(unsupported(&self.plugin)),
        }
    }

    /// Encodes the packet that answers the greeting: the user, and the proof of the password.
    fn answer_greeting(
        &mut self,
        greeting: &HandshakePacket<'_>,
        capabilities: CapabilityFlags,
        user: &str,
    ) -> Result<Vec<u8>, ProbeError> {
        let proof = self.first_answer()?;
        let version = greeting.server_version_parsed().unwrap_or((8, 0, 0));
        let database = None::<&[u8]>;
        let connect_attributes = None;
        let response = HandshakeResponse::new(
            Some(proof),
            version,
            Some(user.as_bytes()),
            database,
            Some(self.plugin.borrow()),
            capabilities,
            connect_attributes,
            MAX_PACKET_BYTES,
        );

        let mut bytes = Vec::new();
        response.serialize(&mut bytes);
        Ok(bytes)
    }
}

/// Answers the greeting and the further challenges of the server, until the server accepts or
/// denies the user.
async fn log_in(
    server: &mut Conversation,
    greeting: &HandshakePacket<'_>,
    login: &MysqlLogin<'_>,
) -> Result<(), LoginError> {
    let plugin = greeting
        .auth_plugin()
        .unwrap_or(AuthPlugin::MysqlNativePassword);
    let mut authenticator = Authenticator::new(plugin, greeting.nonce(), login.password, server)?;
    let capabilities = server.capabilities(greeting);
    let response = authenticator.answer_greeting(greeting, capabilities, login.user)?;
    server.write(&response).await?;

    for _ in 0..MAX_LOGIN_STEPS {
        let packet = server.read().await?;
        match &packet[..] {
            [OK, ..] => return Ok(()),
            [ERROR, rest @ ..] if rest.starts_with(&NEEDS_TLS) => {
                let reason = "MySQL: the server requires TLS".to_owned();
                return Err(LoginError::NeedsTls(ProbeError::Inconclusive(reason)));
            }
            // After the error code come `#` and the SQL state. Class 28 is a denied login.
            [ERROR, _, _, b'#', b'2', b'8', ..] => {
                return Err(LoginError::Denied(server_error(
                    &packet,
                    Sent::AfterGreeting,
                )));
            }
            [ERROR, ..] => {
                return Err(LoginError::Failed(server_error(
                    &packet,
                    Sent::AfterGreeting,
                )));
            }
            // The server asks for another plugin.
            [AUTH_SWITCH, ..] => {
                let switch = AuthSwitchRequest::deserialize((), &mut ParseBuf(&packet))
                    .map_err(|_| protocol_violation())?;
                let scramble = switch.plugin_data().to_vec();
                authenticator =
                    Authenticator::new(switch.auth_plugin(), scramble, login.password, server)?;
                server.write(&authenticator.first_answer()?).await?;
            }
            [MORE, challenge @ ..] if challenge.len() <= MAX_CHALLENGE_BYTES => {
                if let Some(answer) = authenticator.answer(challenge)? {
                    server.write(&answer).await?;
                }
            }
            _ => return Err(protocol_violation().into()),
        }
    }
    Err(protocol_violation().into())
}

/// Sends `command` as a query, and fails if the server answers with an error. Reads at most
/// `PACKETS` packets of the rows. As in Nacos, a query that contains `read_only` also fails if a
/// row ends with the value `ON` or `1`.
async fn query(server: &mut Conversation, command: &str) -> Result<(), ProbeError> {
    server.command(QUERY, command).await?;
    let first = server.read().await?;
    match first[0] {
        OK => return Ok(()),
        ERROR => return Err(server_error(&first, Sent::AfterGreeting)),
        _ => {}
    }

    // The result has the columns and then the rows, each followed by an end packet.
    let mut is_in_rows = false;
    let asks_read_only = command.to_ascii_lowercase().contains("read_only");
    for _ in 0..PACKETS {
        let packet = server.read().await?;
        if packet[0] == ERROR {
            return Err(server_error(&packet, Sent::AfterGreeting));
        }
        // A row can begin with the same byte as an end packet, but then it has at least 9 bytes.
        let is_end_packet = packet[0] == END && packet.len() < 9;
        if is_end_packet {
            if is_in_rows {
                break;
            }
            is_in_rows = true;
            continue;
        }

        // The last value of the row is "ON" or "1". Each value has its length in front.
        let is_on = packet.ends_with(b"\x02ON") || packet.ends_with(b"\x011");
        if is_in_rows && asks_read_only && is_on {
            return Err(ProbeError::certain("MySQL: the server is read-only"));
        }
    }
    Ok(())
}
