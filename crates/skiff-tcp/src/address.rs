//! Parsing and validation of `HOST:PORT` addresses.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    str::FromStr,
};

use skiff_transport::TransportError;
use thiserror::Error;

/// The limits of DNS (RFC 1035), in bytes.
const NAME_MAX: usize = 253;
const LABEL_MAX: usize = 63;

/// A validated `HOST:PORT`. A host name stays a name, and is resolved at each connection attempt.
///
/// Whitespace around an address is dropped. Parsing with [`FromStr`] accepts only addresses that
/// other hosts can dial. [`dial`](Self::dial) and [`listen`](Self::listen) accept more.
///
/// ```
/// use skiff_tcp::Address;
///
/// let address: Address = " db-1.example.com:7001 ".parse()?;
/// assert_eq!((address.host(), address.port()), ("db-1.example.com", 7001));
/// assert!("http://db-1:7001".parse::<Address>().is_err());
/// assert_eq!(Address::list("a:1, b:2")?.len(), 2);
/// # Ok::<(), skiff_tcp::AddressError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    text: String,
    host_end: usize,
    port: u16,
}

/// Why a text is not a usable address.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("invalid address `{address}`: {reason}")]
#[non_exhaustive]
pub struct AddressError {
    /// The address as given, shortened and with control characters escaped.
    pub address: String,
    /// The mistake and its remedy.
    pub reason: String,
}

impl AddressError {
    fn new(address: &str, reason: impl Into<String>) -> Self {
        let address = address.chars().take(300).flat_map(char::escape_debug).collect();
        Self { address, reason: reason.into() }
    }
}

impl From<AddressError> for TransportError {
    fn from(error: AddressError) -> Self {
        Self::Address { address: error.address, reason: error.reason }
    }
}

impl Address {
    /// Parses an address to listen on. The host may be `0.0.0.0` or `[::]`, and the port 0.
    ///
    /// # Errors
    ///
    /// If `text` is not `HOST:PORT`.
    pub fn listen(text: &str) -> Result<Self, AddressError> {
        let text = text.trim_matches(is_blank);
        let (host, port) = split(text).map_err(|reason| AddressError::new(text, reason))?;
        Ok(Self { text: text.to_owned(), host_end: host.len(), port })
    }

    /// Parses an address that only this host dials. It may be a wildcard, which most systems treat
    /// as the local host.
    ///
    /// # Errors
    ///
    /// If `text` is not `HOST:PORT`, or the port is 0.
    pub fn dial(text: &str) -> Result<Self, AddressError> {
        let address = Self::listen(text)?;
        if address.port == 0 {
            let reason = "cannot connect to port 0; use the port that the node listens on";
            return Err(AddressError::new(&address.text, reason));
        }
        Ok(address)
    }

    /// Parses a list of addresses to [dial](Self::dial), separated by commas or whitespace. Empty items, as after
    /// a trailing comma, and repetitions are dropped.
    ///
    /// # Errors
    ///
    /// If an item is not an address that can be dialled.
    pub fn list(text: &str) -> Result<Vec<Self>, AddressError> {
        let mut addresses = Vec::new();
        for item in text.split(|c| c == ',' || is_blank(c)).filter(|item| !item.is_empty()) {
            let address = Self::dial(item)?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        Ok(addresses)
    }

    /// The host name or IP address. An IPv6 address has brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.text[..self.host_end]
    }

    /// The port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The IP address, unless the host is a name.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        self.text.parse::<SocketAddr>().ok().map(|address| address.ip())
    }

    /// Whether only this machine can reach the address. Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.ip().map_or_else(|| self.host() == "localhost", |ip| ip.is_loopback())
    }

    /// The address as `HOST:PORT`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let address = Self::dial(text)?;
        if address.ip().is_some_and(|ip| ip.is_unspecified()) {
            let reason =
                "other hosts cannot dial a wildcard address; use the host's name or IP address";
            return Err(AddressError::new(&address.text, reason));
        }
        Ok(address)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.text
    }
}

impl From<&Address> for String {
    fn from(address: &Address) -> Self {
        address.text.clone()
    }
}

/// Whitespace, and the byte-order mark that starts some files.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || c == '\u{feff}'
}

/// Splits `HOST:PORT` and validates both parts. The error describes the mistake and its remedy.
fn split(text: &str) -> Result<(&str, u16), String> {
    if let Some(mistake) = common_mistake(text) {
        return Err(mistake.to_owned());
    }
    // If the text ends with a bracket, its last colon is part of an IPv6 address.
    let Some((host, port)) = text.rsplit_once(':').filter(|_| !text.ends_with(']')) else {
        return Err(if text.bytes().all(|byte| byte.is_ascii_digit()) {
            "the host is missing; expected HOST:PORT, as in `127.0.0.1:7001`"
        } else {
            "the port is missing; expected HOST:PORT, as in `127.0.0.1:7001`"
        }
        .to_owned());
    };
    check_host(host)?;
    let port = port.parse().ok().filter(|_| !port.starts_with('+'));
    Ok((host, port.ok_or("the port must be a number from 1 to 65535; expected HOST:PORT")?))
}

/// Recognises the address syntax of other programs.
fn common_mistake(text: &str) -> Option<&'static str> {
    Some(match text {
        "" => "the address is empty; expected HOST:PORT, as in `127.0.0.1:7001`",
        _ if text.contains('=') => "an address has no `NAME=` prefix; write only HOST:PORT",
        _ if text.contains("://") => {
            "an address is not a URL; remove the scheme and write HOST:PORT"
        }
        _ if text.contains('/') => "an address has no path; write only HOST:PORT",
        _ if text.contains('@') => "an address has no `NAME@` prefix; write only HOST:PORT",
        _ if text.contains(['"', '\'']) => "remove the quotation marks and write HOST:PORT",
        _ if text.contains(';') => "separate addresses with commas, not semicolons",
        _ if text.contains(',') => "expected one address, not a list",
        _ if text.contains(char::is_whitespace) => "an address contains no spaces",
        _ => return None,
    })
}

/// Accepts an IPv6 address in brackets, an IPv4 address or a host name, without resolving it.
fn check_host(host: &str) -> Result<(), String> {
    if host.is_empty() {
        return Err("the host is missing; write it before the colon, as in `127.0.0.1:7001`".into());
    }
    if host.starts_with('[') {
        let is_ipv6 = format!("{host}:1").parse::<SocketAddr>().is_ok() || has_named_zone(host);
        return is_ipv6.then_some(()).ok_or_else(|| {
            "brackets enclose an IPv6 address, as in `[::1]:7001`, and nothing else".into()
        });
    }
    if host.contains(':') {
        return Err(if host.contains("::") || host.matches(':').count() > 5 {
            "an IPv6 address needs brackets and a port, as in `[::1]:7001`"
        } else {
            "there is more than one colon; expected HOST:PORT"
        }
        .into());
    }
    if host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return host.parse::<Ipv4Addr>().map(drop).map_err(|_| {
            "an IPv4 address has four numbers from 0 to 255, without leading zeros".into()
        });
    }
    // Underscores are not valid in host names, but container platforms resolve them.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    if let Some(other) = host.chars().find(|c| !is_allowed(*c)) {
        return Err(format!("a host name cannot contain {other:?}"));
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    if name.len() > NAME_MAX || name.split('.').any(|part| !(1..=LABEL_MAX).contains(&part.len())) {
        return Err(format!(
            "a host name has at most {NAME_MAX} characters, and 1 to {LABEL_MAX} between dots"
        ));
    }
    Ok(())
}

/// Whether `host` is an IPv6 address with an interface name, as in `[fe80::1%eth0]`.
fn has_named_zone(host: &str) -> bool {
    host.strip_suffix(']').and_then(|host| host.split_once('%')).is_some_and(|(ip, zone)| {
        let is_name =
            zone.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'));
        is_name && !zone.is_empty() && format!("{ip}]:1").parse::<SocketAddr>().is_ok()
    })
}

skiff_transport::debug_as_display!(AddressError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_addresses_keep_their_spelling() {
        for text in ["127.0.0.1:1", "[::1]:65535", "DB_1.example.com.:7001", "[fe80::1%eth0]:7"] {
            assert_eq!(format!("\u{feff} {text}\r\n").parse::<Address>().unwrap().as_str(), text);
        }
        assert_eq!(Address::listen("0.0.0.0:0").unwrap().port(), 0);
    }

    #[test]
    fn address_parse_error_states_the_cause() {
        let long = format!("{}:1", "a".repeat(64));
        for (text, cause) in [
            ("", "empty"),
            ("127.0.0.1", "port is missing"),
            ("[::1]", "port is missing"),
            ("7001", "host is missing"),
            (":7001", "host is missing"),
            ("0.0.0.0:7001", "wildcard"),
            ("[::]:7001", "wildcard"),
            ("a:0", "port 0"),
            ("a:", "number"),
            ("a:+1", "number"),
            ("a:65536", "number"),
            ("http://a:1", "URL"),
            ("a=http://a:1", "NAME="),
            ("a:1/", "path"),
            ("a:1;b:2", "commas"),
            ("a:1,b:2", "one address"),
            ("\"a:1\"", "quotation"),
            ("a :1", "spaces"),
            ("::1:7001", "brackets"),
            ("[a]:1", "IPv6"),
            ("a:1:2", "more than one colon"),
            ("127.0.0.256:1", "IPv4"),
            ("127.0.1:1", "IPv4"),
            ("${HOST}:1", "'$'"),
            ("a\u{1b}b:1", "cannot contain"),
            ("a..b:1", "between dots"),
            (&long, "between dots"),
        ] {
            let message = text.parse::<Address>().unwrap_err().to_string();
            assert!(message.contains(cause) && !message.contains(char::is_control), "{message}");
        }
    }

    #[test]
    fn address_list_accepts_commas_and_whitespace_and_drops_duplicates() {
        for text in ["a:1,b:2", "a:1, b:2", " a:1 b:2,", "a:1\r\nb:2\r\n", "a:1,,b:2,a:1"] {
            let list: Vec<String> = Address::list(text).unwrap().iter().map(Into::into).collect();
            assert_eq!(list, ["a:1", "b:2"], "{text:?}");
        }
        assert_eq!(Address::list("a:1,b").unwrap_err().address, "b");
    }
}
