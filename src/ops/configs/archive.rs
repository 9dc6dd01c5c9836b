//! The zip files with which Nacos exports and imports configs: one file `GROUP/dataId` for each
//! config, and an index.

use std::{
    collections::BTreeMap,
    fmt::Display,
    io::{Cursor, Read, Write},
};

use compact_str::CompactString;
use roster_model::{ChangedBy, Config, ConfigAttributes, ConfigFormat, ConfigKey};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use zip::{ZipArchive, ZipWriter, result::ZipError, write::SimpleFileOptions};

/// How large an archive may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveLimits {
    /// The most files.
    pub files: usize,
    /// The most bytes of all files together, unpacked.
    pub bytes: usize,
}

impl ArchiveLimits {
    /// For an upload to a node. The default of `config_total_bytes` fits.
    pub const UPLOAD: Self = Self {
        files: 20_000,
        bytes: 256 << 20,
    };
    /// For a file that a command reads on the machine of its user.
    pub const LOCAL: Self = Self {
        files: usize::MAX,
        bytes: usize::MAX / 2,
    };
}

/// The kind of index in an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexFormat {
    /// Lines such as `GROUP.app~yaml.app=shop`, which name only the application (Nacos `export`).
    Lines,
    /// YAML, also with the format and the description (Nacos `exportV2`).
    Yaml,
}

impl IndexFormat {
    /// The name of the index file at the top of the zip.
    fn file_name(self) -> &'static str {
        match self {
            Self::Lines => ".meta.yml",
            Self::Yaml => ".metadata.yml",
        }
    }
}

/// Why an archive cannot be read.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// The zip format is broken.
    #[error("the file is no zip, or it is damaged: {0}")]
    Zip(#[from] ZipError),
    /// The zip exceeds the limit for files or for unpacked bytes.
    #[error("the zip has more than {} files or {} MiB; `roster config import` sends it in parts", .0.files, .0.bytes >> 20)]
    TooLarge(ArchiveLimits),
    /// The directory of the zip does not match its files.
    #[error("the zip is damaged, or has two files with one name")]
    Directory,
    /// The name of a file, and what is wrong with it.
    #[error("the file {0:?} in the zip is invalid: {1}")]
    File(String, String),
}

/// The content of an archive.
#[derive(Debug, Default)]
pub struct ConfigArchive {
    /// In the order of the zip.
    pub configs: Vec<Config>,
    /// Files that are no configs, and entries of the index without a file, in the words of Nacos.
    pub unrecognized: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct YamlIndex {
    metadata: Vec<YamlIndexEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct YamlIndexEntry {
    app_name: Option<String>,
    data_id: String,
    desc: Option<String>,
    group: String,
    #[serde(rename = "type")]
    format: Option<String>,
}

/// The key of a config in an index of the format [`IndexFormat::Lines`], such as
/// `GROUP.app~yaml.app`.
fn line_key(ConfigKey { group, id, .. }: &ConfigKey) -> String {
    match id.rsplit_once('.') {
        Some((stem, extension)) => format!("{group}.{stem}~{extension}.app"),
        None => format!("{group}.{id}.app"),
    }
}

/// Packs configs into a zip that Nacos can import, with an index in the given format.
pub fn write(configs: &[Config], format: IndexFormat) -> Result<Vec<u8>, ZipError> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    let mut add = |name: &str, text: &str| {
        zip.start_file(name, SimpleFileOptions::default())?;
        Ok::<_, ZipError>(zip.write_all(text.as_bytes())?)
    };
    for Config { key, content, .. } in configs {
        add(&format!("{}/{}", key.group, key.id), &content.text())?;
    }
    let line = |config: &Config| {
        Some(format!(
            "{}={}\r\n",
            line_key(&config.key),
            config.attributes.app.as_ref()?
        ))
    };
    let entry = |Config {
                     key, attributes, ..
                 }: &Config| YamlIndexEntry {
        app_name: Some(attributes.app.as_deref().unwrap_or_default().to_owned()),
        data_id: key.id.to_string(),
        desc: attributes.description.as_deref().map(str::to_owned),
        group: key.group.to_string(),
        format: Some(attributes.format.name().to_owned()),
    };
    let index = match format {
        IndexFormat::Lines => configs.iter().filter_map(line).collect(),
        IndexFormat::Yaml => serde_saphyr::to_string(&YamlIndex {
            metadata: configs.iter().map(entry).collect(),
        })
        .map_err(std::io::Error::other)?,
    };
    if !index.is_empty() {
        add(format.file_name(), &index)?;
    }
    Ok(zip.finish()?.into_inner())
}

/// The error that the file `name` in the zip is invalid for the reason `why`.
fn invalid(name: &str, why: impl Display) -> ArchiveError {
    ArchiveError::File(name.to_owned(), format!("{why}"))
}

/// Returns the name and content of each file in a zip, in their order. The limit applies to the
/// bytes that are really unpacked, because a zip bomb may lie about its sizes. Also refuses
/// duplicate names, and paths that lead out of the zip.
fn unpack(bytes: &[u8], limits: ArchiveLimits) -> Result<Vec<(String, Vec<u8>)>, ArchiveError> {
    let mut zip = ZipArchive::new(Cursor::new(bytes))?;
    if zip.len() > limits.files {
        return Err(ArchiveError::TooLarge(limits));
    }
    // The reader silently skips a repeated name, and all records after the number that the zip
    // states.
    let directory = bytes
        .get(zip.central_directory_start() as usize..)
        .unwrap_or_default();
    if directory
        .windows(4)
        .filter(|start| start == b"PK\x01\x02")
        .count()
        != zip.len()
    {
        return Err(ArchiveError::Directory);
    }
    let mut files = Vec::new();
    let mut room = limits.bytes;
    for index in 0..zip.len() {
        let file = zip.by_index(index)?;
        let name = file.name()?.into_owned();
        if name.starts_with('/') || name.split(['/', '\\']).any(|part| part == "..") {
            return Err(invalid(&name, "its name leads out of the zip"));
        }
        if !file.is_dir() {
            let mut content = Vec::new();
            file.take(room as u64 + 1)
                .read_to_end(&mut content)
                .map_err(|error| invalid(&name, error))?;
            room = room
                .checked_sub(content.len())
                .ok_or(ArchiveError::TooLarge(limits))?;
            files.push((name, content));
        }
    }
    Ok(files)
}

/// Reads the configs in a zip of Nacos, with an index in either format or with none, and gives them
/// `namespace` and the author `by`. Files that are empty, misplaced or missing from a YAML index
/// are reported as unrecognized. An illegal name, or a content that is not UTF-8, fails the whole
/// archive.
pub fn read(
    bytes: &[u8],
    namespace: &str,
    by: &ChangedBy,
    limits: ArchiveLimits,
) -> Result<ConfigArchive, ArchiveError> {
    let mut files = unpack(bytes, limits)?;
    let mut take_index = |format: IndexFormat| {
        let (name, bytes) = files.remove(
            files
                .iter()
                .position(|(name, _)| name == format.file_name())?,
        );
        Some(String::from_utf8(bytes).map_err(|error| invalid(&name, error)))
    };
    let lines = take_index(IndexFormat::Lines).transpose()?;
    let yaml = take_index(IndexFormat::Yaml).transpose()?;
    let apps: BTreeMap<&str, &str> = lines
        .iter()
        .flat_map(|all| all.lines())
        .filter_map(|line| line.split_once('='))
        .collect();
    let mut entries = yaml
        .as_deref()
        .map(|text| read_index(text, limits))
        .transpose()?;
    let mut archive = ConfigArchive::default();
    for (name, bytes) in files {
        let is_indexed = entries
            .as_ref()
            .is_some_and(|entries| entries.contains_key(&name));
        let is_config = |&(group, id): &(&str, &str)| {
            !id.contains('/') && (is_indexed || (group != "__MACOSX" && id != ".DS_Store"))
        };
        let Some((group, id)) = name.split_once('/').filter(is_config) else {
            archive.unrecognized.push(name);
            continue;
        };
        if entries.is_none()
            && [IndexFormat::Lines, IndexFormat::Yaml]
                .map(IndexFormat::file_name)
                .contains(&id)
        {
            return Err(invalid(
                &name,
                "the index must be at the top; zip the content of the folder, not the folder",
            ));
        }
        let entry = entries.as_mut().map(|entries| entries.remove(&name));
        if let Some(None) = entry {
            archive
                .unrecognized
                .push(format!("Item not found in metadata: {name}"));
            continue;
        }
        if bytes.is_empty() {
            archive.unrecognized.push(format!("Item is empty: {name}"));
            continue;
        }
        let key = ConfigKey::new(namespace, group, id).map_err(|error| invalid(&name, error))?;
        let mut attributes = ConfigAttributes {
            format: ConfigFormat::of_file(id),
            ..ConfigAttributes::default()
        };
        attributes.app = apps
            .get(line_key(&key).as_str())
            .map(|app| CompactString::from(*app));
        if let Some(YamlIndexEntry {
            app_name,
            desc,
            format,
            ..
        }) = entry.flatten()
        {
            attributes.app = app_name.map(Into::into);
            attributes.description = desc.map(Into::into);
            attributes.format = format
                .as_deref()
                .and_then(ConfigFormat::named)
                .unwrap_or(attributes.format);
        }
        let text =
            String::from_utf8(bytes).map_err(|_| invalid(&name, "it is no text in UTF-8"))?;
        archive
            .configs
            .push(Config::new(key, &text, attributes, by.clone()));
    }
    archive.unrecognized.extend(
        entries
            .into_iter()
            .flatten()
            .map(|(name, _)| format!("Item not found in file: {name}")),
    );
    Ok(archive)
}

/// Parses a YAML index into its entries, by file name (`GROUP/dataId`). The YAML parser's size
/// limits apply, except for a local file.
fn read_index(
    text: &str,
    limits: ArchiveLimits,
) -> Result<BTreeMap<String, YamlIndexEntry>, ArchiveError> {
    let options = if limits == ArchiveLimits::LOCAL {
        serde_saphyr::options! { budget: None }
    } else {
        Default::default()
    };
    let index: YamlIndex = serde_saphyr::from_str_with_options(text, options)
        .map_err(|error| invalid(IndexFormat::Yaml.file_name(), error.without_snippet()))?;
    Ok(index
        .metadata
        .into_iter()
        .map(|entry| (format!("{}/{}", entry.group, entry.data_id), entry))
        .collect())
}

#[cfg(test)]
#[path = "archive_test.rs"]
mod archive_test;
