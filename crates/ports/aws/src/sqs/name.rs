//! The name of a queue, and its URL and ARN.

/// The account id in every URL and ARN. The account that a request names is ignored.
pub(crate) const ACCOUNT: &str = "123456789012";
pub(crate) const MAX_BYTES: usize = 80;
const FIFO_SUFFIX: &str = ".fifo";

/// A valid queue name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Name(String);

impl Name {
    pub fn new(text: &str) -> Option<Self> {
        let stem = text.strip_suffix(FIFO_SUFFIX).unwrap_or(text);
        (text.len() <= MAX_BYTES && is_identifier(stem)).then(|| Self(text.into()))
    }

    /// Only the last segment counts, so a URL works on every node. A bare name works too, as in AWS.
    pub fn from_url(url: &str) -> Option<Self> {
        Self::new(url.trim_end_matches('/').rsplit('/').next()?)
    }

    pub fn from_arn(arn: &str) -> Option<Self> {
        match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", _, "sqs", _, _, name] if arn.len() <= 2 * MAX_BYTES => Self::new(name),
            _ => None,
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_fifo(&self) -> bool {
        self.0.ends_with(FIFO_SUFFIX)
    }

    pub fn url(&self, endpoint: &str) -> String {
        format!("{endpoint}/{ACCOUNT}/{}", self.0)
    }

    pub fn arn(&self, region: &str) -> String {
        format!("arn:aws:sqs:{region}:{ACCOUNT}:{}", self.0)
    }
}

/// The rule for queue names and for the ids of batch entries.
pub(crate) fn is_identifier(text: &str) -> bool {
    (1..=MAX_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}
