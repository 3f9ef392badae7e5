//! Backups and restores through pipes.

use std::{
    fs,
    io::{Read, Write},
    process::Stdio,
};

use rustix::process::{Pid, Signal, kill_process};

use super::Shell;
use crate::common::{Server, end_of, eventually};

/// Starts a node whose backup, also stored in the file `backup`, exceeds a chunk and a pipe buffer.
fn backed_up() -> (Shell, Server) {
    let shell = Shell::new();
    let node = shell.serve("n", &["--bootstrap"]);
    let value: Vec<u8> = (0..700_000_u32).map(|number| (number % 251) as u8).collect();
    fs::write(shell.path("value"), value).unwrap();
    shell.stdout("client put a - < value; client put b - < value; client backup backup");
    (shell, node)
}

#[test]
fn a_backup_passes_through_every_kind_of_pipe() {
    let (shell, mut node) = backed_up();
    let (stdout, stderr) = shell.run("client backup - | gzip -1 > backup.gz", 0);
    assert!(stdout.is_empty() && stderr.starts_with("stdout: all acknowledged"), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(!shell.path("-").exists());
    for script in [
        "client backup - --local --quiet > copy",
        "client backup /dev/fd/1 --quiet > copy",
        "client backup /dev/fd/3 --quiet 3> copy",
        "ln -s /dev/stdout link; client backup link --force --quiet > copy; test -L link",
        "mkfifo out; cat out > copy & client backup out --quiet; wait",
    ] {
        assert_eq!(shell.run(script, 0), Default::default(), "{script}");
        assert!(shell.stdout("skiff snapshot inspect - < copy; rm copy").contains(", ok"));
    }
    shell.fails("client backup - | head -c 1 > first", 1, "the reader closed the pipe");
    node.kill();
    shell.stdout("skiff backup - --data-dir n | skiff restore - --data-dir offline --id r");
    for script in [
        "cat backup | skiff restore /dev/stdin --data-dir r1 --id r --quiet",
        "skiff restore <(cat backup) --data-dir r2 --id r --quiet",
        "mkfifo in; cat backup > in & skiff restore in --data-dir r3 --id r --quiet",
        "gzip -dc backup.gz | skiff restore - --data-dir r4 --id r --quiet",
    ] {
        assert_eq!(shell.run(script, 0), Default::default(), "{script}");
    }
    let _restored = shell.serve("r4", &["--no-bootstrap"]);
    shell.stdout("client get b --raw | cmp - value");
}

#[test]
fn a_broken_stream_leaves_no_data_directory() {
    let (shell, _node) = backed_up();
    let mut flipped = fs::read(shell.path("backup")).unwrap();
    flipped[1_000_000] ^= 1;
    fs::write(shell.path("flipped"), &flipped).unwrap();
    flipped[31] = 0xff;
    fs::write(shell.path("long-header"), &flipped).unwrap();
    for (source, message) in [
        ("true", "it is empty"),
        ("head -c 40 backup", "header is truncated"),
        ("head -c 1000000 backup", "it is truncated"),
        ("cat flipped", "checksum of its content"),
        ("cat long-header /dev/zero", "header length"),
        ("cat backup /dev/zero", "more than the expected"),
        ("gzip -1c backup", "compressed with gzip"),
    ] {
        shell.fails(&format!("{source} | skiff restore - --data-dir new/r --id r"), 5, message);
        assert!(!shell.path("new").exists(), "{source}");
        shell.fails(&format!("{source} | skiff snapshot inspect -"), 5, message);
    }
    shell.run("mkdir -p volume/lost+found; skiff restore flipped --data-dir volume --id r", 5);
    assert_eq!(shell.stdout("ls -A volume"), "lost+found\n");
}

#[test]
fn a_backup_fails_if_its_node_dies_mid_stream() {
    let shell = Shell::new();
    let mut node = shell.serve("n", &["--bootstrap", "--snapshot-rate", "64KiB"]);
    shell.stdout("for k in a b c; do head -c 1000000 /dev/zero | client put $k -; done");
    let mut backup = shell.command("TMPDIR=missing exec skiff backup - --timeout 5s");
    let mut backup = backup.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut stream = backup.stdout.take().unwrap();
    let mut partial = vec![0; 1000];
    stream.read_exact(&mut partial).unwrap();
    node.kill();
    stream.read_to_end(&mut partial).unwrap();
    assert_eq!(end_of(&mut backup).unwrap().code(), Some(1));
    fs::write(shell.path("partial"), partial).unwrap();
    shell.fails("skiff restore - --data-dir r --id r < partial", 5, "it is truncated");
}

#[test]
fn a_signal_undoes_a_stalled_restore() {
    let (shell, _node) = backed_up();
    let mut restore = shell.command("exec skiff restore - --data-dir r --id r");
    let mut restore = restore.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let backup = fs::read(shell.path("backup")).unwrap();
    restore.stdin.as_mut().unwrap().write_all(&backup[..500_000]).unwrap();
    eventually("the restore to start", || shell.path("r/IDENTITY").exists());
    kill_process(Pid::from_child(&restore), Signal::TERM).unwrap();
    assert_eq!(end_of(&mut restore).unwrap().code(), Some(130));
    assert!(!shell.path("r").exists());
}

#[cfg(target_os = "linux")]
#[test]
fn a_terminal_shows_progress_and_never_carries_a_backup() {
    if !super::has_terminal() {
        return;
    }
    let (shell, _node) = backed_up();
    for command in ["backup -", "restore - --data-dir r --id r", "snapshot inspect -"] {
        assert!(shell.on_terminal(&format!("skiff {command}"), 2).contains("a terminal"));
    }
    let shown = shell.on_terminal("skiff restore backup --data-dir r --id r", 0);
    assert!(shown.contains("restoring") && shown.contains("of 1.34 MiB"), "{shown:?}");
    assert_eq!(shell.on_terminal("skiff restore backup --data-dir q --id q --quiet", 0), "");
}
