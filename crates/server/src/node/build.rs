//! The compatibility version of this build, as a stamp in the binary.
//!
//! ```text
//! "drover compatibility version: " | major.minor, padded with spaces to 16 bytes
//! ```
//!
//! The node reads the stamp at run time, so an upgrade test can produce a second version by patching the binary.

use drover_catalog::Version;

const LABEL: &[u8; 30] = b"drover compatibility version: ";
const STAMP_BYTES: usize = 46;

#[used]
static STAMP: [u8; STAMP_BYTES] = stamp(concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR")));

const fn stamp(version: &str) -> [u8; STAMP_BYTES] {
    let mut stamp = [b' '; STAMP_BYTES];
    let (label, rest) = stamp.split_at_mut(LABEL.len());
    label.copy_from_slice(LABEL);
    rest.split_at_mut(version.len()).0.copy_from_slice(version.as_bytes());
    stamp
}

/// The version of this build.
///
/// # Errors
/// If the stamp was overwritten with an invalid version.
pub fn version() -> Result<Version, String> {
    // Prevent constant folding, which would ignore a patched stamp.
    parse(std::hint::black_box(&STAMP))
}

fn parse(stamp: &[u8; STAMP_BYTES]) -> Result<Version, String> {
    let text = stamp.strip_prefix(LABEL).and_then(|text| std::str::from_utf8(text).ok());
    text.ok_or_else(|| "the version stamp of this build is damaged".to_owned())?.trim_end().parse()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stamp_holds_the_cargo_version_unless_patched() {
        let own = version().unwrap();
        assert_eq!(own.to_string(), concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR")));
        assert!(own > Version::default());
        assert_eq!(parse(&stamp("12.345")), Ok(Version::new(12, 345)));
        assert!(parse(&stamp("next")).is_err());
        assert!(parse(&[b' '; STAMP_BYTES]).is_err());
    }
}
