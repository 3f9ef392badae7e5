//! `skiff completions`: prints a shell completion script.

use clap::Args;
use clap_complete::Shell;

use crate::{error::Failure, output};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  skiff completions bash > /etc/bash_completion.d/skiff
  skiff completions zsh > /usr/local/share/zsh/site-functions/_skiff
  skiff completions fish > ~/.config/fish/completions/skiff.fish")]
pub(crate) struct Completions {
    /// The shell that will load the script
    #[arg(value_enum, ignore_case = true)]
    shell: Shell,
}

pub(crate) fn run(args: &Completions, mut program: clap::Command) -> Result<(), Failure> {
    // The generator panics on a write error, such as a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut program, "skiff", &mut script);
    output::raw(&script);
    Ok(())
}
