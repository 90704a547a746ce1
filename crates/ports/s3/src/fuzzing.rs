//! The entry points of the fuzz targets `s3_head`, `s3_chunks` and `s3_xml`. Each returns whether its input is accepted.

use bytes::Bytes;

use crate::error::Result;
use crate::operations::Operation;
use crate::store::Object;
use crate::wire::chunked::Decoder;
use crate::wire::document::Element;
use crate::wire::head::RequestHead;
use crate::wire::link::Link;
use crate::wire::xml::Xml;
use crate::wire::{checksum, conditions, cors, lifecycle, metadata, range, supported};

const SIZE: u64 = 12;

/// Reads lines with a method, a URL and headers. Panics if a range lies outside its object.
pub fn head(text: &[u8]) -> bool {
    let mut lines = text.split(|byte| *byte == b'\n');
    let mut request = hyper::Request::builder().method(lines.next().unwrap_or(b"")).uri(lines.next().unwrap_or(b""));
    for line in lines.take(100) {
        let mut halves = line.splitn(2, |byte| *byte == b':');
        request = request.header(halves.next().unwrap_or(b""), halves.next().unwrap_or(b""));
    }
    let Ok(request) = request.body(()) else { return false };
    RequestHead::parse(request.into_parts().0, &["s3.test".into()]).and_then(interpret).is_ok()
}

fn interpret(mut head: RequestHead) -> Result<()> {
    let operation = Operation::find(&head)?;
    let object = Object { size: SIZE, ..Object::default() };
    if Link::parse(&head, std::time::UNIX_EPOCH)?.is_some() {
        crate::wire::link::check_coverage(&head)?;
    }
    head.adopt_parameters()?;
    supported::check(&head, operation.takes_conditions)?;
    for range in range::of_read(&head, &object)?.into_iter().chain([range::of_copy(&head, SIZE)?]) {
        assert!(range.start < range.end && range.end <= SIZE);
    }
    drop((checksum::given(&head), checksum::given_etag(&head), checksum::for_upload(&head)));
    drop((head.path(), head.copy_source(), conditions::is_wanted(&head, "", &object)));
    metadata::read(&head).map(drop)
}

/// Valid request heads.
pub fn heads() -> Vec<Vec<u8>> {
    let heads = [
        "PUT\n/abc/k?tagging&AWSAccessKeyId=a&Expires=9&Signature=AAAA&content-type=a&x-amz-meta-a=b",
        "GET\n/k%C3%A9?a=b\nhost:abc.s3.test:1\nrange:bytes=1-5\nif-modified-since:Sat, 29 Oct 1994 19:43:31 GMT",
        "PUT\n/abc/k?x-amz-meta-a=b\nif-match:\"a\", b\nx-amz-tagging:a=b&c\nx-amz-checksum-crc32:AAAAAA==",
        "PUT\n/abc/k?uploadId=a&partNumber=1\nx-amz-copy-source:/abc/l?versionId=null\nx-amz-copy-source-range:bytes=0-3",
    ];
    heads.map(Vec::from).into()
}

/// Panics if the result depends on where the network cuts the body, or has another size than the declared one.
pub fn chunks(body: &[u8]) -> bool {
    let decode = |step| -> Result<_> {
        let mut decoder = Decoder::new(SIZE, None);
        let mut data = Vec::new();
        for mut part in body.chunks(step).map(Bytes::copy_from_slice) {
            while let Some(bytes) = decoder.next(&mut part)? {
                data.extend(bytes);
            }
        }
        let trailer = decoder.finish(Some("sum"))?.map(str::to_owned);
        assert_eq!(data.len() as u64, SIZE);
        Ok((data, trailer))
    };
    let whole = decode(usize::MAX);
    assert_eq!(decode(1), whole);
    whole.is_ok()
}

/// Valid bodies.
pub fn chunked_bodies() -> Vec<Vec<u8>> {
    let signed =
        "C;chunk-signature=a\r\n0123456789ab\r\n0;chunk-signature=b\r\nsum:1\n\r\nx-amz-trailer-signature:c\r\n";
    vec![signed.into(), "2\r\n\r\n\r\na\r\n0123456789\r\n0\r\nsum:1\r\n\r\n".into()]
}

/// Panics if the tree exceeds its charge, or if writing and reading the input as a key or as rules changes it.
pub fn xml(text: &[u8]) -> bool {
    let key = String::from_utf8_lossy(text).replace('\0', "");
    let written = Element::parse(Xml::new("A").text("Key", &key).finish().as_bytes(), "A").expect("it is well-formed");
    assert_eq!(written.required("Key"), Ok(key.as_str()));
    let read_rules = |text: &[u8]| cors::read(&Element::parse(text, cors::ROOT)?);
    if let Ok(rules) = read_rules(text) {
        assert_eq!(read_rules(cors::write(&mut Xml::new(cors::ROOT), &rules).finish().as_bytes()), Ok(rules));
        return true;
    }
    let read_rules = |text: &[u8]| lifecycle::read(&Element::parse(text, lifecycle::ROOT)?);
    if let Ok(rules) = read_rules(text) {
        assert_eq!(read_rules(lifecycle::write(&mut Xml::new(lifecycle::ROOT), &rules).finish().as_bytes()), Ok(rules));
        return true;
    }
    let Ok(root) = Element::parse(text, "Delete") else { return false };
    assert!(text.len() + heap_bytes(&root) <= Element::memory_bytes(text.len()));
    true
}

fn heap_bytes(Element { name, text, children }: &Element) -> usize {
    let below: usize = children.iter().map(heap_bytes).sum();
    name.capacity() + text.capacity() + children.capacity() * size_of::<Element>() + below
}

/// Valid documents.
pub fn documents() -> Vec<Vec<u8>> {
    vec![
        br#"<?xml version="1.0"?><Delete xmlns="a"><Object><Key> &lt;&#xD;<![CDATA[&]]></Key></Object><Q/></Delete>"#
            .into(),
        b"<CORSConfiguration><CORSRule><ID>a</ID><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
          <MaxAgeSeconds>1</MaxAgeSeconds></CORSRule></CORSConfiguration>"
            .into(),
        b"<LifecycleConfiguration><Rule><Filter><Prefix>a</Prefix></Filter><Status>Enabled</Status>\
          <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
          </Rule></LifecycleConfiguration>"
            .into(),
    ]
}
