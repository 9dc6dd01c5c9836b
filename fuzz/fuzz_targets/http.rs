//! Any bytes as an HTTP request to a node. The first byte chooses the operation, the second one the
//! content type. The first line of the rest is the query, and the other lines are the body.
#![no_main]

use roster_test_support::decoder::http;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    http::ask(bytes);
});
