//! A provider of single sign-on that publishes keys and signs any claims. `tests/system/console/`
//! signs in at a real one.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use axum::{Router, http::StatusCode, routing::get};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use parking_lot::Mutex;
use ring::{
    rand::SystemRandom,
    signature::{Ed25519KeyPair, KeyPair},
};
use roster_settings::RawSettings;
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet};

/// It stops when it is dropped.
pub struct Issuer {
    pub url: String,
    state: Arc<Mutex<IssuerState>>,
    _server: JoinSet<()>,
}

struct IssuerState {
    key: Ed25519KeyPair,
    is_down: bool,
}

fn new_key() -> Ed25519KeyPair {
    let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("a key");
    Ed25519KeyPair::from_pkcs8(document.as_ref()).expect("a key")
}

impl Issuer {
    pub async fn start() -> Self {
        Self::start_with(Router::new()).await
    }

    /// A provider with further routes, such as `/device`.
    pub async fn start_with(routes: Router) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let state = Arc::new(Mutex::new(IssuerState {
            key: new_key(),
            is_down: false,
        }));
        let (shared, issuer) = (state.clone(), url.clone());
        // One document serves as the discovery document and as the key set.
        let document = get(move || {
            let IssuerState { key, is_down } = &*shared.lock();
            let key = json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key.public_key())});
            let document = json!({
                "issuer": issuer,
                "jwks_uri": format!("{issuer}/keys"),
                "token_endpoint": format!("{issuer}/token"),
                "device_authorization_endpoint": format!("{issuer}/device"),
                "keys": [{"kty": "new"}, key],
            });
            std::future::ready(if *is_down {
                Err(StatusCode::BAD_GATEWAY)
            } else {
                Ok(document.to_string())
            })
        });
        let mut server = JoinSet::new();
        let service = TowerToHyperService::new(routes.fallback(document));
        server.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(
                    http1::Builder::new().serve_connection(TokioIo::new(socket), service.clone()),
                );
            }
        });
        Self {
            url,
            state,
            _server: server,
        }
    }

    /// Makes a node trust this provider. `roles` is the value of `oidc_roles`.
    pub fn configure(&self, raw: &mut RawSettings, roles: &str) {
        raw.oidc_issuer = Some(self.url.parse().expect("a URL"));
        raw.oidc_roles = Some(roles.parse().expect("roles"));
    }

    /// The claims of a token that is valid for an hour.
    pub fn claims(&self, subject: &str, group: &str) -> Value {
        #[expect(clippy::disallowed_methods, reason = "the node reads the same clock")]
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970")
            .as_secs();
        json!({
            "iss": self.url, "sub": subject, "aud": "roster",
            "iat": now, "exp": now + 3_600, "groups": [group],
        })
    }

    pub fn sign(&self, claims: &Value) -> String {
        let signed = format!(
            "{}.{}",
            BASE64.encode(r#"{"alg":"EdDSA"}"#),
            BASE64.encode(claims.to_string())
        );
        format!(
            "{signed}.{}",
            BASE64.encode(self.state.lock().key.sign(signed.as_bytes()))
        )
    }

    pub fn token(&self, subject: &str, group: &str) -> String {
        self.sign(&self.claims(subject, group))
    }

    /// Replaces the key, and withdraws the old one.
    pub fn rotate_key(&self) {
        self.state.lock().key = new_key();
    }

    /// Answers all requests with an error from now on.
    pub fn go_down(&self) {
        self.state.lock().is_down = true;
    }

    pub fn come_back(&self) {
        self.state.lock().is_down = false;
    }
}
