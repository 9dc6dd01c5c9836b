//! Decides whether a file that is not read as a config may be left out. A directory of configs and
//! a zip have the same layout, `GROUP/dataId`, and so the same rules.

use roster_model::ConfigFormat;
use thiserror::Error;

/// The file in which a directory declares its namespace.
pub const NAMESPACE_FILE: &str = ".namespace";

/// Files of build tools and pipelines, which repositories have at their top.
const PROJECT_FILES: [&str; 13] = [
    "azure-pipelines",
    "bitbucket-pipelines",
    "buildspec",
    "cloudbuild",
    "compose",
    "docker-compose",
    "gradle",
    "kustomization",
    "mkdocs",
    "package",
    "package-lock",
    "pom",
    "renovate",
];

/// Why a file must not be left out: its author most likely expects it to take effect.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum LayoutError {
    /// A declaration of the namespace has the wrong name or place.
    #[error(
        "it looks like a declaration of the namespace, but that must be the file \
         {NAMESPACE_FILE} beside the folders of the groups"
    )]
    MisplacedNamespace,
    /// A config is at the top.
    #[error(
        "it looks like a config, but has no group; move it to GROUP/dataId. If it is no config, \
         keep the groups in a folder of their own"
    )]
    NoGroup,
    /// A config has a hidden name.
    #[error("it looks like a config, but hidden files are not read; rename or remove it")]
    Hidden,
    /// A file is below these two folders.
    #[error(
        "a config must be GROUP/dataId, so one of the folders {0:?} and {1:?} is extra; use the \
         content of that folder"
    )]
    ExtraFolder(String, String),
}

/// Fails unless the file at `path`, which is not read as a config, is harmless to leave out: a
/// README, or a file of Git or of the operating system. `path` is relative, and has slashes.
pub fn check_left_out(path: &str) -> Result<(), LayoutError> {
    let (folders, name) = path.rsplit_once('/').unwrap_or(("", path));
    if path == NAMESPACE_FILE || is_of_tool(folders, name) {
        return Ok(());
    }

    // A visible file in a group may be a config called `namespace`.
    let is_hidden = name.starts_with('.');
    if (is_hidden || folders.is_empty()) && resembles_namespace_file(name) {
        return Err(LayoutError::MisplacedNamespace);
    }

    let mut folders = folders.split_terminator('/');
    match (folders.next(), folders.next()) {
        (None, _) if is_project_file(name) => Ok(()),
        (None, _) if !is_hidden && has_config_extension(name) => Err(LayoutError::NoGroup),
        (Some(_), None) if is_hidden && has_config_extension(name) => Err(LayoutError::Hidden),
        (Some(outer), Some(inner)) if !is_hidden => {
            Err(LayoutError::ExtraFolder(outer.into(), inner.into()))
        }
        _ => Ok(()),
    }
}

/// Whether a file belongs to a tool: it is in a hidden folder such as `.git`, was added by
/// macOS or Windows, or is the lock of an editor.
pub fn is_of_tool(folders: &str, name: &str) -> bool {
    let mut folders = folders.split('/');
    folders.any(|folder| folder.starts_with('.') || folder == "__MACOSX")
        || name.starts_with("._")
        || name.starts_with(".#")
        || matches!(name, ".DS_Store" | "Thumbs.db" | "desktop.ini")
}

fn is_project_file(name: &str) -> bool {
    name.rsplit_once('.')
        .is_some_and(|(stem, _)| PROJECT_FILES.contains(&stem))
}

/// Also matches a missing dot, a plural, and an extension such as the one that Notepad adds.
pub(super) fn resembles_namespace_file(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let stem = name.trim_start_matches(['.', '_']).trim_end_matches(".txt");
    // A visible `namespace.yaml` is a manifest of Kubernetes.
    let stem = match stem.split_once('.') {
        Some((stem, "yaml" | "yml")) if name.starts_with('.') => stem,
        _ => stem,
    };
    matches!(stem, "namespace" | "namespaces")
}

fn has_config_extension(name: &str) -> bool {
    let format = ConfigFormat::of_file(&name.to_ascii_lowercase());
    !matches!(format, ConfigFormat::Text | ConfigFormat::Html)
}
