//! Credentials as text, and the directory that holds them.
//!
//! Each file may have up to 4 MiB. CRLF line ends, byte-order marks and UTF-16 are accepted. A file
//! with mixed encodings or a malformed section is refused.

use std::{
    fmt, fs,
    io::{self, Read},
    mem,
    path::Path,
    str::FromStr,
};

use encoding_rs::{Encoding, UTF_8};
use rustls::pki_types::pem::{self, PemObject};

use super::TlsError;

pub(super) const CA: &str = "ca.crt";
pub(super) const CERT: &str = "tls.crt";
pub(super) const KEY: &str = "tls.key";
pub(super) const CRL: &str = "crl.pem";
const MODE: &str = "mode";

/// The largest file that is read, in bytes.
const FILE_MAX: u64 = 4 << 20;

/// Which connections use TLS. A plaintext cluster migrates through the modes in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Mode {
    /// Accepts TLS and plaintext, and dials in plaintext. Nothing is protected.
    Accept,
    /// Accepts TLS and plaintext, and dials with TLS. Nothing is protected.
    Dial,
    /// Uses only TLS.
    #[default]
    Require,
}

impl Mode {
    /// The mode's name in the `mode` file.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Accept => "accept",
            Self::Dial => "dial",
            Self::Require => "require",
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Mode {
    type Err = TlsError;

    fn from_str(text: &str) -> Result<Self, TlsError> {
        parse_mode(text).map_err(|reason| TlsError::invalid(MODE, reason))
    }
}

fn parse_mode(text: &str) -> Result<Mode, String> {
    let mut modes = [Mode::Accept, Mode::Dial, Mode::Require].into_iter();
    modes.find(|mode| mode.as_str().eq_ignore_ascii_case(text.trim())).ok_or_else(|| {
        let shown: String = text.trim().chars().take(20).collect();
        format!("unknown TLS mode {shown:?}; write `accept`, `dial` or `require`")
    })
}

/// Credentials as PEM text. CRLF line ends, byte-order marks and indentation are accepted.
#[derive(Clone, PartialEq, Eq)]
#[must_use]
pub struct Pem {
    pub(super) ca: Vec<u8>,
    pub(super) cert: Vec<u8>,
    pub(super) key: Vec<u8>,
    pub(super) crl: Option<Vec<u8>>,
    pub(super) mode: Mode,
}

impl Pem {
    /// Takes the trusted CA certificates, the holder's certificate followed by any intermediate
    /// CAs, and its unencrypted private key (PKCS #8, PKCS #1 or SEC 1).
    pub fn new(ca: impl Into<Vec<u8>>, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        Self { ca: ca.into(), cert: cert.into(), key: key.into(), crl: None, mode: Mode::Require }
    }

    /// Sets the revocation lists: one for each trusted and each intermediate CA. Default: none.
    pub fn crl(mut self, crl: impl Into<Vec<u8>>) -> Self {
        self.crl = Some(crl.into());
        self
    }

    /// Sets the mode. Default: [`Mode::Require`].
    pub const fn mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    pub(super) fn read(dir: &Path) -> Result<Self, TlsError> {
        let unreadable = |reason: String| TlsError::Read { path: dir.to_owned(), reason };
        let expected = format!("expected a directory with {CA}, {CERT} and {KEY}");
        match fs::metadata(dir) {
            Ok(metadata) if metadata.is_dir() => {}
            Ok(_) => return Err(unreadable(format!("it is a file; {expected}"))),
            Err(error) => return Err(unreadable(format!("{error}; {expected}"))),
        }
        let required = |name: &str| {
            read_file(&dir.join(name))?.ok_or_else(|| TlsError::Read {
                path: dir.join(name),
                reason: format!(
                    "the file is missing; {expected}, such as the directory of one node or client \
                     that `skiff cert init` creates"
                ),
            })
        };
        let mut pem = Self::new(required(CA)?, required(CERT)?, required(KEY)?);
        pem.crl = read_file(&dir.join(CRL))?;
        if let Some(bytes) = read_file(&dir.join(MODE))? {
            pem.mode = parse_mode(&decode(&bytes))
                .map_err(|reason| TlsError::invalid(dir.join(MODE), reason))?;
        }
        Ok(pem)
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").field("mode", &self.mode).finish_non_exhaustive()
    }
}

pub(super) fn read_required(path: &Path) -> Result<Vec<u8>, TlsError> {
    let missing = || TlsError::Read { path: path.to_owned(), reason: "the file is missing".into() };
    read_file(path)?.ok_or_else(missing)
}

/// Returns `None` if the file does not exist.
fn read_file(path: &Path) -> Result<Option<Vec<u8>>, TlsError> {
    let read = || {
        // Opening a FIFO would block.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::new();
        if fs::File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_MAX {
            return Err(io::Error::other("it exceeds the limit of 4 MiB"));
        }
        Ok(bytes)
    };
    let reason = match read() {
        Ok(bytes) => return Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            "permission denied; give the directory and its files to the user that runs Skiff".into()
        }
        Err(error) => error.to_string(),
    };
    Err(TlsError::Read { path: path.to_owned(), reason })
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark, and drops all byte-order marks.
fn decode(bytes: &[u8]) -> String {
    let (text, encoding, _) = UTF_8.decode(bytes);
    // A tool that appends a newline to a UTF-16 file adds half a character.
    let ends_in_half = encoding != UTF_8 && !bytes.len().is_multiple_of(2);
    let text =
        if ends_in_half { text.trim_end_matches(char::REPLACEMENT_CHARACTER) } else { &text };
    // Concatenated files have a mark at the start of each part.
    text.replace('\u{feff}', "")
}

/// Parses all sections of one kind, of which there must be at least one. The parser's own errors
/// quote their input, which may be a key, and are therefore not passed on.
pub(super) fn sections<T: PemObject>(bytes: &[u8], kind: &str) -> Result<Vec<T>, String> {
    // Files that were concatenated without a final newline have two markers on one line.
    let decoded = decode(bytes).replace("----------BEGIN", "-----\r-----BEGIN");
    // Removes indentation, and gives every line the same ending.
    let text: String = decoded.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect();
    if text.contains("ENCRYPTED PRIVATE KEY-----") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err("the key is encrypted; decrypt it with `openssl pkey`".to_owned());
    }
    check_markers(&decoded)?;
    // A UTF-8 section that was appended to a UTF-16 file decodes to other characters, and would be
    // skipped without an error.
    let is_utf16 = Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8);
    if is_utf16 && bytes.windows(10).any(|window| window == b"-----BEGIN") {
        let line = decoded.split('\n').count();
        return Err(format!("line {line} is not UTF-16 like the rest; save the file as UTF-8"));
    }
    match T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => {
            Err(format!("it contains no {kind} in PEM format, between `-----BEGIN` and `-----END`"))
        }
        Ok(found) => Ok(found),
        Err(pem::Error::MissingSectionEnd { .. }) => {
            Err("a PEM section has no end; the file is truncated or still being written".to_owned())
        }
        Err(_) => Err("a PEM section is malformed; copy the file again".to_owned()),
    }
}

/// Refuses a section that the parser would skip as a comment, which would silently drop a CA or a
/// revocation list. The error names the line.
fn check_markers(text: &str) -> Result<(), String> {
    let lines = (1..).zip(text.split('\n'));
    let lines = lines.flat_map(|(number, line)| line.split('\r').map(move |part| (number, part)));
    let mut is_open = false;
    for (number, line) in lines.map(|(number, line)| (number, line.trim())) {
        let label = |marker| line.strip_prefix(marker)?.strip_suffix("-----");
        // UTF-16 that is read as UTF-8 has a zero byte beside each ASCII character.
        let visible = line.replace('\0', "");
        let resembles_marker = ["--BEGIN ", "--END "].iter().any(|part| visible.contains(part));
        let problem = match (label("-----BEGIN "), label("-----END ")) {
            (Some("TRUSTED CERTIFICATE" | "X509 CERTIFICATE" | "PKCS7"), _) => {
                "begins an unsupported kind of section; convert it to a plain `CERTIFICATE`"
            }
            (Some(_), _) if mem::replace(&mut is_open, true) => {
                "begins a section before the previous one has ended; copy that one again"
            }
            (_, Some(_)) if !mem::take(&mut is_open) => {
                "ends a section that has no `-----BEGIN` line; copy that section again"
            }
            (None, None) if resembles_marker && line.contains('\0') => {
                "is UTF-16 in a file that is not; save the file as UTF-8"
            }
            (None, None) if resembles_marker && !line.starts_with('#') => {
                "is a malformed marker; `-----BEGIN` and `-----END` need five dashes on each side, \
                 and a line of their own"
            }
            _ => continue,
        };
        return Err(format!("line {number} {problem}"));
    }
    Ok(())
}
