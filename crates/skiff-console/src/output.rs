//! Results go to stdout, everything else to stderr. A closed pipe, as with `head`, is not an error.
//! Control characters are escaped on a terminal.
//!
//! Commands print through these functions, because `println!` panics on a closed pipe. The
//! functions return no error. The first failed write to stdout is remembered instead, and
//! `check_written` turns it into the exit code. For example, `skiff list | head -1` succeeds, but
//! `skiff list > /dev/full` fails.
//!
//! A server must not block on its output. While a `BackgroundPrinter` exists, each stream has a
//! bounded queue and a thread. Lines are dropped if the queue is full, and write errors are
//! ignored.

mod escape;

use std::{
    fmt::Display,
    io::{self, ErrorKind, IsTerminal, Write},
    ops::Range,
    sync::{
        Mutex, OnceLock, PoisonError,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use comfy_table::{CellAlignment, Table, presets};
use serde::Serialize;

pub use self::escape::{escape, escape_json, escaped, quoted, quoted_for_windows};

/// Lines beyond this many are dropped while the reader is stalled.
const MAX_QUEUED_LINES: usize = 4096;
/// How long to wait at exit for queued output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The control characters that are harmless on a terminal.
const LAYOUT: [char; 2] = ['\n', '\t'];

#[derive(Clone, Copy)]
enum Stream {
    Stdout,
    Stderr,
}

/// The first error from writing to stdout.
static WRITE_ERROR: OnceLock<String> = OnceLock::new();

/// The queue of each stream's printer thread, while a [`BackgroundPrinter`] exists.
static PRINTERS: [Mutex<Option<SyncSender<Vec<u8>>>>; 2] = [const { Mutex::new(None) }; 2];

/// Moves printing to background threads until dropped, so that a stalled reader (a full pipe, or a
/// terminal paused with Ctrl-S) cannot block the caller.
#[derive(Debug)]
pub struct BackgroundPrinter {
    finished: [Receiver<()>; 2],
}

impl BackgroundPrinter {
    /// Starts a thread for each stream.
    pub fn start() -> io::Result<Self> {
        Ok(Self { finished: [spawn_printer(Stream::Stdout)?, spawn_printer(Stream::Stderr)?] })
    }
}

impl Drop for BackgroundPrinter {
    fn drop(&mut self) {
        for (stream, finished) in [Stream::Stdout, Stream::Stderr].into_iter().zip(&self.finished) {
            // Closing the queue ends the thread once it has written the queued lines.
            set_printer(stream, None);
            if finished.recv_timeout(FLUSH_TIMEOUT).is_err() {
                // The printer is stuck and later writes would block behind it, so discard them.
                set_printer(stream, Some(sync_channel(0).0));
            }
        }
    }
}

/// Starts the printer thread for `stream`. The receiver signals when the thread has finished.
fn spawn_printer(stream: Stream) -> io::Result<Receiver<()>> {
    let (lines, queue) = sync_channel::<Vec<u8>>(MAX_QUEUED_LINES);
    let (finish, finished) = sync_channel(1);
    thread::Builder::new().name("printer".to_owned()).spawn(move || {
        queue.iter().for_each(|bytes| drop(write(stream, &bytes)));
        let _ignored = finish.send(());
    })?;
    set_printer(stream, Some(lines));
    Ok(finished)
}

fn set_printer(stream: Stream, lines: Option<SyncSender<Vec<u8>>>) {
    *PRINTERS[stream as usize].lock().unwrap_or_else(PoisonError::into_inner) = lines;
}

fn print_text(stream: Stream, bytes: Vec<u8>) {
    let is_terminal = match stream {
        Stream::Stdout => io::stdout().is_terminal(),
        Stream::Stderr => io::stderr().is_terminal(),
    };
    print(stream, if is_terminal { escape(&bytes, &LAYOUT).into_bytes() } else { bytes });
}

fn print(stream: Stream, bytes: Vec<u8>) {
    // Clone the sender, so that the lock is not held during a write that may block.
    let printer = PRINTERS[stream as usize].lock().unwrap_or_else(PoisonError::into_inner).clone();
    match printer {
        Some(printer) => {
            let _dropped = printer.try_send(bytes);
        }
        None => match (stream, write(stream, &bytes)) {
            (Stream::Stdout, Err(error)) if error.kind() != ErrorKind::BrokenPipe => {
                WRITE_ERROR.get_or_init(|| error.to_string());
            }
            _ => {}
        },
    }
}

fn write(stream: Stream, bytes: &[u8]) -> io::Result<()> {
    let all = |mut out: Box<dyn Write>| out.write_all(bytes).and_then(|()| out.flush());
    match stream {
        Stream::Stdout => all(Box::new(io::stdout().lock())),
        Stream::Stderr => all(Box::new(io::stderr().lock())),
    }
}

/// Fails if a write to stdout failed, so that scripts do not mistake partial output for complete.
pub fn check_written() -> io::Result<()> {
    let failed = |reason| Err(io::Error::other(format!("cannot write to stdout: {reason}")));
    WRITE_ERROR.get().map_or(Ok(()), failed)
}

/// Prints a line to stdout.
pub fn line(text: impl Display) {
    print_text(Stream::Stdout, format!("{text}\n").into_bytes());
}

/// Prints bytes to stdout unchanged.
pub fn raw(bytes: &[u8]) {
    print(Stream::Stdout, bytes.to_vec());
}

/// Prints stored bytes to stdout: unchanged, unless stdout is a terminal.
pub fn value(bytes: &[u8]) {
    match io::stdout().is_terminal() {
        true => raw(escape(bytes, &LAYOUT).as_bytes()),
        false => raw(bytes),
    }
}

/// Prints a value to stdout as one line of JSON.
pub fn json(object: &impl Serialize) -> io::Result<()> {
    line(escape_json(&serde_json::to_string(object)?));
    Ok(())
}

/// Prints a line to stderr.
pub fn note(text: impl Display) {
    print_text(Stream::Stderr, format!("{text}\n").into_bytes());
}

/// Prints the error that ends the program.
pub fn error(reason: &impl Display) {
    note(error_text(reason));
}

/// The text that [`error`] prints.
pub fn error_text(reason: &impl Display) -> String {
    escape(format!("skiff: {reason}").as_bytes(), &LAYOUT)
}

/// A borderless table whose columns in `numeric` are right-aligned.
pub fn table<const N: usize>(
    header: [&str; N],
    numeric: Range<usize>,
    rows: impl Iterator<Item = [String; N]>,
) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header).add_rows(rows);
    for column in table.column_iter_mut().take(numeric.end).skip(numeric.start) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// The writer for `tracing`. It sends each line to stderr in one write.
#[derive(Debug)]
pub struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        print(Stream::Stderr, line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
