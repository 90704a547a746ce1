//! The text of a bearer token.
//!
//! ```text
//! token = "drover_" | id (16 hex digits) | "_" | secret (64 hex digits) | "_" | user
//! ```
//!
//! The secret has 256 random bits, so a plain SHA-256 protects it. The hash covers the whole text. The user's name is
//! there for clients, which must not retry a request as another user.

use drover_catalog::access::{TokenHash, TokenId, check_user_name};
use ring::digest::{SHA256, digest};

const PREFIX: &str = "drover_";
const ID_DIGITS: usize = 16;

/// A well-formed token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    pub id: TokenId,
    pub user: String,
    pub hash: TokenHash,
}

/// Generates a token for `user`, and returns its text too.
pub fn generate(user: &str) -> (Bearer, String) {
    // The thread's generator is cryptographic, and seeded by the operating system.
    let id = TokenId(rand::random());
    let [high, low] = rand::random::<[u128; 2]>();
    let text = format!("{PREFIX}{id}_{high:032x}{low:032x}_{user}");
    (Bearer { id, user: user.to_owned(), hash: hash(&text) }, text)
}

/// Whether `text` is meant as a Drover token, even a damaged one. Stock clients also send placeholders, and the
/// credentials of other systems. Those may contain the prefix, as `drover_test` does, but no id after it.
pub fn is_intended(text: &[u8]) -> bool {
    let is_id = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    text.windows(PREFIX.len() + ID_DIGITS).any(|window| window.strip_prefix(PREFIX.as_bytes()).is_some_and(is_id))
}

/// Parses the value of an `authorization` header.
pub(crate) fn parse_header(value: &[u8]) -> Option<Bearer> {
    let (scheme, text) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    parse(text.as_bytes()).filter(|_| scheme.eq_ignore_ascii_case("bearer"))
}

pub(crate) fn parse(text: &[u8]) -> Option<Bearer> {
    let text = std::str::from_utf8(text).ok()?.trim_ascii();
    let (id, rest) = text.strip_prefix(PREFIX)?.split_once('_')?;
    let id = TokenId::parse(id)?;
    let (secret, user) = rest.split_once('_')?;
    let is_valid = secret.len() == 64 && check_user_name(user).is_ok();
    is_valid.then(|| Bearer { id, user: user.to_owned(), hash: hash(text) })
}

fn hash(text: &str) -> TokenHash {
    TokenHash(digest(&SHA256, text.as_bytes()).as_ref().try_into().expect("a SHA-256 has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_token_after_the_bearer_scheme_is_read() {
        let (bearer, text) = generate("a_b");
        for header in [format!("Bearer {text}"), format!("bearer  {text} ")] {
            assert_eq!(parse_header(header.as_bytes()).as_ref(), Some(&bearer));
        }
        let as_root = format!("Bearer {}root", text.strip_suffix("a_b").unwrap());
        for header in [String::new(), format!("Basic {text}"), format!("Bearer {}", &text[..40]), as_root, text] {
            assert_eq!(parse_header(header.as_bytes()), None, "{header}");
        }
    }

    #[test]
    fn a_damaged_token_is_meant_as_one_and_a_placeholder_is_not() {
        let (_, text) = generate("a");
        assert!(is_intended(&text.as_bytes()[..30]) && is_intended(format!("\"{text}\"").as_bytes()));
        assert!(!is_intended(b"any") && !is_intended(b"drover_test_password_of_some_length"));
    }

    #[test]
    fn the_stored_hash_is_sha_256() {
        assert_eq!(hash("abc").0[..4], [0xba, 0x78, 0x16, 0xbf]);
    }
}
