//! Any bytes as the log entries that a leader sends.
#![no_main]

use shared::raft;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    raft::append(bytes);
});
