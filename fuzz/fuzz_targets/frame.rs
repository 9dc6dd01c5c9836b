//! Any bytes as a message from another node. The first byte chooses the sender and how much time
//! has passed. The rest is the frame.
#![no_main]

use roster_test_support::decoder::peer;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    peer::receive(bytes);
});
