//! The provider's endpoints and keys (OpenID Connect Discovery 1.0), and all requests to it.
//!
//! A task fetches both regularly, and when a token has an unknown signature. If that fails, the
//! last ones stay. So a node starts while the provider is down, and follows a rotation of its keys
//! without a restart. If the first fetch fails, the node takes the ones that it has stored.

use std::{
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use jsonwebtoken::{
    AlgorithmFamily, DecodingKey,
    jwk::{Jwk, PublicKeyUse},
};
use oauth2::{AsyncHttpClient, HttpRequest, HttpResponse};
use roster_model::Millis;
use roster_net::{
    http::client_builder,
    tls::{self, RootCertStore, TlsError},
};
use roster_runtime::{Quota, Runtime};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use crate::{
    oidc::{OidcError, OidcSettings, ProviderCache, SecureUrl},
    token::VerifiedTokens,
};

/// How long one request to the provider may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES: usize = 1 << 20;
/// A key that the provider withdraws is accepted for at most this long.
const REFRESH_PERIOD: Duration = Duration::from_secs(300);
const RETRY_PERIOD: Duration = Duration::from_secs(10);
/// The shortest pause between two fetches, so that forged tokens cannot make a node flood the
/// provider.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// How long a request waits for new keys. SDKs give up after 3 s.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How many steps of sign-ins may ask the provider within a window.
const EXCHANGES: usize = 128;
pub(super) const EXCHANGE_WINDOW: Duration = Duration::from_secs(10);

/// The members of the discovery document that Roster needs.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct DiscoveryDocument {
    pub(super) issuer: String,
    jwks_uri: String,
    pub(super) authorization_endpoint: Option<String>,
    pub(super) token_endpoint: Option<String>,
    pub(super) userinfo_endpoint: Option<String>,
    pub(super) device_authorization_endpoint: Option<String>,
    #[serde(default)]
    pub(super) token_endpoint_auth_methods_supported: Vec<String>,
}

/// The keys are parsed one by one, because a set may have kinds that Roster does not know.
#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

/// What a provider publishes.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ProviderDocuments {
    pub(super) endpoints: DiscoveryDocument,
    keys: Vec<Value>,
}

/// What a provider publishes, with its keys parsed.
pub(super) struct ProviderMetadata {
    pub(super) endpoints: DiscoveryDocument,
    /// Its public keys for signatures, each with its `kid`.
    pub(super) keys: Vec<(Option<String>, DecodingKey)>,
}

impl From<ProviderDocuments> for ProviderMetadata {
    fn from(ProviderDocuments { endpoints, keys }: ProviderDocuments) -> Self {
        Self {
            endpoints,
            keys: keys.into_iter().filter_map(parse_signing_key).collect(),
        }
    }
}

/// The results of the fetches so far.
#[derive(Default)]
struct FetchState {
    /// The number of the last fetch that has ended.
    fetch_number: u64,
    /// Why it has failed.
    error: Option<String>,
    /// From the last fetch that has succeeded.
    metadata: Option<Arc<ProviderMetadata>>,
}

impl FetchState {
    /// Stores the result of a fetch. Logs only the beginning and the end of an outage.
    fn record(&mut self, fetch_number: u64, fetched: Result<ProviderMetadata, String>) {
        self.fetch_number = fetch_number;
        match fetched {
            Ok(metadata) => {
                if self.error.is_some() {
                    tracing::info!("the provider of single sign-on answers again");
                }
                self.error = None;
                self.metadata = Some(Arc::new(metadata));
            }
            Err(error) => {
                if self.error.is_none() {
                    tracing::warn!(
                        error,
                        "cannot get the keys of the provider of single sign-on"
                    );
                }
                self.error = Some(error);
            }
        }
    }
}

/// Parses a JWK into its `kid` and its key. `None` unless it is a public key for signatures.
fn parse_signing_key(json: Value) -> Option<(Option<String>, DecodingKey)> {
    let jwk: Jwk = serde_json::from_value(json).ok()?;
    let key = DecodingKey::from_jwk(&jwk).ok()?;

    let is_public = key.family() != AlgorithmFamily::Hmac;
    let is_for_signatures = matches!(
        jwk.common.public_key_use,
        None | Some(PublicKeyUse::Signature)
    );
    if is_public && is_for_signatures {
        Some((jwk.common.key_id, key))
    } else {
        None
    }
}

/// The configured provider.
pub struct OidcProvider {
    /// The settings of single sign-on.
    pub settings: OidcSettings,
    pub(super) http: ProviderClient,
    pub(super) tokens: VerifiedTokens<ProviderMetadata>,
    pub(super) exchanges: Arc<Quota>,
    cache: Arc<ProviderCache>,
    fetches_begun: AtomicU64,
    fetched: watch::Sender<FetchState>,
    wanted: Notify,
}

impl OidcProvider {
    /// Prepares the client without contacting the provider. Fails if the file with its CAs cannot
    /// be used.
    pub fn new(settings: OidcSettings, cache: ProviderCache) -> Result<Self, TlsError> {
        let roots = match &settings.ca {
            Some(file) => tls::roots(file)?,
            None => tls::system_roots().unwrap_or_else(RootCertStore::empty),
        };
        let tls = tls::client(roots, None).expect("only a client certificate can be invalid");
        let http = client_builder(tls)
            .timeout(REQUEST_TIMEOUT)
            .build()
            .expect("the settings of the client are valid");
        Ok(Self {
            settings,
            http: ProviderClient(http),
            tokens: VerifiedTokens::default(),
            exchanges: Quota::new(EXCHANGES),
            cache: Arc::new(cache),
            fetches_begun: AtomicU64::new(0),
            fetched: watch::Sender::default(),
            wanted: Notify::new(),
        })
    }

    /// Keeps the endpoints and the keys up to date. Logs when that begins or ceases to fail. Never
    /// returns.
    pub(crate) fn follow<'a>(&'a self, runtime: &'a Runtime) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            tokio::join!(self.fetch_regularly(runtime), self.cache.write_updates());
        })
    }

    async fn fetch_regularly(&self, runtime: &Runtime) {
        loop {
            let number = self.fetches_begun.fetch_add(1, SeqCst) + 1;
            let fetched = self.fetch().await;
            let now = runtime.clock().now().wall;
            match &fetched {
                Ok(documents) => self.cache.update(documents.clone(), now),
                // Not before the fetch, because the provider may have withdrawn a stored key.
                Err(_) if number == 1 => self.use_stored_keys(now).await,
                Err(_) => {}
            }

            let pause = if fetched.is_ok() {
                REFRESH_PERIOD
            } else {
                RETRY_PERIOD
            };
            self.fetched
                .send_modify(|state| state.record(number, fetched.map(Into::into)));

            // A request for new keys cuts the second pause short, but never the first.
            sleep(MIN_PAUSE).await;
            let _ = timeout(pause, self.wanted.notified()).await;
        }
    }

    /// Takes the endpoints and the keys that an earlier run of this node has stored, if any.
    async fn use_stored_keys(&self, now: Millis) {
        let cache = self.cache.clone();
        let issuer = self.settings.issuer.text.clone();
        let stored = tokio::task::spawn_blocking(move || cache.load(&issuer, now)).await;

        if let Ok(Some(documents)) = stored {
            tracing::info!("using the stored keys of the provider of single sign-on");
            self.fetched
                .send_modify(|state| state.metadata = Some(Arc::new(documents.into())));
        }
    }

    /// Reads the discovery document, and then the keys that it points to.
    async fn fetch(&self) -> Result<ProviderDocuments, String> {
        let issuer = &self.settings.issuer.text;
        let url = format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        );
        let endpoints: DiscoveryDocument = self.http.get(&url, None).await?;
        if endpoints.issuer != *issuer {
            return Err(format!(
                "it calls itself {:.200}, and oidc_issuer is {issuer}",
                endpoints.issuer
            ));
        }

        let KeySet { keys } = self.http.get(&endpoints.jwks_uri, None).await?;
        Ok(ProviderDocuments { endpoints, keys })
    }

    /// The last known endpoints and keys. Fails if there are none yet.
    pub(super) fn metadata(&self) -> Result<Arc<ProviderMetadata>, OidcError> {
        let FetchState {
            metadata, error, ..
        } = &*self.fetched.borrow();
        metadata.clone().ok_or_else(|| {
            OidcError::Unavailable(error.as_deref().unwrap_or("no answer yet").to_owned())
        })
    }

    /// Waits for a fetch that begins after this call. Fails if that fails or takes too long.
    pub(crate) async fn refresh(&self) -> Result<(), OidcError> {
        let begun = self.fetches_begun.load(SeqCst);
        self.wanted.notify_one();
        let mut states = self.fetched.subscribe();
        let error = match timeout(
            REFRESH_TIMEOUT,
            states.wait_for(|state| state.fetch_number > begun),
        )
        .await
        {
            Ok(Ok(state)) => state.error.clone(),
            _ => Some("it does not answer in time".to_owned()),
        };
        error.map_or(Ok(()), |why| Err(OidcError::Unavailable(why)))
    }
}

/// Sends requests to the provider. Responses are limited in time and size.
#[derive(Clone)]
pub(super) struct ProviderClient(reqwest::Client);

impl ProviderClient {
    /// Sends a request, and reads the whole response.
    async fn send(&self, request: reqwest::Request) -> Result<HttpResponse, String> {
        // The provider names its endpoints. None of them may get a secret in the clear.
        request.url().as_str().parse::<SecureUrl>()?;
        let mut response = self
            .0
            .execute(request)
            .await
            .map_err(|error| with_causes(&error))?;

        let mut buffered = HttpResponse::default();
        *buffered.status_mut() = response.status();
        *buffered.headers_mut() = response.headers().clone();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(|error| with_causes(&error))?
        {
            buffered.body_mut().extend_from_slice(&chunk);
            if buffered.body().len() > RESPONSE_BYTES {
                return Err(format!(
                    "{} has more than {RESPONSE_BYTES} bytes",
                    response.url()
                ));
            }
        }
        Ok(buffered)
    }

    /// Reads a JSON document, with an access token if one is given.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        url: &str,
        token: Option<&str>,
    ) -> Result<T, String> {
        let body = self.get_body(url, token).await?;
        serde_json::from_slice(&body).map_err(|error| format!("{url}: {error}"))
    }

    /// The part of [`Self::get`] that is not generic.
    async fn get_body(&self, url: &str, token: Option<&str>) -> Result<Vec<u8>, String> {
        let mut request = self.0.get(url);
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }

        let response = self
            .send(request.build().map_err(|error| with_causes(&error))?)
            .await?;
        if !response.status().is_success() {
            return Err(format!("{url} answers {}", response.status()));
        }
        Ok(response.into_body())
    }
}

impl<'c> AsyncHttpClient<'c> for ProviderClient {
    type Error = OidcError;
    type Future = BoxFuture<'c, Result<HttpResponse, OidcError>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let request = request
                .try_into()
                .map_err(|error| OidcError::Unavailable(with_causes(&error)))?;
            self.send(request).await.map_err(OidcError::Unavailable)
        })
    }
}

/// An error with its causes, which say whether the name, the connection or the certificate is at
/// fault.
fn with_causes(error: &reqwest::Error) -> String {
    let chain = std::iter::successors(Some(error as &dyn Error), |&error| error.source());
    chain
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}
