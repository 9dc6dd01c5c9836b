//! Stylesheets, scripts and the icon. They are embedded in the binary, and their names contain a
//! hash of their content. So browsers keep them for ever.

use std::{
    io::Write,
    sync::{LazyLock, OnceLock},
};

use axum::{
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use roster_api::http::Request;
use xxhash_rust::xxh3::xxh3_64;

/// A file for browsers.
pub(super) struct Asset {
    /// Its URL, which contains the hash of the content. So a browser never uses an outdated copy.
    pub(super) href: String,
    kind: &'static str,
    text: &'static str,
    /// The text with gzip, made by the first request for it.
    compressed: OnceLock<Bytes>,
}

/// All files. `vendor/LICENSES` has the licenses of the libraries.
pub(super) struct Assets {
    pub(super) style: Asset,
    pub(super) icon: Asset,
    pub(super) session: Asset,
    pub(super) live_updates: Asset,
    pub(super) forms: Asset,
    pub(super) charts: Asset,
    /// The chart library uPlot.
    pub(super) plot: Asset,
    pub(super) editor: Asset,
    /// The editor library CodeMirror.
    pub(super) codemirror: Asset,
}

/// The libraries are in a cascade layer, so that each rule of the console wins over theirs.
const STYLE: &str = concat!(
    "@layer libraries {",
    include_str!("vendor/pico.min.css"),
    include_str!("vendor/uPlot.min.css"),
    "}",
    include_str!("assets/console.css")
);
const SCRIPT_TYPE: &str = "text/javascript; charset=utf-8";

static ASSETS: LazyLock<Assets> = LazyLock::new(|| Assets {
    style: Asset::new("console.css", "text/css; charset=utf-8", STYLE),
    icon: Asset::new("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    session: Asset::new("session.js", SCRIPT_TYPE, include_str!("assets/session.js")),
    live_updates: Asset::new("live.js", SCRIPT_TYPE, include_str!("assets/live.js")),
    forms: Asset::new("forms.js", SCRIPT_TYPE, include_str!("assets/forms.js")),
    charts: Asset::new("charts.js", SCRIPT_TYPE, include_str!("assets/charts.js")),
    plot: Asset::new(
        "uplot.js",
        SCRIPT_TYPE,
        include_str!("vendor/uPlot.iife.min.js"),
    ),
    editor: Asset::new("editor.js", SCRIPT_TYPE, include_str!("assets/editor.js")),
    codemirror: Asset::new(
        "codemirror.js",
        SCRIPT_TYPE,
        include_str!("vendor/codemirror.min.js"),
    ),
});

impl Assets {
    /// The embedded files. The first call hashes them.
    pub(super) fn get() -> &'static Self {
        &ASSETS
    }

    /// The file with this URL.
    fn find(&self, href: &str) -> Option<&Asset> {
        let assets = [
            &self.style,
            &self.icon,
            &self.session,
            &self.live_updates,
            &self.forms,
            &self.charts,
            &self.plot,
            &self.editor,
            &self.codemirror,
        ];
        assets.into_iter().find(|asset| asset.href == href)
    }
}

impl Asset {
    /// Puts the hash of a file's content before its name. `kind` is the content type.
    fn new(name: &str, kind: &'static str, text: &'static str) -> Self {
        let href = format!("/console/assets/{:016x}-{name}", xxh3_64(text.as_bytes()));
        Self {
            href,
            kind,
            text,
            compressed: OnceLock::new(),
        }
    }

    fn compressed(&self) -> Bytes {
        let compress = || {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            let compressed = encoder
                .write_all(self.text.as_bytes())
                .and_then(|()| encoder.finish());
            compressed.expect("writes to memory do not fail").into()
        };
        self.compressed.get_or_init(compress).clone()
    }
}

/// `GET /console/assets/{name}`: an embedded file, cacheable for a year, and compressed if the
/// browser accepts gzip.
pub(super) fn serve(request: &Request) -> Response {
    let Some(asset) = Assets::get().find(request.uri().path()) else {
        return StatusCode::NOT_FOUND.into_response();
    };

    let headers = [
        (header::CONTENT_TYPE, asset.kind),
        (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::VARY, "accept-encoding"),
    ];
    if accepts_gzip(request) {
        let encoding = [(header::CONTENT_ENCODING, "gzip")];
        (headers, encoding, asset.compressed()).into_response()
    } else {
        (headers, asset.text).into_response()
    }
}

fn accepts_gzip(request: &Request) -> bool {
    let accepted = request
        .headers()
        .get(header::ACCEPT_ENCODING)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    accepted.split(',').any(|coding| coding.trim() == "gzip")
}
