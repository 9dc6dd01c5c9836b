//! A node in the process of the test, with real sockets. The official Rust client uses it, and so do clients that send any data.
//! Recorded traffic with Nacos is replayed.

mod auth;
mod budget;
mod checks;
mod connection;
mod console;
mod context;
mod cors;
mod datagram;
mod dns;
mod documents;
mod drain;
mod explain;
mod golden;
mod http;
mod http_golden;
mod http_limits;
mod large_lists;
mod lenient;
mod listing;
mod metadata;
mod metrics;
mod openapi;
mod operator;
mod overrides;
mod pages;
mod persistent;
mod sdk;
mod sdk_documents;
mod search;
mod settings;
mod support;
mod tls;
mod watch;
mod xds;
