#!/usr/bin/env bash
# Question: how large does the file of sled get if it holds a queue of at most 1.5 MiB, and the program flushes it itself?
# Guess: a few times the data. `flush_every_ms(None)` only leaves the flushing to the program, and more writes need more space.
# What happens: about 17 MiB after 20 rounds, and less than half of that with additional useless writes. Deleting leaves markers
#   of free pages, each of which keeps a segment of 512 KiB in use until sled moves it. `flush` moves nothing. Without the
#   background thread, sled moves one page each time it rewrites another, as it does at every tenth write to a page.
# Versions: sled 0.34.7
# Date: 2026-12-31
# Why it matters to a registry: a Raft log is such a queue. Its file can grow for over an hour although the log is purged.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

mkdir src
cat > Cargo.toml <<'TOML'
[package]
name = "finding"
version = "0.0.0"
edition = "2024"

[dependencies]
sled = "=0.34.7"

[profile.dev]
debug = false
TOML
cat > src/main.rs <<'RUST'
fn file_size(path: &str, useless_pairs: usize) -> sled::Result<u64> {
    let database = sled::Config::new().path(path).flush_every_ms(None).open()?;
    let queue = database.open_tree("queue")?;
    let (mut first, mut end) = (0_u64, 0_u64);
    for (entries, bytes) in [(2_048, 16)].into_iter().chain([(256, 4_096); 20]) {
        for _ in 0..entries {
            queue.insert(end.to_be_bytes(), vec![1; bytes])?;
            end += 1;
        }
        while end - first > 128 {
            queue.remove(first.to_be_bytes())?;
            first += 1;
            for _ in 0..useless_pairs {
                database.insert("x", "")?;
                database.remove("x")?;
            }
        }
        database.flush()?;
    }
    database.size_on_disk()
}

fn main() -> sled::Result<()> {
    let (plain, busy) = (file_size("plain", 0)?, file_size("busy", 5)?);
    println!("sled 0.34.7: {} MiB, but {} MiB with useless writes", plain >> 20, busy >> 20);
    assert!(plain > 2 * busy, "the behaviour has changed");
    Ok(())
}
RUST
cargo run --quiet
