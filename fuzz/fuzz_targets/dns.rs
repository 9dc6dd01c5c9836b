//! Any bytes as a DNS query.
#![no_main]

use roster_test_support::decoder::dns;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    dns::ask(bytes);
});
