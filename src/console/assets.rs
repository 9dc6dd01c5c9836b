//! Stylesheets, scripts and the icon. They are embedded in the binary, and their names contain a hash of their content.
//! So browsers keep them for ever.

use std::{io::Write, sync::LazyLock};

use axum::{
    extract::Request,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use xxhash_rust::xxh3::xxh3_64;

/// A file for browsers.
pub(super) struct Asset {
    name: String,
    kind: &'static str,
    text: &'static str,
    compressed: Bytes,
}

/// All files.
pub(super) struct Assets {
    pub(super) style: Asset,
    pub(super) script: Asset,
    pub(super) icon: Asset,
    pub(super) charts: Asset,
    /// The chart library uPlot, unchanged. Its license is beside it.
    pub(super) plot: Asset,
    pub(super) plot_style: Asset,
}

static ASSETS: LazyLock<Assets> = LazyLock::new(|| Assets {
    style: Asset::new("console.css", "text/css; charset=utf-8", include_str!("assets/console.css")),
    script: Asset::new("console.js", "text/javascript; charset=utf-8", include_str!("assets/console.js")),
    icon: Asset::new("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    charts: Asset::new("charts.js", "text/javascript; charset=utf-8", include_str!("assets/charts.js")),
    plot: Asset::new("uplot.js", "text/javascript; charset=utf-8", include_str!("assets/uplot/uPlot.iife.min.js")),
    plot_style: Asset::new("uplot.css", "text/css; charset=utf-8", include_str!("assets/uplot/uPlot.min.css")),
});

impl Assets {
    /// The embedded files. The first call hashes and compresses them.
    pub(super) fn get() -> &'static Self {
        &ASSETS
    }
}

impl Asset {
    /// Compresses a file once, and puts the hash of its content before its name. `kind` is the content type.
    fn new(name: &str, kind: &'static str, text: &'static str) -> Self {
        let mut compressed = GzEncoder::new(Vec::new(), Compression::best());
        let compressed = compressed.write_all(text.as_bytes()).and_then(|()| compressed.finish());
        let compressed = compressed.expect("writes to memory do not fail").into();
        Self { name: format!("{:016x}-{name}", xxh3_64(text.as_bytes())), kind, text, compressed }
    }

    /// The URL of the file. The URL contains the hash of the content, so a browser never uses an outdated copy.
    pub(super) fn href(&self) -> String {
        format!("/console/assets/{}", self.name)
    }
}

/// `GET /console/assets/{name}`: an embedded file, cacheable for a year, and compressed if the browser accepts gzip.
pub(super) fn serve(request: &Request) -> Response {
    let all = Assets::get();
    let Some(asset) = [&all.style, &all.script, &all.icon, &all.charts, &all.plot, &all.plot_style]
        .into_iter()
        .find(|asset| asset.href() == request.uri().path())
    else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let shared = [
        (header::CONTENT_TYPE, asset.kind),
        (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::VARY, "accept-encoding"),
    ];
    let accepted =
        request.headers().get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if accepted.split(',').any(|one| one.trim() == "gzip") {
        (shared, [(header::CONTENT_ENCODING, "gzip")], asset.compressed.clone()).into_response()
    } else {
        (shared, asset.text).into_response()
    }
}
