//! Any bytes as a gRPC payload, the first thing that a node decodes.
#![no_main]

use roster_test_support::decoder::check;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    check::payload(bytes);
});
