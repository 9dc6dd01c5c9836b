//! The settings that all HTTP clients share. Only probes and the load generator use hyper directly,
//! because their cost is measured.

use reqwest::{Client, ClientBuilder, redirect::Policy};
use tokio_rustls::rustls::ClientConfig;

use crate::tls::{self, RootCertStore};

/// Prepares a client that talks only to the server in the URL of a request.
///
/// The client ignores proxy variables such as `HTTP_PROXY` and follows no redirects, because
/// requests carry passwords and tokens.
pub fn client_builder(mut tls: ClientConfig) -> ClientBuilder {
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    Client::builder()
        .use_preconfigured_tls(tls)
        .http1_only()
        .no_proxy()
        .redirect(Policy::none())
}

/// Prepares an HTTP client for servers without TLS. It uses no proxy and follows no redirects. It
/// trusts no certificate, so each `https` request fails.
pub fn plaintext_client_builder() -> ClientBuilder {
    client_builder(
        tls::client(RootCertStore::empty(), None)
            .expect("only a client certificate can be invalid"),
    )
}
