//! Checks for any bytes that a node may receive. `tests/decoder` and the fuzz targets run them.

pub mod check;
pub mod dns;
pub mod http;
pub mod peer;
pub mod raft;
pub mod samples;
pub mod xds;
