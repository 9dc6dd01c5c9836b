//! Replays recorded traffic between Nacos servers and clients against a node, and compares the
//! responses.

mod auth;
mod compare;
mod decode;
mod deviations;
mod errors;
mod fields;
mod fixture;
mod names;
mod peer;
mod registered;
mod replay;
mod setup;
mod special;
mod timed;
mod verdict;
