//! The checks that the fuzz targets share with `tests/decoder`.

#[path = "../tests/decoder/check.rs"]
pub mod check;
#[path = "../tests/decoder/dns.rs"]
pub mod dns;
#[path = "../tests/decoder/http.rs"]
pub mod http;
#[path = "../tests/decoder/peer.rs"]
pub mod peer;
#[path = "../tests/decoder/raft.rs"]
pub mod raft;
#[path = "../tests/decoder/samples.rs"]
pub mod samples;
#[path = "../tests/decoder/xds.rs"]
pub mod xds;
