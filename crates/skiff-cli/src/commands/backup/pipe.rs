//! Recognises the paths that stand for pipes and open file descriptors.

use std::{
    fs::{self, File},
    io::{self, IsTerminal, Read},
    path::{self, Path},
};

use tokio::io::AsyncWrite;

use crate::error::Failure;

/// Symbolic links are followed this many times.
const LINKS_MAX: usize = 8;

pub(super) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// A destination that is written in place, from start to end.
pub(super) struct Output {
    pub(super) writer: Writer,
    pub(super) is_stdout: bool,
}

impl Output {
    /// Opens `path`, unless it names an ordinary file. Blocks until a named pipe has a reader.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, Failure> {
        let descriptor = if path == Path::new("-") { Some(1) } else { descriptor(path) };
        let (is_terminal, writer): (_, Writer) = match descriptor {
            Some(1) => (io::stdout().is_terminal(), Box::new(tokio::io::stdout())),
            Some(0 | 2) => {
                return Err(Failure::usage(
                    "cannot write a backup to stdin or stderr; use `-` for stdout",
                ));
            }
            None if !is_named_pipe(path) => return Ok(None),
            _ => {
                // A descriptor may lead to a regular file that the shell opened with `>>`.
                let file = File::options().append(true).open(path).map_err(|error| {
                    Failure::failed(format!("cannot open {}: {error}", path.display()))
                })?;
                (file.is_terminal(), Box::new(tokio::fs::File::from_std(file)))
            }
        };
        if is_terminal {
            return Err(Failure::usage(
                "cannot write a backup to a terminal; redirect the output, or name a file",
            ));
        }
        Ok(Some(Self { writer, is_stdout: descriptor == Some(1) }))
    }
}

/// A backup to read: a file, a pipe, or stdin.
pub(crate) struct Input {
    pub(crate) reader: Box<dyn Read + Send>,
    /// The name to use in messages.
    pub(crate) label: String,
}

impl Input {
    /// Blocks until a named pipe has a writer.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let (is_terminal, reader, label): (_, Box<dyn Read + Send>, _) = if is_stdin(path) {
            (io::stdin().is_terminal(), Box::new(io::stdin()), "stdin".to_owned())
        } else {
            let file = File::open(path)?;
            (file.is_terminal(), Box::new(file), path.display().to_string())
        };
        if is_terminal {
            let reason = "it is a terminal; redirect the input, or name a file";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        Ok(Self { reader, label })
    }
}

pub(crate) fn is_stdin(path: &Path) -> bool {
    path == Path::new("-") || descriptor(path) == Some(0)
}

/// The number of the descriptor that a path such as `/dev/stdout` or `/dev/fd/63` refers to. Such
/// a path must not be replaced, even if it leads to a regular file.
fn descriptor(path: &Path) -> Option<u32> {
    let descriptors = fs::canonicalize("/dev/fd").ok()?;
    let mut path = path::absolute(path).ok()?;
    // Follow one link at a time. Resolving the whole path would pass through `/dev/fd` to the file
    // behind the descriptor.
    for _ in 0..LINKS_MAX {
        let parent = fs::canonicalize(path.parent()?).ok()?;
        if parent == descriptors {
            return path.file_name()?.to_str()?.parse().ok();
        }
        path = parent.join(fs::read_link(&path).ok()?);
    }
    None
}

#[cfg(unix)]
fn is_named_pipe(path: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;

    fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo())
}

#[cfg(not(unix))]
fn is_named_pipe(path: &Path) -> bool {
    path.to_string_lossy().starts_with(r"\\.\pipe\")
}
