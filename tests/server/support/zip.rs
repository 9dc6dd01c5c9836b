//! Zip files, in which configs are imported and exported.

use std::io::{Cursor, Write};

use zip::{ZipArchive, ZipWriter, write::SimpleFileOptions};

use super::HttpRequest;

/// A zip with these names and texts.
pub fn zipped(files: &[(impl AsRef<str>, impl AsRef<str>)]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in files {
        zip.start_file(name.as_ref(), SimpleFileOptions::default())
            .expect("written");
        zip.write_all(text.as_ref().as_bytes()).expect("written");
    }
    zip.finish().expect("written").into_inner()
}

/// A request with these files as a zip, and these other fields.
pub fn upload(
    target: &str,
    fields: &[(String, String)],
    files: &[(impl AsRef<str>, impl AsRef<str>)],
) -> HttpRequest {
    let part = |name: &str| {
        format!("--a-boundary\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n")
    };
    let head: String = fields
        .iter()
        .map(|(name, value)| format!("{}{value}\r\n", part(name)))
        .chain([part("file")])
        .collect();
    let body = [head.as_bytes(), &zipped(files), b"\r\n--a-boundary--\r\n"].concat();
    HttpRequest::new("POST", target).body("multipart/form-data; boundary=a-boundary", &body)
}

/// The names and texts of the files in a zip. None if it is no zip.
pub fn unzipped(bytes: &[u8]) -> Option<Vec<(String, String)>> {
    let mut zip = ZipArchive::new(Cursor::new(bytes)).ok()?;
    let file = |index| {
        let file = zip.by_index(index).ok()?;
        Some((
            file.name().ok()?.into_owned(),
            std::io::read_to_string(file).ok()?,
        ))
    };
    (0..ZipArchive::new(Cursor::new(bytes)).ok()?.len())
        .map(file)
        .collect()
}
