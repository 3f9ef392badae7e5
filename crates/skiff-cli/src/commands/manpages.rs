//! `skiff manpages`: writes the help of each command as a manual page.

use std::{fs, path::PathBuf};

use anyhow::Context;
use clap::{Args, Command, ValueHint};
use clap_mangen::Man;

use crate::{error::Failure, help};

#[derive(Args, Debug)]
#[command(after_help = "\
Writes skiff.1, and a page for each command, such as skiff-serve.1. Existing pages are replaced.

Example:
  skiff manpages ~/.local/share/man/man1
  man skiff-serve")]
pub(crate) struct Manpages {
    /// Directory for the pages; created if it does not exist
    #[arg(value_hint = ValueHint::DirPath)]
    dir: PathBuf,
}

pub(crate) fn run(args: &Manpages, program: Command) -> Result<(), Failure> {
    let dir = &args.dir;
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    // `help` would get a page for itself, and one more for each other command.
    let mut program = help::full(program).disable_help_subcommand(true);
    // The generator omits the description of a flag that `-h` omits.
    program =
        program.mut_subcommand("serve", |serve| serve.mut_args(|arg| arg.hide_short_help(false)));
    // This gives each command its full name, such as `skiff-member-add`.
    program.build();
    let mut commands = vec![&program];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().filter(|command| !command.is_hide_set()));
        // Without a date, the pages are reproducible. The generator does not quote an empty one, so
        // `man` would take the next field for the date.
        let page = Man::new(command.clone())
            .date("\"\"")
            .source(concat!("Skiff ", env!("CARGO_PKG_VERSION")))
            .manual("Skiff manual");
        let context = || format!("cannot write {}", dir.join(page.get_filename()).display());
        page.generate_to(dir).with_context(context)?;
    }
    Ok(())
}
