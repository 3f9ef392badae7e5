//! Locates the server binaries and the data directory.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use crate::args::Args;

const PACKAGE_DIR: &str = env!("CARGO_MANIFEST_DIR");
/// The `statfs` types of tmpfs and ramfs.
const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];

pub(crate) struct Environment {
    pub(super) skiff: PathBuf,
    pub(super) baseline: Option<PathBuf>,
    pub(super) etcd: PathBuf,
    pub(super) data: PathBuf,
}

impl Environment {
    pub(crate) fn new(args: &Args) -> Result<Self> {
        let data = data_dir(args)?;
        let unpacked = env::current_exe()?.with_file_name("etcd-debian");
        let etcd = args.etcd.clone().map_or_else(|| fetch_etcd(&unpacked), Ok)?;
        let skiff = args.skiff.clone().map_or_else(build_skiff, Ok)?;
        Ok(Self { skiff, baseline: args.baseline.clone(), etcd, data })
    }

    pub(crate) fn versions(&self) -> Result<[String; 2]> {
        let version = |program: &Path| {
            let text = output(Command::new(program).arg("--version"))?;
            anyhow::Ok(text.lines().next().unwrap_or_default().replace(" Version:", ""))
        };
        Ok([version(&self.etcd)?, version(&self.skiff)?])
    }
}

/// Creates the directory for all data, and checks that it is on a disk.
pub(crate) fn data_dir(args: &Args) -> Result<PathBuf> {
    let program = env::current_exe()?;
    let data = args.dir.clone().unwrap_or_else(|| program.with_file_name("peers-data"));
    fs::create_dir_all(&data).with_context(|| format!("cannot create {}", data.display()))?;
    ensure!(
        !MEMORY_FILE_SYSTEMS.contains(&(rustix::fs::statfs(&data)?.f_type as u32)),
        "{} is in memory, where a sync costs nothing; pass --dir",
        data.display()
    );
    Ok(data)
}

/// Returns the `group-host` program, which is built unless `--host` names it.
pub(crate) fn host_program(args: &Args) -> Result<PathBuf> {
    if let Some(program) = &args.host {
        return Ok(program.clone());
    }
    // With this program's features, cargo reuses the dependencies that it has built.
    let mut options = vec!["--bin", "group-host", "--no-default-features"];
    for (feature, is_enabled) in [
        ("raft-engine", cfg!(feature = "raft-engine")),
        ("redb", cfg!(feature = "redb")),
        ("fjall", cfg!(feature = "fjall")),
    ] {
        if is_enabled {
            options.extend(["--features", feature]);
        }
    }
    build(".", "group-host", &options).context("cannot build group-host; pass --host")
}

fn build_skiff() -> Result<PathBuf> {
    build("../..", "skiff", &["-p", "skiff-cli"]).context("cannot build skiff; pass --skiff")
}

/// Builds a workspace, given relative to this package, and returns its program called `name`.
fn build(workspace: &str, name: &str, options: &[&str]) -> Result<PathBuf> {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--release", "--message-format=json-render-diagnostics"]).args(options);
    let messages = output(cargo.current_dir(Path::new(PACKAGE_DIR).join(workspace)))?;
    let executable = |line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().map(PathBuf::from).filter(|path| path.ends_with(name))
    };
    messages.lines().find_map(executable).context("cargo built no such program")
}

fn fetch_etcd(dir: &Path) -> Result<PathBuf> {
    let binary = dir.join("usr/bin/etcd");
    if !binary.exists() {
        output(Command::new(Path::new(PACKAGE_DIR).join("fetch-etcd.sh")).arg(dir))
            .context("cannot fetch Debian's etcd; pass --etcd")?;
    }
    Ok(binary)
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} ended with {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
