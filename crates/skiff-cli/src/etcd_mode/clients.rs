//! Translates the settings of the client ports and the metrics port.

use super::{input::Input, translation::Translation, url::Url, value::Value};
use crate::error::Failure;

const DEFAULT_URL: &str = "http://localhost:2379";
/// The flags that decide which certificates are admitted.
const ADMISSION: [&str; 3] = ["trusted-ca-file", "client-crl-file", "client-cert-allowed-hostname"];
/// The flags that configure the server's side of a handshake.
const HANDSHAKE: [&str; 5] =
    ["cert-file", "key-file", "tls-min-version", "tls-max-version", "cipher-suites"];

pub(super) fn translate(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    let listen = input.non_empty_or("listen-client-urls", DEFAULT_URL)?;
    let urls = Url::list(&listen)?;
    let mut listeners = Vec::new();
    for url in &urls {
        // Each listener keeps its scheme, so `--insecure` cannot make another accept plaintext.
        let listener = format!("{}://{}", url.scheme(), url.to_bind());
        if !listeners.contains(&listener) {
            listeners.push(listener);
        }
        if !url.is_https && !url.is_loopback() {
            out.set("insecure", listen.with(true));
        }
    }
    out.set("etcd", listen.with(listeners.join(",")));
    if urls.iter().any(|url| url.is_https) {
        set_tls(input, &listen, out)?;
    } else {
        check_plaintext(input, out)?;
    }
    if let Some(cors) = input.get("cors") {
        out.warn(cors, "Skiff refuses requests from web pages of every origin");
    }
    set_advertised(input, out)?;
    set_metrics(input, out)
}

fn set_tls(input: &Input, listen: &Value, out: &mut Translation) -> Result<(), Failure> {
    if input.get("cert-file").is_none() || input.get("key-file").is_none() {
        return Err(listen.error("an https:// URL needs `--cert-file` and `--key-file`"));
    }
    if let Some(restriction) = first_restriction(input)?
        && input.get("trusted-ca-file").is_none()
    {
        return Err(restriction.error("this needs the clients' CAs; add `--trusted-ca-file`"));
    }
    out.copy(input, &HANDSHAKE);
    out.copy(input, &ADMISSION);
    // Always pass it: without the option, `skiff serve` may take common names as users.
    let authenticates = input.get_or("client-cert-auth", "false");
    out.set("client-cert-auth", authenticates.with(authenticates.boolean()?));
    Ok(())
}

/// Checks the TLS settings of a node that has only `http://` client URLs.
fn check_plaintext(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    if let Some(restriction) = first_restriction(input)? {
        return Err(restriction.error(
            "this would restrict no client, because no URL in `--listen-client-urls` is https://; \
             change the URLs, or remove the setting",
        ));
    }
    // etcd's sample file has TLS versions and cipher suites beside http:// URLs, and must start.
    if let Some(unused) = HANDSHAKE.iter().find_map(|flag| input.get(flag)) {
        out.warn(unused, "clients do not use TLS, because no client URL is https://");
    }
    Ok(())
}

fn first_restriction(input: &Input) -> Result<Option<&Value>, Failure> {
    let other = ADMISSION.iter().find_map(|flag| input.get(flag));
    Ok(input.enabled("client-cert-auth")?.or(other))
}

fn set_advertised(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    let default = if input.get("listen-client-urls").is_some() { "" } else { DEFAULT_URL };
    let advertised = input.get_or("advertise-client-urls", default);
    let mut urls = Vec::new();
    for url in Url::list(&advertised)? {
        if url.is_wildcard() || url.address.port() == 0 {
            out.warn(&advertised, format_args!("not advertising {url}, which clients cannot dial"));
        } else {
            urls.push(url.to_string());
        }
    }
    // Without the option, the server derives a URL from its listeners.
    if !urls.is_empty() {
        out.set("etcd-advertise", advertised.with(urls.join(",")));
    }
    Ok(())
}

fn set_metrics(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    let Some(value) = input.get("listen-metrics-urls") else { return Ok(()) };
    let urls = Url::list(value)?;
    if urls.iter().any(|url| url.is_https) {
        return Err(value.error(
            "Skiff's metrics port has no TLS; remove the setting, and read /metrics and /health \
             from an https:// client URL",
        ));
    }
    let mut addresses = Vec::new();
    for url in &urls {
        let address = url.to_bind_plain(input.is_dual_stack);
        if !addresses.contains(&address) {
            addresses.push(address);
        }
        if !url.is_loopback() {
            out.set("metrics-insecure", value.with(true));
        }
    }
    out.set("metrics", value.with(addresses.join(",")));
    Ok(())
}
