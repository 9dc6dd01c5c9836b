//! The stores and logs that real nodes of formats 6 and 8 have left (`tests/releases`).

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    path::PathBuf,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use flate2::read::GzDecoder;
use openraft::{EntryPayload, RaftLogReader, storage::RaftLogStorage, vote::RaftLeaderId};
use roster_engine_test_support::few_or_all;
use serde_json::Value;
use tempfile::TempDir;
use zip::ZipArchive;

use super::suite::{append, apply, machine};
use crate::{
    types::{Entry, LeaderId, LogId, RaftCommand},
    *,
};

const FORMAT_6: &str = "1.0.0-rc.2";
const FORMAT_8: &str = "1.0.0-rc.3";
const ARCHIVES: [&str; 2] = ["cluster.zip", "cluster-encrypted.zip"];

fn sample(release: &str, name: &str) -> File {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases");
    File::open(releases.join(release).join(name)).expect("a sample")
}

/// The data directories of three killed nodes.
struct KilledCluster {
    dir: TempDir,
    keys: KeyRing,
    /// The leader, and its applied index and state hash after the last acknowledged write.
    leader: String,
    index: u64,
    hash: u64,
}

impl KilledCluster {
    fn unpack(release: &str, archive: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut zip = ZipArchive::new(sample(release, archive)).expect("a zip");
        zip.extract(dir.path()).expect("is unpacked");

        let key_file = dir.path().join("keys");
        let keys = match key_file.exists() {
            true => KeyRing::load(&key_file).expect("keys"),
            false => KeyRing::default(),
        };
        let expected = fs::read(dir.path().join("expected.json")).expect("a file");
        let expected: Value = serde_json::from_slice(&expected).expect("JSON");
        let text = |name: &str| expected[name].as_str().expect("a text");
        Self {
            leader: text("leader").to_owned(),
            index: expected["index"].as_u64().expect("an index"),
            hash: u64::from_str_radix(text("hash"), 16).expect("a hash"),
            dir,
            keys,
        }
    }

    fn medium(&self, node: &str) -> OnDisk {
        OnDisk {
            dir: self.dir.path().join(node).join("raft/store"),
            keys: self.keys.clone(),
        }
    }
}

fn summary(store: &Store) -> String {
    format!("{:?} {:?}", store.log.meta(), store.shared.checkpoint())
}

#[tokio::test]
async fn killed_nodes_catch_up_to_the_state_that_their_leader_had() {
    for (release, archive) in [FORMAT_6, FORMAT_8]
        .into_iter()
        .flat_map(|release| ARCHIVES.map(|archive| (release, archive)))
    {
        let cluster = KilledCluster::unpack(release, archive);
        let leader = cluster.medium(&cluster.leader).open().expect("opens");
        let log = leader.log().try_get_log_entries(0..).await.expect("reads");
        drop(leader);
        let last = log.last().expect("an entry").log_id;
        assert!(last.index > cluster.index, "it has an uncommitted entry");
        let entries = |from: u64, to: u64| {
            let is_wanted = |entry: &&Entry| (from..=to).contains(&entry.log_id.index);
            Vec::from_iter(log.iter().filter(is_wanted).cloned())
        };

        let (mut applied_indexes, mut final_states) = (Vec::new(), Vec::new());
        for node in ["n1", "n2", "n3"] {
            let medium = cluster.medium(node);
            let store = medium.open().expect("opens");
            let format = database::read_format(&medium.dir).expect("a format");
            assert_eq!((format.number, format.key), (8, cluster.keys.primary_id()));

            let applied = store.shared.current().index();
            applied_indexes.push(applied);
            let missing = entries(store.log.meta().end(), last.index);
            if !missing.is_empty() {
                append(&mut store.log(), missing).await;
            }
            let mut machine = machine(&store);
            apply(&mut machine, entries(applied + 1, cluster.index)).await;
            let hash = store.shared.checkpoint().hash;
            assert_eq!(hash, cluster.hash, "{release}/{archive}: {node}");

            // The next leader may commit the rest, and a restart replays it.
            store.log().save_committed(Some(last)).await.expect("saves");
            drop((machine, store));
            final_states.push(medium.open().expect("opens").shared.checkpoint());
        }

        applied_indexes.dedup();
        assert!(
            applied_indexes.len() > 1,
            "the nodes were at different entries"
        );
        final_states.dedup();
        assert_eq!(final_states.len(), 1, "{final_states:?}");
        assert_eq!(final_states[0].last, Some(last));
    }
}

#[test]
fn a_migration_that_is_killed_at_any_step_can_be_started_again() {
    let archives = few_or_all(vec![ARCHIVES[1]], ARCHIVES.to_vec());
    for (archive, step) in archives
        .into_iter()
        .flat_map(|archive| (0..6).map(move |step| (archive, step)))
    {
        let cluster = KilledCluster::unpack(FORMAT_6, archive);
        let medium = cluster.medium(&cluster.leader);
        let path = |extension| -> PathBuf { medium.dir.with_extension(extension) };
        let store = medium.open_without_rewrite().expect("opens");
        let expected = summary(&store);
        rewrite::copy(&store, &path("rewritten"), &medium.keys).expect("copies");
        drop(store);
        assert!(format6::is_used_in(&medium.dir).expect("a format"));

        match step {
            0 => fs::rename(path("rewritten"), path("rewritten.new")).expect("renames"),
            1 => fs::write(path("rewritten").join("db/db"), "half a copy").expect("writes"),
            2 => {}
            _ => fs::rename(&medium.dir, path("former")).expect("renames"),
        }
        if step >= 4 {
            fs::rename(path("rewritten"), &medium.dir).expect("renames");
        }
        if step == 5 {
            fs::remove_dir_all(path("former").join("db")).expect("removes");
        }

        assert_eq!(
            summary(&medium.open().expect("opens")),
            expected,
            "step {step}"
        );
        assert!(!format6::is_used_in(&medium.dir).expect("a format"));
        for leftover in ["rewritten", "rewritten.new", "former"] {
            assert!(!path(leftover).exists(), "step {step}: {leftover}");
        }
    }
}

#[test]
fn a_damaged_store_of_format_6_is_salvaged() {
    for archive in ARCHIVES {
        let cluster = KilledCluster::unpack(FORMAT_6, archive);
        let medium = cluster.medium(&cluster.leader);
        fs::remove_file(medium.dir.join("db/conf")).expect("removes");
        assert!(matches!(medium.open(), Err(StoreError::Damaged { .. })));

        let saved = salvage(&medium.dir, &medium.keys).expect("reads");
        assert!(saved.applied.index() > cluster.index, "{archive}");
        assert!(saved.is_end_known && saved.lost.is_empty(), "{archive}");
    }
}

#[test]
fn each_entry_of_format_6_has_the_effect_that_it_had_then() {
    let log = BufReader::new(GzDecoder::new(sample(FORMAT_6, "log.gz")));
    let mut applied = AppliedState::default();
    let mut changed_by_new_rules = Vec::new();
    for (line, index) in log.lines().zip(1..) {
        let line = line.expect("a line");
        let (hash, payload) = line.split_once(' ').expect("two words");
        let payload = Bytes::from(BASE64_STANDARD.decode(payload).expect("Base64"));

        let mut by_new_rules = applied.state.clone();
        let (id, command) = format6::decode_command(&payload).expect("has format 6");
        by_new_rules.apply(&id, command);

        let entry = Entry {
            log_id: LogId::new(LeaderId::new(1, 1), index),
            payload: EntryPayload::Normal(RaftCommand(payload)),
        };
        let entry = DecodedEntry::decode(entry).expect("is decoded");
        applied.apply(entry, &mut Effects::default());
        assert_eq!(
            format!("{:016x}", applied.state.hash()),
            hash,
            "entry {index}"
        );
        if by_new_rules.hash() != applied.state.hash() {
            changed_by_new_rules.push(index);
        }
    }

    // The log must reach the old rules: before the first raise, at the limits, and in the history.
    for part in [1..251, 252..602, 602..772] {
        let is_reached = changed_by_new_rules
            .iter()
            .any(|index| part.contains(index));
        assert!(is_reached, "{part:?}: {changed_by_new_rules:?}");
    }
}
