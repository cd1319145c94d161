//! `GET /` and `GET /page/…`: the files of the web page, which `kuorum-controller` embeds.
//!
//! Invariant: the files hold no cluster data, so they need no login and no quorum.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher};
use std::io::Write;
use std::sync::OnceLock;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::problem::{ApiError, ProblemCode};

/// The path below which the files are served.
const PREFIX: &str = "/page/";

/// The web page's `Content-Security-Policy` header. It lets the page load files from and send
/// requests to this controller only. It also requires Trusted Types, so that scripts cannot insert
/// plain strings as HTML.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self' data: blob:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'";

/// A file's name, media type and content.
pub type PageFile = (&'static str, &'static str, &'static [u8]);

/// The files of the web page. The caller supplies them, so that editing one of the files does not
/// recompile this crate.
#[derive(Debug)]
pub struct WebPage {
    files: &'static [PageFile],
    assets: OnceLock<HashMap<&'static str, Asset>>,
}

impl WebPage {
    pub const fn new(files: &'static [PageFile]) -> Self {
        Self {
            files,
            assets: OnceLock::new(),
        }
    }

    fn asset(&self, name: &str) -> Option<&Asset> {
        let assets = self.assets.get_or_init(|| {
            let files = self.files.iter();
            files
                .map(|&(name, media_type, content)| (name, Asset::new(media_type, content)))
                .collect()
        });
        assets.get(name)
    }
}

#[derive(Debug)]
struct Asset {
    media_type: &'static str,
    content: &'static [u8],
    etag: String,
    gzipped: OnceLock<Option<Bytes>>,
}

/// Returns the name of the file that a request path stands for, whether or not it exists.
pub(crate) fn name_of(path: &str) -> Option<&str> {
    match path {
        "/" => Some("index.html"),
        _ => path.strip_prefix(PREFIX),
    }
}

pub(crate) async fn get(
    State(page): State<&'static WebPage>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let asset = name_of(uri.path()).and_then(|name| page.asset(name));
    let asset =
        asset.ok_or_else(|| ApiError::new(ProblemCode::NotFound, "the page has no such file"))?;
    Ok(asset.respond(&headers))
}

impl Asset {
    fn new(media_type: &'static str, content: &'static [u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(content);
        Self {
            media_type,
            content,
            etag: format!("\"{:016x}\"", hasher.finish()),
            gzipped: OnceLock::new(),
        }
    }

    fn respond(&self, request: &HeaderMap) -> Response {
        let listed = |name| {
            let lines = request
                .get_all(name)
                .into_iter()
                .filter_map(|line| line.to_str().ok());
            lines.flat_map(|line| line.split(',')).map(str::trim)
        };
        // Use a weak ETag, because the same tag is sent for the compressed and the uncompressed
        // file.
        let etag = format!("W/{}", self.etag);
        let headers = [
            (header::CONTENT_TYPE, self.media_type),
            (header::ETAG, etag.as_str()),
            // Make browsers revalidate their cached files, so that after an upgrade the web page
            // never runs a mix of old and new JavaScript modules.
            (header::CACHE_CONTROL, "no-cache"),
            (header::VARY, "Accept-Encoding"),
            (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
            (header::REFERRER_POLICY, "no-referrer"),
        ];
        if listed(header::IF_NONE_MATCH).any(|tag| tag == etag || tag == self.etag || tag == "*") {
            return (StatusCode::NOT_MODIFIED, headers).into_response();
        }
        let gzipped = listed(header::ACCEPT_ENCODING)
            .any(accepts_gzip)
            .then(|| self.gzipped())
            .flatten();
        let Some(gzipped) = gzipped else {
            return (headers, self.content).into_response();
        };
        let encoding = [(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))];
        (headers, encoding, gzipped).into_response()
    }

    fn gzipped(&self) -> Option<Bytes> {
        let compress = || {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(self.content).ok()?;
            encoder.finish().ok().map(Bytes::from)
        };
        self.gzipped.get_or_init(compress).clone()
    }
}

/// Whether an element of `Accept-Encoding` names gzip with a weight above zero.
fn accepts_gzip(element: &str) -> bool {
    let (coding, weight) = element.split_once(';').unwrap_or((element, ""));
    let weight = weight
        .trim()
        .strip_prefix("q=")
        .and_then(|weight| weight.parse::<f32>().ok());
    coding.trim().eq_ignore_ascii_case("gzip") && weight.is_none_or(|weight| weight > 0.0)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn respond(asset: &Asset, name: header::HeaderName, value: &str) -> Response {
        asset.respond(&HeaderMap::from_iter([(name, value.parse().unwrap())]))
    }

    #[tokio::test]
    async fn a_file_is_compressed_on_request_and_not_sent_again_until_it_changes() {
        let asset = Asset::new("text/css", b"body {}");
        for (accepted, is_gzip) in [
            ("br, gzip;q=0.5", true),
            ("gzip; q=0", false),
            ("identity", false),
        ] {
            let (head, body) = respond(&asset, header::ACCEPT_ENCODING, accepted).into_parts();
            assert_eq!(head.headers[header::CONTENT_TYPE], "text/css");
            assert_eq!(head.headers.contains_key(header::CONTENT_ENCODING), is_gzip);
            let body = axum::body::to_bytes(body, 100).await.unwrap();
            let mut text = String::new();
            match is_gzip {
                true => flate2::read::GzDecoder::new(&body[..])
                    .read_to_string(&mut text)
                    .unwrap(),
                false => (&body[..]).read_to_string(&mut text).unwrap(),
            };
            assert_eq!(text, "body {}");
        }
        let first = asset.respond(&HeaderMap::new());
        let etag = first.headers()[header::ETAG].to_str().unwrap();
        assert_eq!(respond(&asset, header::IF_NONE_MATCH, etag).status(), 304);
        let changed = Asset::new("text/css", b"main {}");
        assert_eq!(respond(&changed, header::IF_NONE_MATCH, etag).status(), 200);
    }
}
