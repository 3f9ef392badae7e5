//! A control group with a hard memory limit for one process.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{self, Command},
};

/// The root directory and the name of the limit file, for cgroup v2 and for cgroup v1.
const PLACES: [(&str, &str); 2] =
    [("/sys/fs/cgroup", "memory.max"), ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")];

/// A control group, if one could be created.
pub(crate) struct Cell {
    group: Option<PathBuf>,
}

impl Cell {
    pub(crate) fn new(name: &str, limit: u64) -> Self {
        let made = PLACES.iter().find_map(|(place, file)| {
            let group = Path::new(place).join(format!("skiff-{}-{name}", process::id()));
            fs::create_dir(&group).ok()?;
            // If the memory controller is not enabled for child groups, the file does not exist and
            // cannot be created.
            let file = group.join(file);
            if file.exists() && fs::write(&file, limit.to_string()).is_ok() {
                return Some(group);
            }
            let _ = fs::remove_dir(&group);
            None
        });
        Self { group: made }
    }

    /// Whether the kernel enforces the limit.
    pub(crate) const fn is_hard(&self) -> bool {
        self.group.is_some()
    }

    /// A command that runs this program in the group.
    pub(crate) fn command(&self, program: &str) -> Command {
        let Some(group) = &self.group else { return Command::new(program) };
        let mut command = Command::new("sh");
        let enter = r#"echo $$ > "$0" && exec "$@""#;
        command.args(["-c", enter]).arg(group.join("cgroup.procs")).arg(program);
        command
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        if let Some(group) = &self.group {
            let _ = fs::remove_dir(group);
        }
    }
}
