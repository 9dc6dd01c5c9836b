//! The file with the content of a config, and how it relates to a stored content.

use std::path::Path;

use anyhow::Context;
use roster_model::{limits::CONFIG_BYTES, md5_of};
use roster_platform::input::{self, BYTE_ORDER_MARK, Text};

use crate::printable;

/// The content that a person has supplied for a config.
pub(super) struct ContentFile(Text);

impl ContentFile {
    /// Reads a file, or the standard input for `-`.
    pub(super) fn read(file: &Path) -> anyhow::Result<Self> {
        let text = if file == Path::new("-") {
            input::read_stdin(CONFIG_BYTES).context("cannot read the standard input")
        } else {
            input::read_text(file, CONFIG_BYTES)
                .with_context(|| format!("cannot read {}", printable(&file.display().to_string())))
        };
        text.map(Self)
    }

    /// Whether the file has a byte order mark.
    pub(super) fn has_mark(&self) -> bool {
        self.0.had_mark
    }

    /// Whether the file, including its byte order mark, is the content with this MD5.
    pub(super) fn matches_with_mark(&self, md5: &str) -> bool {
        self.has_mark() && md5_of(&self.with_mark()) == md5
    }

    /// The content to publish in place of the one with `stored_md5`. It has no byte order mark,
    /// unless dropping the mark would be the only change: imports and the Nacos API keep marks, and
    /// an unedited export must equal its configs.
    pub(super) fn into_content(self, stored_md5: &str) -> String {
        if self.matches_with_mark(stored_md5) {
            self.with_mark()
        } else {
            self.0.content
        }
    }

    fn with_mark(&self) -> String {
        format!("{BYTE_ORDER_MARK}{}", self.0.content)
    }
}

/// Says so if line endings are all that tells `content` from the content with `stored_md5`.
pub(super) fn describe_line_endings(content: &str, stored_md5: &str) -> Option<&'static str> {
    let with_lf = content.replace("\r\n", "\n");
    if with_lf.len() < content.len() {
        let note = "only the line endings differ: CRLF in the file, LF in the cluster";
        (md5_of(&with_lf) == stored_md5).then_some(note)
    } else {
        let note = "only the line endings differ: LF in the file, CRLF in the cluster";
        (md5_of(&with_lf.replace('\n', "\r\n")) == stored_md5).then_some(note)
    }
}
