//! Fuzz targets for decoders of untrusted bytes, one per entry of [`decoders::ALL`](drover_e2e::decoders::ALL).
//!
//! `scripts/fuzz` builds and runs the targets; see `docs/internals/fuzzing.md`. `scripts/test` runs the same decoders
//! on their seeds and on mutated seeds, and checks that the targets compile.
//!
//! Each target selects its decoder in a constant so that the linker drops the others. This matters for speed, because
//! libFuzzer scans all of the binary's coverage counters after each input.

use std::path::Path;

pub use drover_e2e::decoders::{Decoder, named};

/// Environment variable naming the directory where a target writes its seeds at startup. The encoders generate the
/// seeds, so a separate seed generator would require a second full build.
pub const SEEDS: &str = "DROVER_FUZZ_SEEDS";

/// Defines a fuzz target that runs the named decoder.
#[macro_export]
macro_rules! target {
    ($name:literal) => {
        const DECODER: $crate::Decoder = $crate::named($name);

        ::libfuzzer_sys::fuzz_target!(init: $crate::write_seeds(&DECODER), |data: &[u8]| {
            (DECODER.run)(data);
        });
    };
}

/// Writes a decoder's seeds if [`SEEDS`] is set.
///
/// # Panics
/// If a seed file cannot be written.
pub fn write_seeds(decoder: &Decoder) {
    let Some(dir) = std::env::var_os(SEEDS) else { return };
    for (number, seed) in (decoder.seeds)().iter().enumerate() {
        let file = Path::new(&dir).join(format!("seed-{number}"));
        std::fs::write(&file, seed).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }
}
