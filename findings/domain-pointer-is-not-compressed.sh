#!/usr/bin/env bash
# Question: in most DNS answers, the owner of a record is only a pointer to the name in the question. Does the crate `domain`
#   call such a name compressed?
# Guess: yes. It is the most common form of compression.
# What happens: `ParsedName::is_compressed` is false for it. It is true only if labels come before the pointer. So false does
#   not mean that the bytes of the name are where it was parsed.
# Versions: domain 0.12.3
# Date: 2026-12-26
# Why it matters to a registry: a DNS server that copies a name by its position and its length copies other bytes.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

mkdir src
cat > Cargo.toml <<'TOML'
[package]
name = "finding"
edition = "2024"

[dependencies]
domain = { version = "=0.12.3", default-features = false, features = ["std"] }
TOML
cat > src/main.rs <<'RUST'
fn main() {
    let address = b"\0\x01\0\x01\0\0\0\x05\0\x04\x7f\0\0\x01";
    let question = b"\0\x07\x84\0\0\x01\0\x02\0\0\0\0\x06orders\x04test\0\0\x01\0\x01";
    let answer = [&question[..], b"\xc0\x0c", address, b"\x01a\xc0\x0c", address].concat();
    for record in domain::base::Message::from_slice(&answer).unwrap().answer().unwrap() {
        let owner = record.unwrap().owner();
        println!("{owner} compressed: {}", owner.is_compressed());
    }
}
RUST

seen=$(cargo run --quiet)
printf 'domain 0.12.3, a name that is only a pointer, and one with a label before it:\n%s\n' "$seen"
[[ $seen == $'orders.test compressed: false\na.orders.test compressed: true' ]]
