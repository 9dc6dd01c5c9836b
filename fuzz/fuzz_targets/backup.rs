//! Any bytes as a backup, or as the snapshot that a leader sends. The checksum is added.
#![no_main]

use roster_test_support::decoder::raft;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    raft::restore(bytes);
});
