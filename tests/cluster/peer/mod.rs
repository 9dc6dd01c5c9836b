//! Nodes that talk over the cluster port with real sockets, and calls that no node would make.

mod attack;
mod forward;
mod link;
mod members;
mod raw;
mod recorder;
mod reject;
mod support;
