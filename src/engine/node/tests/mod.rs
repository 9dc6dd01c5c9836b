//! Scenarios that drive whole nodes through `handle` and `poll`. `nodes.rs` has the small cluster
//! that many of them use.

mod absent_member;
mod acks;
mod beat;
mod cluster;
mod configs;
mod disconnect;
mod drain;
mod evacuation;
mod fuzzy_watch;
mod history;
mod holds;
mod hour;
mod invariants;
mod loading;
mod membership;
mod merge;
mod moves;
mod nodes;
mod non_voters;
mod overload;
mod overrides;
mod polling;
mod probes;
mod regressions;
mod replaced;
mod selector;
mod serving;
mod standalone;
mod steps;
mod suspicion;

use super::*;
