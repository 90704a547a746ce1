use std::fmt;
use std::path::PathBuf;

/// Where the value of a setting comes from.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum Origin {
    /// A position in the configuration file. Line and column start at 1.
    #[display("{}:{line}:{column}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Line.
        line: usize,
        /// Column, in characters.
        column: usize,
    },
    /// An environment variable.
    #[display("variable {_0}")]
    Variable(String),
    /// A command line flag, without the dashes.
    #[display("flag --{_0}")]
    Flag(String),
    /// The data directory's record of the last start.
    #[display("last start")]
    LastStart,
    /// The setting is unset and uses its default.
    #[display("default")]
    Default,
    /// The setting is unset and has no default.
    #[display("not given")]
    Missing,
}

/// One error in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The setting (`section.field`) or part of one (`bootstrap.routes[2].start`). Empty if no setting applies.
    pub field: String,
    /// The source of the value.
    pub origin: Origin,
    /// The error and how to fix it.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_str() {
            "" => write!(f, "{}: {}", self.origin, self.message),
            field => write!(f, "{}: {field}: {}", self.origin, self.message),
        }
    }
}

/// A failure to load the configuration. Nothing was started or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {}: {reason}; nothing was started", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        reason: String,
    },
    /// The configuration is invalid. Lists every problem.
    #[error("{}", list(.0))]
    Wrong(Vec<Problem>),
}

impl ConfigError {
    /// The problems found; empty if the file could not be read.
    pub fn problems(&self) -> &[Problem] {
        match self {
            ConfigError::Unreadable { .. } => &[],
            ConfigError::Wrong(problems) => problems,
        }
    }
}

fn list(problems: &[Problem]) -> String {
    let lines: Vec<String> = problems.iter().map(|problem| format!("\n  {problem}")).collect();
    format!("the configuration is invalid; nothing was started:{}", lines.concat())
}
