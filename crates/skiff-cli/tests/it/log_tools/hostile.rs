//! Directories that are read-only, are in use, or have arbitrary contents.

use fastrand::Rng;

use super::*;

#[test]
fn a_directory_that_is_read_only_is_shown_and_not_started() {
    let kept = Kept::of_cluster(3);
    let set = |mode| fs::set_permissions(kept.dir(), fs::Permissions::from_mode(mode)).unwrap();
    set(0o500);
    assert_eq!(look_in_every_way(&kept.dir()), [SOUND; 7]);
    let plan = kept.plan(SOUND);
    set(0o700);
    // Permissions do not restrict root.
    if !geteuid().is_root() {
        assert_eq!(plan["start"], "refuses");
        assert_mentions(plan["refused"].as_str().unwrap(), &["is not writable"]);
    }
}

#[test]
fn a_directory_in_use_is_shown_while_it_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let listen = free_address();
    let dir = directory.path().join("data");
    let mut server = Server::start(&["--listen", &listen, "--data-dir", path(&dir), "--bootstrap"]);
    server.wait_for_line("leads in term");
    let plan = |dir: &Path| output_text(&look(dir, &["repair-plan", "--json"]));
    std::thread::scope(|scope| {
        let writes = scope.spawn(|| {
            for number in 0..30 {
                let put = skiff(&["put", &format!("key-{number}"), "value", "--nodes", &listen]);
                assert!(put.status.success(), "{}", output_text(&put));
            }
        });
        while !writes.is_finished() {
            for how in LOOKS.iter().filter(|how| how[0] != "dump") {
                let output = look(&dir, how);
                assert_eq!(output.status.code(), Some(SOUND), "{how:?}: {}", output_text(&output));
            }
        }
    });
    let pid = server.pid();
    let found: serde_json::Value = serde_json::from_str(&plan(&dir)).unwrap();
    assert_eq!((&found["in_use_by"], &found["start"]), (&pid.into(), &"refuses".into()));
    assert_mentions(found["advice"].as_str().unwrap(), &[&format!("do nothing: process {pid}")]);
    assert!(server.runs());
    server.kill();
    // The process ID is still recorded, but no process holds the lock.
    let found: serde_json::Value = serde_json::from_str(&plan(&dir)).unwrap();
    assert_eq!(
        (&found["in_use_by"], &found["start"]),
        (&serde_json::Value::Null, &"goes_on".into())
    );
}

/// Applies a random fault to a file in the directory.
fn spoil(dir: &Path, rng: &mut Rng) {
    let mut files: Vec<PathBuf> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file())
        .collect();
    files.sort();
    if files.is_empty() {
        return;
    }
    let file = &files[rng.usize(..files.len())];
    let mut bytes = fs::read(file).unwrap();
    let at = rng.usize(..=bytes.len());
    match rng.u8(..7) {
        0 | 1 => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 0x10),
        2 => bytes.iter_mut().skip(at).take(512).for_each(|byte| *byte = 0),
        3 => bytes.truncate(at),
        4 => return fs::remove_file(file).unwrap(),
        5 => {
            let other = &files[rng.usize(..files.len())];
            bytes = fs::read(other).unwrap();
            fs::write(other, fs::read(file).unwrap()).unwrap();
        }
        _ => {
            fs::remove_file(file).unwrap();
            return fs::create_dir(file).unwrap();
        }
    }
    fs::write(file, bytes).unwrap();
}

/// Also checks that a start does what the repair plan predicted.
#[test]
fn log_commands_neither_panic_nor_modify_a_malformed_directory() {
    let sound = Kept::of_cluster(3);
    let holed = Kept::of_cluster(3);
    holed.flip(&[6]);
    let mut store = holed.open();
    store.log.mend(Position::new(1, 5), &[entry(1, 6)]).unwrap();
    drop(store);
    let mut seen = [0; 6];
    for case in 0..24 {
        let from = if case % 2 == 0 { &sound } else { &holed };
        let directory = tempfile::tempdir().unwrap();
        for file in fs::read_dir(from.dir()).unwrap().map(|file| file.unwrap().path()) {
            fs::copy(&file, directory.path().join(file.file_name().unwrap())).unwrap();
        }
        let mut rng = Rng::with_seed(case);
        (0..=case % 4).for_each(|_| spoil(directory.path(), &mut rng));
        for code in look_in_every_way(directory.path()) {
            seen[usize::try_from(code).unwrap()] += 1;
        }
        let plan = look(directory.path(), &["repair-plan", "--json"]);
        let plan: serde_json::Value = serde_json::from_slice(&plan.stdout).unwrap();
        assert_eq!(plan["start"], start(directory.path()), "case {case}: {plan:#}");
    }
    assert!(seen[0] > 0 && seen[1] > 0 && seen[5] > 0, "too little variety: {seen:?}");
}
