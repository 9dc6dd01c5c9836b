//! Any bytes as a DNS query.
#![no_main]

use std::cell::RefCell;

use shared::dns::Server;

thread_local! {
    static SERVER: RefCell<Server> = RefCell::new(Server::start());
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    SERVER.with_borrow_mut(|server| server.ask(bytes));
});
