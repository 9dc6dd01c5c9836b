//! Any bytes as a datagram to the socket for UDP pushes.
#![no_main]

use roster_test_support::decoder::check;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    check::datagram(bytes);
});
