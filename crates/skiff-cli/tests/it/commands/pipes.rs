//! Backups and restores through pipes.

use std::{
    fs,
    io::{Read, Write},
    os::unix::fs::PermissionsExt,
    path::Path,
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

/// The manual's shell blocks that redirect a backup, up to the line that gives it its name.
fn documented_redirections() -> Vec<String> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let mut scripts = Vec::new();
    for page in fs::read_dir(docs).unwrap() {
        let Ok(text) = fs::read_to_string(page.unwrap().path()) else { continue };
        for block in text.split("```").skip(1).step_by(2) {
            let lines = block.lines().skip(1).filter(|line| !line.starts_with("gzip -dc"));
            let script = lines.collect::<Vec<_>>().join("\n");
            if script.contains("skiff backup - ") {
                let in_container = "docker compose --file deploy/compose.yaml exec -T a ";
                scripts.push(script.replace(in_container, "").replace(" --timeout 30s", ""));
            }
        }
    }
    scripts
}

#[test]
fn a_documented_backup_is_private_and_survives_the_next_run_with_the_cluster_down() {
    let scripts = documented_redirections();
    assert_eq!(scripts.len(), 2, "{scripts:?}");
    let (shell, mut node) = backed_up();
    let run = |at: usize, timeout: &str| {
        let script = scripts[at].replace("backup - ", &format!("backup - --timeout {timeout} "));
        let script = format!("umask 022; mkdir -p {at}; cd {at}\n{script}");
        let succeeded = shell.command(&script).output().unwrap().status.success();
        let name = if script.contains("gzip") { "orders.backup.gz" } else { "orders.backup" };
        let file = shell.path(&format!("{at}/{name}"));
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o077, 0, "{script}");
        (succeeded, fs::read(file).unwrap())
    };
    let taken: Vec<_> = (0..scripts.len()).map(|at| run(at, "30s")).collect();
    node.kill();
    for (at, (succeeded, backup)) in taken.into_iter().enumerate() {
        assert!(succeeded && !backup.is_empty(), "{}", scripts[at]);
        assert!(run(at, "100ms") == (false, backup), "{}", scripts[at]);
    }
}

#[test]
fn data_and_backups_are_private_whatever_the_umask() {
    let (shell, mut node) = backed_up();
    shell.stdout("umask 0; client backup copy; mkdir -m 700 kept; client backup kept --keep 1");
    node.kill();
    shell.stdout(
        "umask 0
        skiff backup offline --data-dir n
        skiff restore copy --data-dir new/r --id r
        mkdir -m 700 tmp; mkfifo -m 600 out
        TMPDIR=tmp skiff backup out --data-dir n &
        { head -c 1 >/dev/null; cp -a tmp temporary; cat >/dev/null; } <out
        wait $!",
    );
    assert_ne!(shell.stdout("find temporary -type f"), "");
    let shared = shell.stdout(
        r"find n new copy kept offline temporary \( -perm -g+r -o -perm -o+r -o -perm -o+w \)",
    );
    assert_eq!(shared, "");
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
