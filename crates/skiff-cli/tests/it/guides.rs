//! Runs the shell commands in the manual, and checks the commands and flags that it mentions.
//!
//! The pages in `guides/` run in the same way. They stage the faults and variants that the manual
//! only describes.

use std::{
    collections::HashSet,
    fs::{self, File},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{self, Command, Stdio},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::common::{SHORT_TIMEOUT_MS, SKIFF, TIMEOUT_VARIABLE, Wait, output_text};

/// The timeout for all commands of one page.
const TIMEOUT: Duration = Duration::from_secs(50);
/// These pages run with the program's default timeouts. The others get short ones, to save time.
const WITH_DEFAULT_TIMEOUTS: [&str; 2] = ["docs/tutorial-server.md", UPGRADE];
const UPGRADE: &str = "crates/skiff-cli/tests/it/guides/upgrade.md";
/// A page with this link expects its reader to have run that section of the tutorial.
const PRACTICE_CLUSTER: &str = "tutorial-server.md#create-the-cluster)";
/// Commands that wait for a leader. On a busy test host, that can outlast their default timeout.
const REQUESTS: [&str; 10] = [
    "skiff put ",
    "skiff get ",
    "skiff backup ",
    "skiff compare",
    "skiff transfer ",
    "skiff member add ",
    "skiff member promote ",
    "skiff member demote ",
    "skiff member remove ",
    "skiff member replace ",
];

fn read(page: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page)).unwrap()
}

/// The shell blocks of a page.
fn blocks_of(text: &str) -> impl Iterator<Item = &str> {
    text.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap())
}

/// Joins the page's shell blocks, in order, into one script. Omits the blocks that use `cargo`
/// instead of the installed program.
fn script_of(page: &str) -> String {
    let text = read(page);
    let blocks = blocks_of(&text).filter(|block| !block.contains("cargo "));
    let mut script: String = blocks.collect();
    assert!(script.contains("skiff "), "{page} has no commands");
    if text.contains(PRACTICE_CLUSTER) {
        script.insert_str(0, &practice_cluster());
    }
    script.lines().map(with_waiting).collect::<Vec<_>>().join("\n")
}

/// Lets a line wait for the cluster, because a script leaves no time between two commands.
fn with_waiting(line: &str) -> String {
    let command = line.trim_start();
    if command == "skiff doctor" {
        return "until skiff doctor; do sleep 0.2; done".to_owned();
    }
    match REQUESTS.into_iter().find(|request| command.starts_with(request)) {
        Some(request) if !command.contains("--timeout") => {
            command.replacen(request, &format!("{request} --timeout 30s "), 1)
        }
        _ => line.to_owned(),
    }
}

/// The tutorial's commands that create the practice cluster.
fn practice_cluster() -> String {
    let tutorial = read("docs/tutorial-server.md");
    let (_, rest) = tutorial.split_once("\n## Create the cluster\n").unwrap();
    let (section, _) = rest.split_once("\n## ").unwrap();
    blocks_of(section).collect()
}

/// A loopback address that one page has to itself, since all pages use the same ports.
struct OwnHost {
    address: String,
    _slot: MutexGuard<'static, ()>,
}

impl OwnHost {
    /// Pages may run concurrently in one process or in several. A process ID is below 2^22, which
    /// leaves two bits of the address for four pages. A further page waits for one of them.
    fn take() -> Self {
        static SLOTS: [Mutex<()>; 4] = [const { Mutex::new(()) }; 4];
        static NEXT: AtomicU8 = AtomicU8::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed) % 4;
        // A page that has failed has also ended its processes.
        let slot = SLOTS[usize::from(number)].lock().unwrap_or_else(PoisonError::into_inner);
        let [_, high, middle, low] = process::id().to_be_bytes();
        let address = format!("127.{}.{middle}.{low}", (high + 64 * number).max(1));
        Self { address, _slot: slot }
    }
}

/// Runs the page's script in an empty directory.
fn run(page: &str) {
    let directory = tempfile::tempdir().unwrap();
    let own_host = OwnHost::take();
    let host = &own_host.address;
    let script = script_of(page).replace("127.0.0.1:", &format!("{host}:"));
    let printed = directory.path().join("said");
    let output_file = File::create(&printed).unwrap();
    let programs = Path::new(SKIFF).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let mut bash = Command::new("bash");
    if !WITH_DEFAULT_TIMEOUTS.contains(&page) {
        bash.env(TIMEOUT_VARIABLE, SHORT_TIMEOUT_MS);
    }
    let mut shell = bash
        .args(["-eumx", "-o", "pipefail", "-c", &script])
        .current_dir(&directory)
        .env("PATH", path)
        .env("SKIFF_NODES", format!("{host}:7001"))
        .stdin(Stdio::null())
        .stdout(output_file.try_clone().unwrap())
        .stderr(output_file)
        .process_group(0)
        .spawn()
        .unwrap();
    let status = Wait::within(TIMEOUT).poll(|| shell.try_wait().unwrap()).ok();
    for group in groups_in(directory.path(), shell.id()) {
        let _gone = kill_process_group(Pid::from_raw(group).unwrap(), Signal::KILL);
    }
    shell.wait().unwrap();
    let printed = fs::read_to_string(printed).unwrap();
    let is_well = status.is_some_and(|status| status.success());
    assert!(is_well, "{page} ended with {status:?}:\n{printed}");
}

/// The process groups of the shell and of every process that runs in its directory. Each job has
/// its own group.
fn groups_in(directory: &Path, shell: u32) -> Vec<i32> {
    let mut groups = vec![i32::try_from(shell).unwrap()];
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.parse::<i32>().ok());
        let there = fs::read_link(entry.path().join("cwd"));
        if let (Some(pid), Ok(there)) = (pid, there)
            && there == directory
        {
            groups.push(pid);
        }
    }
    groups
}

#[test]
fn the_server_tutorial() {
    run("docs/tutorial-server.md");
}

#[test]
fn the_life_of_a_cluster() {
    run("docs/operating.md");
}

#[test]
fn recovering_from_outages() {
    run("docs/recovery.md");
}

#[test]
fn checking_a_cluster() {
    run("docs/monitoring.md");
}

#[test]
fn keeping_a_large_state() {
    run("docs/large-state.md");
}

#[test]
fn taking_snapshots() {
    run("crates/skiff-cli/tests/it/guides/snapshots.md");
}

#[test]
fn handling_storage_faults() {
    run("docs/storage-faults.md");
}

#[test]
fn taking_backups() {
    run("docs/backups.md");
}

#[test]
fn restoring_a_cluster() {
    run("crates/skiff-cli/tests/it/guides/restore.md");
}

#[test]
fn replacing_a_node() {
    run("crates/skiff-cli/tests/it/guides/replacement.md");
}

#[test]
fn a_learner_moves_and_a_removed_node_returns() {
    run("crates/skiff-cli/tests/it/guides/members.md");
}

#[test]
fn a_corrupt_entry_and_a_moved_directory_are_repaired() {
    run("crates/skiff-cli/tests/it/guides/faults.md");
}

#[test]
#[ignore = "needs the latest released program in OLD_SKIFF: `just upgrade-test`"]
fn upgrading_and_rolling_back() {
    run(UPGRADE);
}

#[test]
fn configuring_a_node() {
    run("docs/configuration.md");
}

/// The program's output for `words` followed by `--help`. The program parses `words` first, so
/// invalid arguments give an error.
fn help_after(words: &[&str]) -> Result<String, String> {
    let output = Command::new(SKIFF).args(words).arg("--help").output().unwrap();
    if output.status.success() { Ok(output_text(&output)) } else { Err(output_text(&output)) }
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    const FOR_CONTRIBUTORS: &str = "docs/pitfalls.md";
    assert!(read("CONTRIBUTING.md").contains(&format!("]({FOR_CONTRIBUTORS})")));

    let contents = read("docs/SUMMARY.md");
    for (page, _) in pages() {
        if page == "docs/SUMMARY.md" || page == FOR_CONTRIBUTORS {
            continue;
        }
        let link = page.strip_prefix("docs/").map_or_else(|| format!("../{page}"), str::to_owned);
        assert!(contents.contains(&format!("]({link})")), "{page}");
    }
}

/// All pages for users and contributors.
fn pages() -> Vec<(String, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let files = fs::read_dir(directory)
        .unwrap()
        .filter(|entry| entry.as_ref().unwrap().path().extension().is_some_and(|it| it == "md"))
        .map(|file| file.unwrap().file_name());
    let names = files.map(|file| format!("docs/{}", file.to_str().unwrap()));
    let names = names.chain(["README.md".to_owned(), "CONTRIBUTING.md".to_owned()]);
    names.map(|name| (name.clone(), read(&name))).collect()
}

/// The inline code spans of a page.
fn code_in(text: &str) -> Vec<String> {
    let prose: String = text.split("```").step_by(2).collect();
    prose.split('`').skip(1).step_by(2).map(|code| code.replace('\n', " ")).collect()
}

/// Slow commands, and those that are only mentioned, are not run, but the program must accept them.
#[test]
fn every_command_that_a_page_names_is_known() {
    let mut checked = HashSet::new();
    for (page, text) in pages() {
        let in_blocks = blocks_of(&text).flat_map(str::lines).map(str::to_owned);
        let in_tables = code_in(&text);
        for command in in_blocks.chain(in_tables) {
            let command =
                command.split(['#', '|', '&', ';', '<', '>', '\\']).next().unwrap().trim();
            let words = command.strip_prefix("cargo run ").and_then(|rest| {
                let (build, words) = rest.split_once("-- ")?;
                let other_programs = ["--example", "--manifest", "-p skiff-mutants"];
                (!other_programs.iter().any(|other| build.contains(other))).then_some(words)
            });
            let Some(words) = words.or_else(|| command.strip_prefix("skiff ")) else { continue };
            // `COMMAND` in `skiff COMMAND --help` is a placeholder.
            if words.starts_with("COMMAND") || words.starts_with("help") {
                continue;
            }
            let words = ["$SKIFF_NODES", "ADDRESSES", "ADDRESS"]
                .iter()
                .fold(words.to_owned(), |words, name| words.replace(name, "127.0.0.1:7001"));
            // Expands the parameters of a shell function, as for the tutorial's `start 1`.
            let words = words.replace("$1", "1").replace(r#""${@:2}""#, "");
            // Many pages name the same command, and each check starts a process.
            if !checked.insert(words.clone()) {
                continue;
            }
            let words: Vec<&str> = words.split_whitespace().collect();
            if let Err(printed) = help_after(&words) {
                panic!("{page}: `{command}`: {printed}");
            }
        }
    }
    assert!(checked.len() > 60, "only {} commands were found", checked.len());
}

/// Every option in the guides exists, and `skiff serve` accepts the values given for it.
#[test]
fn every_option_that_a_guide_names_is_known() {
    let guides =
        ["docs/options.md", "docs/operating.md", "docs/configuration.md", "docs/deployment.md"];
    let helps = ["serve", "backup", "status"].map(|command| help_after(&[command]).unwrap());
    let mut count = 0;
    for (page, option) in guides
        .iter()
        .flat_map(|page| code_in(&read(page)).into_iter().map(move |code| (page, code)))
    {
        if !option.starts_with("--") {
            continue;
        }
        let words: Vec<&str> = option.split_whitespace().collect();
        let known = match words.as_slice() {
            [name] => helps.iter().any(|help| {
                help.contains(&format!("{name} ")) || help.contains(&format!("{name}\n"))
            }),
            _ => help_after(&[&["serve"], &words[..]].concat()).is_ok(),
        };
        assert!(known, "{page}: there is no {option}");
        count += 1;
    }
    assert!(count > 20, "only {count} options were found");
}
