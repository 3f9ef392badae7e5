//! What is printed. Whoever listens may go away in the middle, as `head` does: that is no error.

mod next_steps;

use std::{
    fmt::Display,
    io::{self, ErrorKind, Write},
    sync::{
        Mutex, OnceLock, PoisonError,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use serde::Serialize;

pub(crate) use self::next_steps::NextSteps;
use crate::error::Failure;

/// So many lines may wait for whoever reads them; more are left out.
const LINES_MAX: usize = 4096;
/// So long is waited at the end for what is still to be printed.
const END_WITHIN: Duration = Duration::from_secs(1);

/// Where it is printed.
#[derive(Clone, Copy)]
enum To {
    Result,
    Aside,
}

/// Why something of the result was not printed.
static FAILED: OnceLock<String> = OnceLock::new();

/// The ways to the threads that print, one for each place, while there are any.
static PRINTERS: [Mutex<Option<SyncSender<Vec<u8>>>>; 2] = [const { Mutex::new(None) }; 2];

/// While this lives threads of their own print, so that nobody has to wait for a reader that stands still: a pipe that
/// is full, or a terminal on which somebody has pressed Ctrl-S.
pub(crate) struct Unhurried {
    ended: [Receiver<()>; 2],
}

impl Unhurried {
    pub(crate) fn begin() -> Result<Self, Failure> {
        Ok(Self { ended: [printer(To::Result)?, printer(To::Aside)?] })
    }
}

impl Drop for Unhurried {
    fn drop(&mut self) {
        for (to, ended) in [To::Result, To::Aside].into_iter().zip(&self.ended) {
            set_printer(to, None);
            if ended.recv_timeout(END_WITHIN).is_err() {
                // Whoever printed from now on would wait behind it: that is left out.
                set_printer(to, Some(sync_channel(0).0));
            }
        }
    }
}

/// Begins to print there from a thread of its own; it tells when it has ended.
fn printer(to: To) -> Result<Receiver<()>, Failure> {
    let (lines, printed) = sync_channel::<Vec<u8>>(LINES_MAX);
    let (end, ended) = sync_channel(1);
    thread::Builder::new().name("printer".to_owned()).spawn(move || {
        printed.iter().for_each(|bytes| drop(write(to, &bytes)));
        let _nobody = end.send(());
    })?;
    set_printer(to, Some(lines));
    Ok(ended)
}

fn set_printer(to: To, lines: Option<SyncSender<Vec<u8>>>) {
    *PRINTERS[to as usize].lock().unwrap_or_else(PoisonError::into_inner) = lines;
}

fn print(to: To, bytes: Vec<u8>) {
    let printer = PRINTERS[to as usize].lock().unwrap_or_else(PoisonError::into_inner).clone();
    match printer {
        Some(printer) => {
            let _left_out = printer.try_send(bytes);
        }
        None => match (to, write(to, &bytes)) {
            (To::Result, Err(error)) if error.kind() != ErrorKind::BrokenPipe => {
                FAILED.get_or_init(|| error.to_string());
            }
            _ => {}
        },
    }
}

fn write(to: To, bytes: &[u8]) -> io::Result<()> {
    let all = |mut out: Box<dyn Write>| out.write_all(bytes).and_then(|()| out.flush());
    match to {
        To::Result => all(Box::new(io::stdout().lock())),
        To::Aside => all(Box::new(io::stderr().lock())),
    }
}

/// Fails if something of the result could not be printed: a script must not take a part for all.
pub(crate) fn all_printed() -> Result<(), Failure> {
    let failed = |reason| Err(Failure::failed(format!("the result cannot be written: {reason}")));
    FAILED.get().map_or(Ok(()), failed)
}

/// Prints a line of the result.
pub(crate) fn line(text: impl Display) {
    print(To::Result, format!("{text}\n").into_bytes());
}

/// Prints bytes as they are.
pub(crate) fn raw(bytes: &[u8]) {
    print(To::Result, bytes.to_vec());
}

/// Prints one JSON object on a line of its own.
pub(crate) fn json(object: &impl Serialize) -> Result<(), Failure> {
    line(serde_json::to_string(object).map_err(Failure::failed)?);
    Ok(())
}

/// Prints a line beside the result.
pub(crate) fn aside(text: impl Display) {
    print(To::Aside, format!("{text}\n").into_bytes());
}

/// Says why the program ends without having done what it should.
pub(crate) fn complain(reason: &impl Display) {
    aside(format_args!("skiff: {reason}"));
}

/// Microseconds, with what is below them.
pub(crate) fn micros(span: Duration) -> f64 {
    span.as_secs_f64() * 1e6
}

/// Milliseconds, rounded to tenths.
pub(crate) fn millis(span: Duration) -> f64 {
    (span.as_secs_f64() * 1e4).round() / 10.0
}

/// Where the log is printed: beside the result, each line as a whole.
pub(crate) struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        print(To::Aside, line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
