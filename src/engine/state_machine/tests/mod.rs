//! Tests that apply proposals to a state.

mod apply;
mod configs;
mod storage;
