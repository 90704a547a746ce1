//! Reads the configuration file as editors save it, and expands `~` in paths.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use encoding_rs::UTF_8;

use super::{ConfigError, Sources};

const MAX_FILE_BYTES: u64 = 64 << 20;

/// The text of the configuration file, if there is one.
pub(super) fn read_file(sources: &Sources) -> Result<Option<String>, ConfigError> {
    let Some(path) = &sources.file else { return Ok(None) };
    read(path).map(Some).map_err(|reason| ConfigError::Unreadable { path: path.clone(), reason })
}

fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(expand_home(path)?).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > MAX_FILE_BYTES {
        return Err(format!("it is larger than the limit of {} MiB", MAX_FILE_BYTES >> 20));
    }
    decode(&bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark, and converts all line breaks to LF.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, invalid) = UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err("it has zero bytes, like UTF-32 or UTF-16 without a byte-order mark; save it as UTF-8".to_owned());
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if invalid {
        let line = text.lines().take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER)).count() + 1;
        return Err(format!("line {line} is not valid {}; save the file as UTF-8", encoding.name()));
    }
    Ok(text)
}

/// Replaces a leading `~` with the home directory.
pub(super) fn expand_home(path: &Path) -> Result<PathBuf, String> {
    // Release 0.2 took `~` literally. A node that has its data there must keep finding it.
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") || path.exists() {
        return Ok(path.to_owned());
    }
    below_home(path, std::env::home_dir())
}

fn below_home(path: &Path, home: Option<PathBuf>) -> Result<PathBuf, String> {
    match (path.strip_prefix("~"), home.filter(|home| home.is_absolute())) {
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        (Ok(_), None) => Err("`~` needs HOME to be an absolute path; set it, or write the full path".to_owned()),
        (Err(_), _) => Err("`~NAME` is not expanded; write the full path, or start it with `./`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_line_breaks_and_utf16_are_decoded() {
        let text = "\u{feff}é\r\nb\r";
        assert_eq!(decode(text.as_bytes()).unwrap(), "é\nb\n");
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(order).collect();
            assert_eq!(decode(&bytes).unwrap(), "é\nb\n");
            assert!(decode(&bytes[2..]).unwrap_err().contains("UTF-16 without a byte-order mark"));
        }
        assert!(decode(b"a\r\n\xe9").unwrap_err().starts_with("line 2 is not valid UTF-8"));
    }

    #[test]
    fn a_tilde_is_the_home_directory_or_an_error() {
        assert_eq!(below_home("~/d".as_ref(), Some("/h".into())), Ok("/h/d".into()));
        assert!(below_home("~/d".as_ref(), None).unwrap_err().contains("HOME"));
        assert!(expand_home("~bob/d".as_ref()).unwrap_err().contains("full path"));
        assert_eq!(expand_home("./~/d".as_ref()), Ok("./~/d".into()));
    }
}
