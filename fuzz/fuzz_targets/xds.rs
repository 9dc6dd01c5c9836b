//! Any bytes as a request for xDS.
#![no_main]

use roster_test_support::decoder::xds;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    xds::request(bytes);
});
