//! `kuorum completion`: a script that completes commands and options in a shell.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use crate::Cli;
use crate::failure::Failure;
use crate::output::print_raw;

#[derive(Debug, Args)]
#[command(after_help = "To load it, add a line to the shell's startup file:
  bash  source <(kuorum completion bash)
  zsh   source <(kuorum completion zsh)
  fish  kuorum completion fish | source")]
pub(crate) struct Completion {
    /// The shell to generate the script for
    shell: Shell,
}

impl Completion {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        // Generate into a buffer, because the generator panics on a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "kuorum", &mut script);
        print_raw(&String::from_utf8_lossy(&script))
    }
}
