//! Writes JSON as XML.

use serde_json::Value;

use super::MAPS;

const NAMESPACE: &str = "http://queue.amazonaws.com/doc/2012-11-05/";

/// Writes `<{operation}Response>` with these two child elements. For a failure, `operation` is `Error`.
pub(crate) fn response(operation: &str, elements: [(&str, Value); 2]) -> Vec<u8> {
    let out = format!(r#"<?xml version="1.0"?><{operation}Response xmlns="{NAMESPACE}">"#);
    let mut writer = Writer { operation, out };
    elements.iter().for_each(|(name, value)| writer.element(name, value));
    writer.out.extend(["</", operation, "Response>"]);
    writer.out.into()
}

struct Writer<'a> {
    operation: &'a str,
    out: String,
}

impl Writer<'_> {
    fn member(&mut self, name: &str, value: &Value) {
        match (value, MAPS.iter().find(|names| names[0] == name)) {
            (Value::Object(entries), Some(&[_, entry, key])) => {
                for (name, value) in entries {
                    self.out.extend(["<", entry, ">"]);
                    self.element(key, &name.as_str().into());
                    self.element("Value", value);
                    self.out.extend(["</", entry, ">"]);
                }
            }
            (Value::Array(elements), _) => {
                let name = match name {
                    "Successful" | "Results" => &format!("{}ResultEntry", self.operation),
                    "Failed" => "BatchResultErrorEntry",
                    "queueUrls" => "QueueUrl",
                    plural => plural.trim_end_matches('s'),
                };
                elements.iter().for_each(|element| self.element(name, element));
            }
            _ => self.element(name, value),
        }
    }

    fn element(&mut self, name: &str, value: &Value) {
        self.out.extend(["<", name, ">"]);
        match value {
            Value::Object(members) => members.iter().for_each(|(name, value)| self.member(name, value)),
            Value::String(text) => self.text(text),
            scalar => self.text(&scalar.to_string()),
        }
        self.out.extend(["</", name, ">"]);
    }

    fn text(&mut self, text: &str) {
        for character in text.chars() {
            match character {
                '&' => self.out.push_str("&amp;"),
                '<' => self.out.push_str("&lt;"),
                '>' => self.out.push_str("&gt;"),
                // An XML parser would turn a literal carriage return into a line feed.
                '\r' => self.out.push_str("&#xD;"),
                '\t' | '\n' | ' '..='\u{fffd}' | '\u{10000}'.. => self.out.push(character),
                // XML cannot represent any other character. SQS forbids them in messages, but a tag or an error may
                // have one.
                _ => self.out.push(char::REPLACEMENT_CHARACTER),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn collections_repeat_their_elements_and_text_is_escaped() {
        for (result, expected) in [
            (json!({"Messages": [{"Body": "]]>&\r\n😀"}]}), "<Message><Body>]]&gt;&amp;&#xD;\n😀</Body></Message>"),
            (json!({"Tags": {"<": "\0"}}), "<Tag><Key>&lt;</Key><Value>\u{fffd}</Value></Tag>"),
            (json!({"Results": [{"N": 1}], "Failed": []}), "<OpResultEntry><N>1</N></OpResultEntry>"),
        ] {
            let text = String::from_utf8(response("Op", [("A", result), ("B", true.into())])).unwrap();
            assert!(text.ends_with(&format!("<A>{expected}</A><B>true</B></OpResponse>")), "{text}");
        }
    }
}
