//! Repository tasks that are too complex for a shell script.

mod guards;
#[cfg(test)]
mod hazards;
#[cfg(test)]
mod layers;
#[cfg(test)]
mod links;
#[cfg(test)]
mod profiles;
#[cfg(test)]
mod purity;

use std::process::ExitCode;

const USAGE: &str = "usage: scripts/cargo run -p xtask -- guards [GUARD...] [-- CARGO_ARGUMENT...]

guards  disable each named safety guard in turn (default: all) and check that its witness tests fail";

/// Returns the workspace root. Reads the path at run time, because cached build output can outlive the checkout that it
/// was compiled in.
#[cfg(test)]
fn root() -> std::path::PathBuf {
    std::path::PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs the tests")).join("../..")
}

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    match args.next().as_deref() {
        Some("guards") => guards::run(&args.collect::<Vec<_>>()).unwrap_or_else(|error| {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }),
        _ => {
            eprintln!("{USAGE}");
            ExitCode::from(2)
        }
    }
}
