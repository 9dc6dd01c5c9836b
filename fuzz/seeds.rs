//! Writes requests of real clients into the corpus of each target. Run `cargo run --example seeds`
//! in this directory.

use std::{fs, io, path::Path};

use base64::{Engine, prelude::BASE64_STANDARD};
// `.ci/fuzz` links this program to instrumented crates, which call into libFuzzer.
use libfuzzer_sys as _;
use prost::Message;
use roster_test_support::decoder::{check, dns, http, peer, raft, samples, xds};
use roster_wire::envelope::payload;

/// Writes samples into the corpus of a target.
fn write(target: &str, samples: impl IntoIterator<Item = impl AsRef<[u8]>>) -> io::Result<()> {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("corpus")
        .join(target);
    fs::create_dir_all(&corpus)?;
    let mut samples = samples.into_iter().enumerate();
    samples
        .try_for_each(|(place, sample)| fs::write(corpus.join(format!("sample-{place}")), sample))
}

fn main() -> io::Result<()> {
    let requests = || samples::SAMPLES.iter().copied();
    write(
        "payload",
        requests().map(|(kind, body)| payload(kind, body).encode_to_vec()),
    )?;
    write(
        "body",
        requests()
            .flat_map(|(_, body)| (0..8).map(move |kind| [&[kind], body.as_bytes()].concat())),
    )?;
    write("ack", check::UDP_ACKS)?;
    write("dns", dns::samples())?;
    write("xds", xds::samples())?;
    write("token", [check::CLAIMS])?;
    write(
        "frame",
        peer::samples()
            .iter()
            .map(|frame| [&[0], &frame[..]].concat()),
    )?;
    let commands = include_str!("../tests/releases/next/proposals")
        .lines()
        .flat_map(|line| BASE64_STANDARD.decode(line));
    let commands: Vec<_> = commands.collect();
    write(
        "raft",
        commands
            .windows(3)
            .map(|some| raft::append_request(some.to_vec())),
    )?;
    let backup = include_bytes!("../tests/releases/1.0.0-rc.1/backup");
    write("backup", [&backup[..backup.len() - 4]])?;
    let as_query_and_form = |(operation, number): (http::Operation, u8)| {
        let example = operation.example.as_bytes();
        [
            [&[number, 0], example, b"\n"].concat(),
            [&[number, 1, b'\n'], example].concat(),
        ]
    };
    write(
        "http",
        http::Server::start()
            .operations
            .into_iter()
            .zip(0..=u8::MAX)
            .flat_map(as_query_and_form),
    )
}
