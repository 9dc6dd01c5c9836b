//! The file with the id of the node.
//!
//! It has one line: `roster-node-id 1 <32 hexadecimal digits> <crc32 of the text before>`. It is
//! written at the first start.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use roster_model::NodeId;
use roster_platform::durable;
use thiserror::Error;

pub(super) const NAME: &str = "node-id";

/// Why the id of the node cannot be read or created.
#[derive(Debug, Error)]
pub enum NodeIdFileError {
    /// The disk reports an error.
    #[error("cannot access the node id file {path}: {cause}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// The content is wrong.
    #[error(
        "the node id file {path} is damaged; restore it, or remove it to start as a new node: the \
         other nodes then treat the old one as dead"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The system returns no random numbers.
    #[error("cannot create a node id: {0}")]
    Random(#[from] getrandom::Error),
}

/// Reads the id of the node from its file in `dir`. If there is no file, creates a random id and
/// writes it to disk. A damaged file is an error, and is not replaced.
pub(super) fn load_or_create_id(dir: &Path) -> Result<NodeId, NodeIdFileError> {
    let path = dir.join(NAME);
    let failed = |cause| NodeIdFileError::Io {
        path: path.clone(),
        cause,
    };
    if let Some(line) = durable::read(&path).map_err(failed)? {
        return parse(&line).ok_or(NodeIdFileError::Damaged { path });
    }
    let id = NodeId(random_bits()?);
    durable::replace(dir, NAME, |file| file.write_all(render(id).as_bytes())).map_err(failed)?;
    Ok(id)
}

/// Gets 128 random bits from the operating system, for ids and for seeds.
pub fn random_bits() -> Result<u128, getrandom::Error> {
    let mut bits = [0; size_of::<u128>()];
    getrandom::fill(&mut bits)?;
    Ok(u128::from_be_bytes(bits))
}

/// Formats the line of the node id file, with its checksum.
fn render(id: NodeId) -> String {
    durable::seal(&format!("roster-node-id 1 {id}"))
}

/// Reads the id from the line of a node id file. Returns `None` if the line is damaged.
fn parse(line: &[u8]) -> Option<NodeId> {
    durable::unseal(line)?
        .strip_prefix("roster-node-id 1 ")?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_id_of_a_node_does_not_change() {
        let dirs = [
            tempfile::tempdir().expect("a directory"),
            tempfile::tempdir().expect("a directory"),
        ];
        let ids = dirs
            .each_ref()
            .map(|dir| load_or_create_id(dir.path()).expect("drawn"));
        assert_ne!(ids[0], ids[1]);
        assert_eq!(load_or_create_id(dirs[0].path()).expect("loads"), ids[0]);
    }

    #[test]
    fn a_damaged_file_is_an_error_and_creates_no_new_id() {
        let dir = tempfile::tempdir().expect("a directory");
        let whole = render(NodeId(0x17));
        for text in [
            "",
            "roster-node-id 1 17 00000000\n",
            &whole.replace("0017", "0018"),
            &whole[..20],
        ] {
            fs::write(dir.path().join(NAME), text).expect("writes");
            let error = load_or_create_id(dir.path()).expect_err("damaged");
            assert!(matches!(error, NodeIdFileError::Damaged { .. }), "{text:?}");
            assert!(
                error
                    .to_string()
                    .contains("remove it to start as a new node"),
                "{error}"
            );
        }
    }

    #[test]
    fn the_first_format_stays_readable() {
        let line = b"roster-node-id 1 00000000000000000000000000000017 fda855cc\n";
        assert_eq!(parse(line), Some(NodeId(0x17)), "{}", render(NodeId(0x17)));
    }
}
