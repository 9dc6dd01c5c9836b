//! The node that a command talks to, with or without TLS.

use std::{fmt, path::Path};

use clap::Args;
use reqwest::{Client, Method, RequestBuilder};
use roster_auth::COMMAND_LINE_AGENT;
use roster_net::{http::client_builder, tls::ClientTlsArgs};
use roster_process::login_of_commands;

use crate::login::TokenFile;

/// The node that a command talks to.
#[derive(Args, Clone, Debug)]
pub(super) struct NodeAddress {
    /// Main address of the node; https://HOST:PORT uses TLS.
    #[arg(
        long,
        env = "ROSTER_SERVER",
        default_value = "127.0.0.1:8848",
        value_name = "HOST:PORT",
        value_parser = one_address
    )]
    server: String,
    #[command(flatten)]
    tls: ClientTlsArgs,
    /// Replaces all other credentials.
    #[arg(skip)]
    token: Option<String>,
}

/// Parses `--server`. Refuses a list of addresses with commas: SDKs accept such a list, but a
/// command talks to only one node.
fn one_address(text: &str) -> Result<String, &'static str> {
    if text.contains(',') {
        Err("give the address of one node; any of them will do")
    } else {
        Ok(text.to_owned())
    }
}

impl NodeAddress {
    /// A node without TLS.
    pub(super) fn plain(address: &str) -> Self {
        Self {
            server: address.to_owned(),
            tls: ClientTlsArgs::default(),
            token: None,
        }
    }

    /// Sends this token, whatever the environment has.
    pub(super) fn with_token(self, token: String) -> Self {
        Self {
            token: Some(token),
            ..self
        }
    }

    /// The URL of a path on this node.
    pub(super) fn url(&self, path: &str) -> String {
        let scheme = if self.server.contains("://") {
            ""
        } else {
            "http://"
        };
        format!("{scheme}{}{path}", self.server.trim_end_matches('/'))
    }

    /// The file with the CA of the node's certificate, if it is given.
    pub(super) fn ca(&self) -> Option<&Path> {
        self.tls.ca.as_deref()
    }

    /// Prepares a request to a path on this node. The credentials come from the environment or else
    /// from `roster login`, because other users of the machine could see them in a flag.
    pub(super) fn request(&self, method: Method, path: &str) -> anyhow::Result<RequestBuilder> {
        let request = self.client()?.request(method, self.url(path));
        if let Some(token) = &self.token {
            return Ok(request.bearer_auth(token));
        }
        if let Some((user, password)) = login_of_commands() {
            return Ok(request.basic_auth(user, Some(password)));
        }

        // Accounts of services often have no home directory, and many requests need no login.
        if let Ok(mut file) = TokenFile::load()
            && let Some(token) = file.take(self)
        {
            return Ok(request.bearer_auth(token));
        }
        Ok(request)
    }

    /// Builds an HTTP client that trusts `--ca` or else the CAs of the system, with the client
    /// certificate if there is one.
    fn client(&self) -> anyhow::Result<Client> {
        let tls = self.tls.config_for(&self.server)?;
        Ok(client_builder(tls).user_agent(COMMAND_LINE_AGENT).build()?)
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_scheme_uses_http() {
        for (address, url) in [
            ("127.0.0.1:8848", "http://127.0.0.1:8848/metrics"),
            ("https://n1:8848", "https://n1:8848/metrics"),
            ("http://n1:8848/", "http://n1:8848/metrics"),
        ] {
            assert_eq!(NodeAddress::plain(address).url("/metrics"), url);
        }
    }
}
