//! Writes the XML of a response.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};

use chrono::SecondsFormat;

use super::{ACCOUNT, checksum};
use crate::error::Error;
use crate::store::{Checksum, Digests};

pub(super) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

pub(crate) struct Xml {
    out: String,
    open: Vec<&'static str>,
}

impl Xml {
    pub fn new(root: &'static str) -> Self {
        Self { out: format!("{DECLARATION}<{root} xmlns=\"{NAMESPACE}\">"), open: vec![root] }
    }

    /// An error document. It has no namespace, because SDKs would not recognize it with one.
    pub fn failure(error: &Error, resource: &str, request_id: &str) -> String {
        let mut xml = Self { out: DECLARATION.to_owned(), open: Vec::new() };
        xml.open("Error")
            .error(error)
            .optional("Condition", error.condition.as_ref())
            .text("Resource", resource)
            .text("RequestId", request_id)
            .finish()
    }

    pub fn open(&mut self, name: &'static str) -> &mut Self {
        self.open.push(name);
        self.markup("<").markup(name).markup(">")
    }

    pub fn close(&mut self) -> &mut Self {
        let name = self.open.pop().expect("an element is open");
        self.markup("</").markup(name).markup(">")
    }

    pub fn markup(&mut self, markup: &'static str) -> &mut Self {
        self.out.push_str(markup);
        self
    }

    pub fn text(&mut self, name: &str, value: impl Display) -> &mut Self {
        self.out.extend(["<", name, ">"]);
        write!(Escaped(&mut self.out), "{value}").expect("a string grows");
        self.out.extend(["</", name, ">"]);
        self
    }

    pub fn optional(&mut self, name: &str, value: Option<impl Display>) -> &mut Self {
        match value {
            Some(value) => self.text(name, value),
            None => self,
        }
    }

    pub fn each(&mut self, name: &str, values: &[String]) -> &mut Self {
        values.iter().fold(self, |xml, value| xml.text(name, value))
    }

    pub fn tags(&mut self, tags: &BTreeMap<String, String>) -> &mut Self {
        self.open("TagSet");
        for (key, value) in tags {
            self.open("Tag").text("Key", key).text("Value", value).close();
        }
        self.close()
    }

    pub fn checksum_kind(&mut self, kind: Option<&Checksum>) -> &mut Self {
        self.optional("ChecksumAlgorithm", kind.map(|kind| &kind.algorithm));
        self.optional("ChecksumType", kind.map(checksum::type_name))
    }

    pub fn time(&mut self, name: &str, ms: u64) -> &mut Self {
        self.text(name, super::time(ms).to_rfc3339_opts(SecondsFormat::Millis, true))
    }

    pub fn etag(&mut self, digests: &Digests) -> &mut Self {
        self.text("ETag", format_args!("\"{}\"", digests.etag))
    }

    pub fn digests(&mut self, digests: &Digests) -> &mut Self {
        if let Some((checksum, text)) = checksum::text(digests) {
            self.text(&format!("Checksum{}", checksum.algorithm), text);
        }
        self.etag(digests)
    }

    pub fn account(&mut self) -> &mut Self {
        self.text("ID", ACCOUNT).text("DisplayName", "drover")
    }

    pub fn owner(&mut self) -> &mut Self {
        self.open("Owner").account().close()
    }

    pub fn error(&mut self, error: &Error) -> &mut Self {
        self.text("Code", error.code).text("Message", &error.message)
    }

    /// Closes the open elements.
    pub fn finish(&mut self) -> String {
        while !self.open.is_empty() {
            self.close();
        }
        std::mem::take(&mut self.out)
    }
}

struct Escaped<'a>(&'a mut String);

impl Write for Escaped<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            match character {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                // XML 1.0 forbids most of these even when escaped, so the client's parser may fail. That is better than
                // returning a different key, and S3 does the same.
                ..' ' | '\u{85}' | '\u{2028}' | '\u{fffe}' | '\u{ffff}' => {
                    write!(self.0, "&#x{:x};", character as u32)?
                }
                _ => self.0.push(character),
            }
        }
        Ok(())
    }
}
