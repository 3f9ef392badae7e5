//! Clusters of a released program, which `compat/upgrade-test` names in `SKIFF_RELEASED`.

mod etcd;
mod full_stop;
mod rolling;

use std::{
    env,
    ffi::{OsStr, OsString},
    process::Command,
};

use rustix::process::Signal;

use crate::common::{Server, finish, output_text};

/// The log is short, so a restarted node needs a snapshot from the leader.
const REDB: &[&str] = &[
    "--engine=redb",
    "--snapshot-after=100",
    "--log-keep=10,1MiB",
    "--min-election-timeout-ms=2000",
    "--max-election-timeout-ms=3000",
];

/// One node has the redb engine, and the others have the memory engine.
fn options(node: usize) -> &'static [&'static str] {
    if node == 1 { REDB } else { &REDB[1..] }
}

fn released() -> OsString {
    env::var_os("SKIFF_RELEASED").expect("the path of the released program")
}

/// Runs a client command that must succeed, and returns its standard output.
#[track_caller]
fn run(program: &OsStr, args: &[&str]) -> String {
    let mut command = Command::new(program);
    command.args(args).args(["--timeout", "20s"]);
    let output = finish(command);
    assert!(output.status.success(), "{args:?}: {}", output_text(&output));
    String::from_utf8(output.stdout).unwrap()
}

fn shut_down(mut server: Server) {
    server.signal(Signal::TERM);
    assert!(server.ended().success());
}
