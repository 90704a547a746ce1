//! Tasks of this repository that are more than a shell script.

mod guards;
#[cfg(test)]
mod hazards;
#[cfg(test)]
mod purity;

use std::process::ExitCode;

const USAGE: &str = "usage: cargo run -p xtask -- guards [GUARD...] [-- CARGO_ARGUMENT...]

guards  switches each safety guard off in turn (or those named) and demands that the tests it names fail";

/// The workspace whose tests these are. Cargo says so when it runs them; what the compiler was told may be a checkout that is gone, as
/// build output outlives it.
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
