//! The content of a config, and its attributes.

use std::{fmt, io::Read};

use bytes::Bytes;
use compact_str::{CompactString, format_compact};
use flate2::{
    Compression,
    bufread::{DeflateDecoder, DeflateEncoder},
};
use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Visitor};

use crate::{ConfigError, limits};

/// The text of a config. It stays compressed in memory, in the log and on disk. A copy shares its
/// bytes.
///
/// They are its length (4 bytes, little endian) and Deflate. Short texts need almost twice as much
/// with LZ4.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigContent(Bytes);

impl ConfigContent {
    /// Compresses the text of a config.
    pub(super) fn new(text: &str) -> Self {
        let mut bytes = (text.len() as u32).to_le_bytes().to_vec();
        let mut encoder = DeflateEncoder::new(text.as_bytes(), Compression::new(3));
        encoder
            .read_to_end(&mut bytes)
            .expect("reading from memory cannot fail");
        Self(bytes.into_boxed_slice().into())
    }

    /// Decompresses the content on each call, up to `limits::CONFIG_BYTES`. Damaged data gives an
    /// empty text.
    pub fn text(&self) -> String {
        // Only `new` makes these bytes, and checksums protect them on the disk.
        let mut text = String::with_capacity(self.len().min(limits::CONFIG_BYTES));
        let limit = limits::CONFIG_BYTES as u64;
        let read = DeflateDecoder::new(self.0.get(4..).unwrap_or_default())
            .take(limit)
            .read_to_string(&mut text);
        read.map(|_| text).unwrap_or_default()
    }

    /// The length of the uncompressed text in bytes. Needs no decompression.
    pub fn len(&self) -> usize {
        self.0
            .first_chunk()
            .map_or(0, |length| u32::from_le_bytes(*length) as usize)
    }

    /// The bytes that it takes in memory, in the log and on disk.
    pub fn compressed_len(&self) -> usize {
        self.0.len()
    }

    /// Whether the text is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// If `encoded`, the encoding of the whole config, ends with the compressed content, points to
    /// those bytes and drops the own copy. So the content is in memory only once. Does nothing
    /// otherwise.
    pub(crate) fn share(&mut self, encoded: &Bytes) {
        if encoded.ends_with(&self.0) {
            self.0 = encoded.slice(encoded.len() - self.0.len()..);
        }
    }
}

impl Serialize for ConfigContent {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for ConfigContent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ContentVisitor;

        impl Visitor<'_> for ContentVisitor {
            type Value = ConfigContent;

            fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                out.write_str("a compressed text")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<ConfigContent, E> {
                Ok(ConfigContent(Bytes::copy_from_slice(bytes)))
            }
        }

        deserializer.deserialize_bytes(ContentVisitor)
    }
}

/// The MD5 of a text in UTF-8, as 32 hexadecimal digits.
pub fn md5_of(content: &str) -> CompactString {
    Md5::digest(content)
        .iter()
        .map(|byte| format_compact!("{byte:02x}"))
        .collect()
}

/// The syntax of a content (Nacos `type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ConfigFormat {
    #[default]
    Text,
    Yaml,
    Json,
    Properties,
    Xml,
    Toml,
    Html,
}

impl ConfigFormat {
    /// All formats that Nacos 2.5.1 knows.
    pub const ALL: [Self; 7] = [
        Self::Text,
        Self::Yaml,
        Self::Json,
        Self::Properties,
        Self::Xml,
        Self::Toml,
        Self::Html,
    ];

    /// The name in all APIs.
    pub fn name(self) -> &'static str {
        ["text", "yaml", "json", "properties", "xml", "toml", "html"][self as usize]
    }

    /// The format with this name, ignoring case and surrounding spaces. `None` for an unknown name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|format| format.name().eq_ignore_ascii_case(name.trim()))
    }

    /// This format, or `other` if this is `Text`, which is what Nacos clients send when they name
    /// no format.
    pub fn or(self, other: Self) -> Self {
        if self == Self::Text { other } else { self }
    }

    /// The format that the extension of a file name suggests. `Text` if it is missing or unknown.
    pub fn of_file(name: &str) -> Self {
        match name.rsplit_once('.') {
            Some((_, "yml")) => Self::Yaml,
            extension => extension
                .and_then(|(_, extension)| Self::named(extension))
                .unwrap_or_default(),
        }
    }
}

/// What people and tools say about a config. `None` is not the same as an empty text: Nacos shows
/// both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigAttributes {
    /// The syntax of the content.
    pub format: ConfigFormat,
    /// Nacos `desc`. It stays if a publication does not name it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<CompactString>,
    /// The application (Nacos `appName`). It stays if a publication does not name it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<CompactString>,
    /// Words for searches, separated by commas (Nacos `configTags`). They stay if a publication
    /// does not name them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<CompactString>,
    /// The key with which a plug-in of the client encrypted the content, itself encrypted (Nacos
    /// `encryptedDataKey`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_key: Option<CompactString>,
    /// Nacos `use`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<CompactString>,
    /// Nacos `effect`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect: Option<CompactString>,
    /// Nacos `schema`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<CompactString>,
}

impl ConfigAttributes {
    /// Takes the application and the tags from the previous version, if the new one does not name
    /// them. An empty text clears them.
    pub fn inherit(&mut self, before: Option<&Self>) {
        let merge = |own: &mut Option<CompactString>, before: Option<&CompactString>| {
            *own = own
                .take()
                .or_else(|| before.cloned())
                .filter(|text| !text.is_empty());
        };
        merge(&mut self.app, before.and_then(|before| before.app.as_ref()));
        merge(
            &mut self.tags,
            before.and_then(|before| before.tags.as_ref()),
        );
    }

    /// Takes the description from the previous version, if the new one does not name it. An empty
    /// text replaces a description, as in Nacos, but is no change for a config without one.
    pub fn inherit_description(&mut self, before: Option<&Self>) {
        let before = before.and_then(|before| before.description.as_ref());
        let own = self.description.take().or_else(|| before.cloned());
        self.description = own.filter(|text| !text.is_empty() || before.is_some());
    }

    /// Names each attribute that a publication would otherwise inherit. Published like this, a
    /// config gets these attributes and no others.
    pub fn make_explicit(&mut self) {
        for inherited in [&mut self.description, &mut self.app, &mut self.tags] {
            inherited.get_or_insert_default();
        }
    }

    /// The comma-separated search tags, trimmed, without empty ones.
    pub fn each_tag(&self) -> impl Iterator<Item = &str> {
        self.tags
            .iter()
            .flat_map(|tags| tags.split(','))
            .map(str::trim)
            .filter(|tag| !tag.is_empty())
    }

    /// Fails if there are too many tags, if an attribute exceeds its length limit, or if the data
    /// key has characters that cannot go into an HTTP header.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.each_tag().count() > limits::CONFIG_TAGS {
            return Err(ConfigError::Invalid(format!(
                "too much config_tags, over {}",
                limits::CONFIG_TAGS
            )));
        }

        if let Some(key) = &self.data_key
            && !key.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(ConfigError::Invalid(
                "encryptedDataKey must fit into a header; encode it in Base64".into(),
            ));
        }

        let texts = [
            ("desc", &self.description, limits::CONFIG_ATTRIBUTE_CHARS),
            ("appName", &self.app, limits::CONFIG_ATTRIBUTE_CHARS),
            ("config_tags", &self.tags, limits::CONFIG_MESSAGE),
            ("encryptedDataKey", &self.data_key, limits::CONFIG_MESSAGE),
            ("use", &self.usage, limits::CONFIG_ATTRIBUTE_CHARS),
            ("effect", &self.effect, limits::CONFIG_ATTRIBUTE_CHARS),
            ("schema", &self.schema, limits::CONFIG_SCHEMA),
        ];
        for (name, text, limit) in texts {
            ConfigError::check_length(name, text.as_deref().unwrap_or_default(), limit)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_found_by_name_and_by_extension() {
        assert!(
            ConfigFormat::ALL
                .into_iter()
                .all(|format| ConfigFormat::named(format.name()) == Some(format))
        );
        assert_eq!(
            ["YAML", "yml"].map(ConfigFormat::named),
            [Some(ConfigFormat::Yaml), None]
        );
        assert_eq!(
            ["a.yml", "a.b.json", "json"].map(|name| ConfigFormat::of_file(name).name()),
            ["yaml", "json", "text"]
        );
    }

    #[test]
    fn the_md5_is_that_of_the_text_in_utf_8() {
        assert_eq!(md5_of(""), "d41d8cd98f00b204e9800998ecf8427e");
        assert_eq!(md5_of("größe: 名"), "24d88bd849e841f014409cd7c5355b37");
    }
}
