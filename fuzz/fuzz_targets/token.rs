//! Any bytes as a token, and as the claims of a token with the right signature.
#![no_main]

use roster_test_support::decoder::check;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    check::token(bytes);
});
