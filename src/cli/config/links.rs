//! Keeps the commands for a config directory inside that directory.
//!
//! Anybody who can commit a file can commit a symbolic link, and the pipeline that follows it may be
//! able to read secrets.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context, ensure};

use crate::printable;

/// Fails if `path`, which is below `dir`, leads to something that is not one of the directory's own
/// files: to a place outside, or to a hidden one such as `.git/config`. A path that leads nowhere
/// passes, because it cannot be read either.
pub(super) fn check_inside(dir: &Path, path: &Path) -> anyhow::Result<()> {
    let Ok(target) = path.canonicalize() else {
        return Ok(());
    };
    let root = dir
        .canonicalize()
        .with_context(|| format!("cannot read {}", dir.display()))?;

    let is_inside = target.strip_prefix(root).is_ok_and(|relative| {
        let mut parts = relative.components();
        parts.all(|part| !is_hidden(part) || Some(part.as_os_str()) == path.file_name())
    });
    ensure!(
        is_inside,
        "nothing was changed: {} is a link to {}, which is hidden or outside the directory; copy \
         the file instead",
        shown(path),
        shown(&target)
    );
    Ok(())
}

/// Fails if one of these paths is a link. Writing to it would change another file.
pub(super) fn check_no_links(paths: &[PathBuf]) -> anyhow::Result<()> {
    for path in paths {
        ensure!(
            !path.is_symlink(),
            "nothing was changed: {} is a link; remove it",
            shown(path)
        );
    }
    Ok(())
}

/// Names that begin with two dots do not count. A mounted ConfigMap keeps its files there.
fn is_hidden(part: Component<'_>) -> bool {
    let name = part.as_os_str().as_encoded_bytes();
    name.starts_with(b".") && !name.starts_with(b"..")
}

fn shown(path: &Path) -> String {
    printable(&path.display().to_string())
}
