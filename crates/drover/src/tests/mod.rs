//! Checks of the whole workspace that need the definition of the command line, and what the unit tests share.

mod advice;
mod literals;

/// Parses the words of `line` as these arguments alone, and ignores the environment.
pub fn parsed<T: clap::Args>(line: &str) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("test").no_binary_name(true)).mut_args(|arg| arg.env(None));
    T::from_arg_matches(&command.try_get_matches_from(line.split_whitespace())?)
}
