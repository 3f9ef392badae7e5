//! The page's URLs: its embedded assets and its report.

use hyper::{
    StatusCode,
    header::{self, HeaderName, HeaderValue},
};

use super::{
    Monitor,
    listener::{self, Request, Response},
};

const REPORT: &str = "/page/report.json";
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! asset {
    ($file:literal, $content_type:expr) => {
        (concat!("/page/", $file), $content_type, include_str!(concat!("assets/", $file)))
    };
}

/// The path, content type and content of each asset.
const ASSETS: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("assets/index.html")),
    asset!("page.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("charts.js", SCRIPT),
    asset!("diagram.js", SCRIPT),
    asset!("dom.js", SCRIPT),
    asset!("format.js", SCRIPT),
    asset!("lists.js", SCRIPT),
    asset!("main.js", SCRIPT),
    asset!("members.js", SCRIPT),
    asset!("summary.js", SCRIPT),
];

const HEADERS: [(HeaderName, &str); 5] = [
    // With Trusted Types and no policy, the browser refuses to parse any string as markup.
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    // Open tabs must not hold the connections that the probes and Prometheus need.
    (header::CONNECTION, "close"),
];

/// Answers a request for a part of the page; `None` for any other path.
pub(crate) fn route(request: &Request, monitor: &Monitor) -> Option<Response> {
    let path = request.uri().path();
    let asset = ASSETS.iter().find(|(known, ..)| *known == path);
    if asset.is_none() && path != REPORT {
        return None;
    }
    let mut response = listener::reject_method(request).unwrap_or_else(|| match asset {
        Some((_, content_type, body)) => listener::content(content_type, *body),
        None => match monitor.report() {
            Ok(report) => listener::content("application/json", report),
            Err(error) => listener::line(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        },
    });
    let headers = HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value)));
    response.headers_mut().extend(headers);
    Some(response)
}
