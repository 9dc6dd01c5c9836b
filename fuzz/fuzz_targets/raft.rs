//! Any bytes as the log entries that a leader sends.
#![no_main]

use roster_test_support::decoder::raft;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    raft::append(bytes);
});
