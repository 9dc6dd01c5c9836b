//! How a person signs in: the authorization code flow with PKCE (RFC 7636) for the console, and the
//! device flow (RFC 8628) for `roster login`. Both end with a token of Roster.
//!
//! A node keeps nothing between the steps, so each step may arrive at another node.

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use oauth2::{
    AsyncHttpClient, AuthType, AuthUrl, AuthorizationCode, Client, ClientId, CsrfToken,
    DeviceAuthorizationUrl, EndpointNotSet, EndpointSet, ErrorResponse, ExtraTokenFields,
    HttpRequest, HttpResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError,
    Scope, StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse,
    TokenResponse, TokenUrl,
    basic::{
        BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
        BasicTokenType,
    },
    url::Url,
};
use roster_engine::acl::Session;
use roster_model::Millis;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{sync::SetOnce, time::sleep};

use crate::{
    AuthError, Authorizer, IssuedToken, Principal,
    oidc::{
        CALLBACK_PATH, OidcError, OidcProvider, SecureUrl,
        claims::ClaimSet,
        provider::{EXCHANGE_WINDOW, ProviderClient, ProviderMetadata},
    },
};

/// The pause between two polls of the device flow, unless the provider names another one.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);

/// What OpenID Connect adds to the response of the token endpoint.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

type ProviderTokens = StandardTokenResponse<IdTokenField, BasicTokenType>;
type OAuthClient<Token = EndpointSet> = Client<
    BasicErrorResponse,
    ProviderTokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    Token,
>;

/// The secrets of one sign-in to the console. The browser keeps them until the callback.
#[derive(Serialize, Deserialize)]
pub struct SignInAttempt {
    state: CsrfToken,
    nonce: CsrfToken,
    verifier: PkceCodeVerifier,
}

/// The provider's response to the beginning of a device flow.
pub type DeviceAuthorization = StandardDeviceAuthorizationResponse;

/// How far a device flow has got.
pub enum DevicePoll {
    /// The person has not finished yet.
    Pending,
    /// The same, and the caller must ask less often.
    SlowDown,
    /// The person has signed in.
    Done(IssuedToken),
}

/// Remembers a request of the device flow that got no response. The library would just pause, as
/// for `slow_down`.
struct PollingClient {
    http: ProviderClient,
    outage: SetOnce<OidcError>,
}

impl<'c> AsyncHttpClient<'c> for PollingClient {
    type Error = OidcError;
    type Future = BoxFuture<'c, Result<HttpResponse, OidcError>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        self.http
            .call(request)
            .inspect_err(|error| drop(self.outage.set(error.clone())))
            .boxed()
    }
}

/// The URL of an endpoint that the provider may lack.
fn endpoint(url: Option<&String>) -> Result<Url, OidcError> {
    Ok(url
        .ok_or(OidcError::Unsupported)?
        .parse::<SecureUrl>()
        .map_err(OidcError::Unavailable)?
        .url)
}

fn failure<T: ErrorResponse>(error: RequestTokenError<OidcError, T>) -> OidcError {
    match error {
        RequestTokenError::ServerResponse(refusal) => {
            OidcError::Refused(format!("{:.200}", refusal.to_string()))
        }
        RequestTokenError::Request(error) => error,
        other => OidcError::Unavailable(other.to_string()),
    }
}

impl OidcProvider {
    /// The provider's endpoints, and Roster as its client. Waits briefly if the provider has never
    /// answered.
    async fn client(&self) -> Result<(Arc<ProviderMetadata>, OAuthClient), OidcError> {
        if self.metadata().is_err() {
            self.refresh().await?;
        }
        let metadata = self.metadata()?;
        let methods = &metadata.endpoints.token_endpoint_auth_methods_supported;
        let has_basic =
            methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        let client =
            OAuthClient::<EndpointNotSet>::new(ClientId::new(self.settings.client_id.clone()))
                .set_auth_type(if has_basic {
                    AuthType::BasicAuth
                } else {
                    AuthType::RequestBody
                })
                .set_token_uri(TokenUrl::from_url(endpoint(
                    metadata.endpoints.token_endpoint.as_ref(),
                )?));
        Ok((
            metadata,
            self.settings
                .client_secret
                .iter()
                .cloned()
                .fold(client, Client::set_client_secret),
        ))
    }

    fn scopes(&self) -> impl Iterator<Item = Scope> {
        let others = self
            .settings
            .scopes
            .iter()
            .filter(|scope| *scope != "openid")
            .cloned();
        ["openid".to_owned()]
            .into_iter()
            .chain(others)
            .map(Scope::new)
    }

    fn redirect_url(&self) -> Result<RedirectUrl, OidcError> {
        let console = self.settings.console_url.as_ref().ok_or(OidcError::Off)?;
        Ok(RedirectUrl::new(console.with_path(CALLBACK_PATH)).expect("a path on a valid origin"))
    }

    /// Counts a request to the provider, and fails if there are too many. Anybody can cause these,
    /// and a provider may block a client that floods it. So their rate is limited, and callers get
    /// fair shares.
    fn admit_exchange(&self, sender: &Principal) -> Result<(), OidcError> {
        let share = self.exchanges.take(sender.party(), 1);
        let share =
            share.ok_or_else(|| OidcError::Unavailable("too many sign-ins at once".into()))?;
        tokio::spawn(sleep(EXCHANGE_WINDOW).map(|()| drop(share)));
        Ok(())
    }

    /// Verifies the ID token of a sign-in (OpenID Connect Core, 3.1.3.7), and returns the session
    /// of its identity.
    async fn identify(
        &self,
        tokens: &ProviderTokens,
        nonce: Option<&CsrfToken>,
        now: Millis,
    ) -> Result<Session, OidcError> {
        let token = tokens
            .extra_fields()
            .id_token
            .as_deref()
            .ok_or(OidcError::Unsigned)?;
        let client = &self.settings.client_id;
        let verify = || self.verified_claims(token, std::slice::from_ref(client), now);
        if verify().is_err_and(|error| error.needs_keys()) {
            self.refresh().await?;
        }
        let mut claims = verify()?;
        let text = |name| claims.get(name).and_then(Value::as_str);
        if text("azp").is_some_and(|party| party != client) {
            return Err(OidcError::WrongAudience);
        } else if nonce.is_some_and(|nonce| text("nonce") != Some(nonce.secret())) {
            return Err(OidcError::WrongNonce);
        }
        // By the standard, the claims of a scope come from this endpoint. Many providers also put
        // them into the token.
        let metadata = self.metadata()?;
        if let Some(url) = metadata
            .endpoints
            .userinfo_endpoint
            .as_ref()
            .filter(|_| self.roles_claim(&claims).is_none())
        {
            let info: ClaimSet = self
                .http
                .get(url, Some(tokens.access_token().secret()))
                .await
                .map_err(OidcError::Unavailable)?;
            if info.get("sub") != claims.get("sub") {
                return Err(OidcError::InvalidClaim("sub".into()));
            }
            claims = info;
        }
        self.session(&claims)
    }
}

impl Authorizer {
    fn provider(&self) -> Result<&OidcProvider, OidcError> {
        self.oidc.as_ref().ok_or(OidcError::Off)
    }

    /// Begins a sign-in to the console. Returns the provider's page for the browser, and what the
    /// callback needs.
    pub async fn begin_sign_in(&self) -> Result<(String, SignInAttempt), AuthError> {
        let provider = self.provider()?;
        let redirect = provider.redirect_url()?;
        let (metadata, client) = provider.client().await?;
        let page = AuthUrl::from_url(endpoint(
            metadata.endpoints.authorization_endpoint.as_ref(),
        )?);
        let client = client.set_auth_uri(page).set_redirect_uri(redirect);
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = CsrfToken::new_random();
        let request = client
            .authorize_url(CsrfToken::new_random)
            .add_scopes(provider.scopes())
            .set_pkce_challenge(challenge);
        let (url, state) = request.add_extra_param("nonce", nonce.secret()).url();
        Ok((
            url.into(),
            SignInAttempt {
                state,
                nonce,
                verifier,
            },
        ))
    }

    /// Completes a sign-in with the parameters of the callback, and issues a token. `attempt` is
    /// what the browser has kept.
    pub async fn finish_sign_in(
        &self,
        attempt: Option<SignInAttempt>,
        callback: &[(String, String)],
        sender: &Principal,
    ) -> Result<IssuedToken, AuthError> {
        let provider = self.provider()?;
        let param = |name| {
            callback
                .iter()
                .find(|(key, _)| key == name)
                .map(|(_, value)| value)
        };
        let session = async {
            let attempt = attempt.filter(|attempt| param("state") == Some(attempt.state.secret()));
            let attempt = attempt.ok_or(OidcError::WrongState)?;
            if param("iss").is_some_and(|issuer| *issuer != provider.settings.issuer.text) {
                return Err(OidcError::WrongIssuer);
            }
            let refused = || {
                OidcError::Refused(format!(
                    "{:.64}",
                    param("error").map_or("no code", String::as_str)
                ))
            };
            let code = AuthorizationCode::new(param("code").ok_or_else(refused)?.clone());
            provider.admit_exchange(sender)?;
            let client = provider
                .client()
                .await?
                .1
                .set_redirect_uri(provider.redirect_url()?);
            let request = client
                .exchange_code(code)
                .set_pkce_verifier(attempt.verifier);
            let tokens = request
                .request_async(&provider.http)
                .await
                .map_err(failure)?;
            provider
                .identify(&tokens, Some(&attempt.nonce), self.now())
                .await
        };
        self.signed_in(session.await, sender).await
    }

    /// Begins a device flow. The node talks to the provider, so that a command needs neither its
    /// address nor a secret.
    pub async fn begin_device_login(
        &self,
        sender: &Principal,
    ) -> Result<DeviceAuthorization, AuthError> {
        let provider = self.provider()?;
        provider.admit_exchange(sender)?;
        let (metadata, client) = provider.client().await?;
        let url = DeviceAuthorizationUrl::from_url(endpoint(
            metadata.endpoints.device_authorization_endpoint.as_ref(),
        )?);
        let client = client.set_device_authorization_url(url);
        let request = client.exchange_device_code().add_scopes(provider.scopes());
        request
            .request_async(&provider.http)
            .await
            .map_err(|error| self.refuse_sign_in(failure(error), sender))
    }

    /// Asks the provider once whether the person has confirmed a device code, and then issues a
    /// token.
    pub async fn poll_device_login(
        &self,
        device_code: &str,
        sender: &Principal,
    ) -> Result<DevicePoll, AuthError> {
        let provider = self.provider()?;
        provider.admit_exchange(sender)?;
        let (_, client) = provider.client().await?;
        let begun = json!({
            "device_code": device_code, "user_code": "", "verification_uri": provider.settings.issuer.text,
            "expires_in": 60, "interval": DEFAULT_INTERVAL.as_secs(),
        });
        let begun: DeviceAuthorization =
            serde_json::from_value(begun).expect("all members that it needs");
        // The library polls in a loop. Its first pause ends this call, because the caller does the
        // waiting.
        let first_pause = SetOnce::new();
        let pause = |length| {
            let _ = first_pause.set(length);
            pending()
        };
        let http = PollingClient {
            http: provider.http.clone(),
            outage: SetOnce::new(),
        };
        let tokens = tokio::select! {
            tokens = client.exchange_device_access_token(&begun).request_async(&http, pause, None) => tokens,
            length = first_pause.wait() => return match http.outage.get() {
                Some(error) => Err(error.clone().into()),
                None if *length > DEFAULT_INTERVAL => Ok(DevicePoll::SlowDown),
                None => Ok(DevicePoll::Pending),
            },
        };
        let tokens = tokens.map_err(|error| self.refuse_sign_in(failure(error), sender))?;
        self.signed_in(provider.identify(&tokens, None, self.now()).await, sender)
            .await
            .map(DevicePoll::Done)
    }
}
