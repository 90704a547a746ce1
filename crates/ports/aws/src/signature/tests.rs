//! The signatures are those of the examples in S3's API reference, and of AWS's test suite.

use std::time::{Duration, UNIX_EPOCH};

use super::Refusal::*;
use super::*;

const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
const SIGNED_AT: u64 = 1_369_353_600;
const PRESIGNED: &str = "GET /test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&\
    X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-Date=20130524T000000Z&\
    X-Amz-Expires=86400&X-Amz-SignedHeaders=host&\
    X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404\n\
    host examplebucket.s3.amazonaws.com";

/// Each line has a method or a header's name, a space, and its value.
fn head(text: &str) -> Parts {
    let mut lines = text.lines().map(|line| line.split_once(' ').unwrap());
    let (method, uri) = lines.next().unwrap();
    let request = hyper::Request::builder().method(method).uri(uri);
    lines.fold(request, |request, (name, value)| request.header(name, value)).body(()).unwrap().into_parts().0
}

fn example(text: &str, payload: &str, signature: &str) -> String {
    let host = if text.contains("/examplebucket") { "" } else { "examplebucket." };
    let text =
        format!("{text}\nhost {host}s3.amazonaws.com\nx-amz-content-sha256 {payload}\nx-amz-date 20130524T000000Z");
    let mut names: Vec<_> = text.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
    names.sort_unstable();
    format!(
        "{text}\nauthorization AWS4-HMAC-SHA256 Credential=KEY/20130524/us-east-1/s3/aws4_request,SignedHeaders={},\
         Signature={signature}",
        names.join(";")
    )
}

fn get() -> String {
    let signature = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41";
    example("GET /test.txt\nrange bytes=0-9", &sha256_hex(b""), signature)
}

fn check(text: &str, age_s: i64) -> Result<ChunkVerifier, Refusal> {
    let head = head(text);
    let now = UNIX_EPOCH + Duration::from_secs(SIGNED_AT.strict_add_signed(age_s));
    let payload = payload::declared(&head).unwrap_or(payload::UNSIGNED.into());
    match Signed::parse(&head, S3).and_then(|signed| signed.check_time(now).map(|()| signed)) {
        Ok(signed) => signed.verify(SECRET, &payload).ok_or(SignatureDoesNotMatch),
        Err(SignatureError::Refused(refusal, _)) => Err(refusal),
        Err(other) => panic!("{other:?}"),
    }
}

#[test]
fn the_published_examples_are_accepted() {
    let put = "PUT /test$file.text\ndate Fri,  24 May 2013 00:00:00 GMT\nx-amz-storage-class REDUCED_REDUNDANCY";
    for (text, body, signature) in [
        (put, "Welcome to Amazon S3.", "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"),
        ("GET /?lifecycle", "", "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"),
        ("GET /?prefix=J&max-keys=2", "", "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"),
    ] {
        let text = example(text, &sha256_hex(body.as_bytes()), signature);
        assert_eq!([check(&text, 0).err(), check(&text.replace('$', "%24"), 0).err()], [None; 2], "{text}");
    }
    let vanilla = head(
        "GET /\nhost example.amazonaws.com\nx-amz-date 20150830T123600Z\nauthorization AWS4-HMAC-SHA256 \
         Credential=KEY/20150830/us-east-1/service/aws4_request, SignedHeaders=host;x-amz-date, \
         Signature=5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31",
    );
    let signed = Signed::parse(&vanilla, "service").unwrap();
    assert!(signed.verify(&SECRET.replace("G/", "G+"), &sha256_hex(b"")).is_some());
}

#[test]
fn only_s3_encodes_a_path_once() {
    let head = head("GET /a%20+//../%2f?b=+%2B&a-=1&a=2");
    for (service, path) in [(S3, "/a%20%2B//../%2F"), ("sqs", "/a%2520%2B//../%252f")] {
        let text = String::from_utf8(canonical::request(&head, service, "host", "")).unwrap();
        assert!(text.starts_with(&format!("GET\n{path}\na=2&a-=1&b=%20%2B\n")), "{text}");
    }
}

#[test]
fn a_signature_is_valid_only_in_its_time() {
    let skewed = Some(RequestTimeTooSkewed);
    let denied = Some(AccessDenied);
    assert_eq!([-901, -900, 900, 901].map(|age| check(&get(), age).err()), [skewed, None, None, skewed]);
    assert_eq!([-901, -900, 86_399, 86_400].map(|age| check(PRESIGNED, age).err()), [denied, None, None, denied]);
}

/// Hazard H90.
#[test]
fn a_request_that_was_changed_after_signing_is_refused() {
    let get = get();
    for (text, from, to, refusal) in [
        (&*get, "GET", "PUT", SignatureDoesNotMatch),
        (&get, "/test", "//test", SignatureDoesNotMatch),
        (&get, ".txt", ".txt?tagging", SignatureDoesNotMatch),
        (&get, "0-9", "0-9\nrange bytes=10-", SignatureDoesNotMatch),
        (&get, "e3b0", "e3b1", SignatureDoesNotMatch),
        (&get, "us-east-1", "auto", SignatureDoesNotMatch),
        (&get, "host;", "", AccessDenied),
        (&get, "host;", "host;host;", AuthorizationHeaderMalformed),
        (&get, "/s3/", "/sqs/", AuthorizationHeaderMalformed),
        (&get, "/20130524", "/20130523", AuthorizationHeaderMalformed),
        (&get, "db41", "", AuthorizationHeaderMalformed),
        (&get, "AWS4-HMAC-SHA256", "AWS", NotImplemented),
        (&get, "authorization", "other", AccessDenied),
        (PRESIGNED, "host example", "host other", SignatureDoesNotMatch),
        (PRESIGNED, "86400", "604800", SignatureDoesNotMatch),
        (PRESIGNED, "?", "?X-Amz-Expires=604800&", SignatureDoesNotMatch),
        (PRESIGNED, "86400", "604801", AuthorizationQueryParametersError),
        (PRESIGNED, "\n", "\nx-amz-copy-source a/b\n", AccessDenied),
        (PRESIGNED, "\n", "\nx-amz-content-sha256 STREAMING-UNSIGNED-PAYLOAD-TRAILER\n", SignatureDoesNotMatch),
        (PRESIGNED, "\n", "\nauthorization AWS4-HMAC-SHA256\n", InvalidArgument),
    ] {
        assert_eq!(check(&text.replace(from, to), 0).err(), Some(refusal), "{from} to {to}");
    }
}

#[test]
fn chunks_and_their_trailer_are_accepted_only_whole_and_in_order() {
    let text = example(
        "PUT /examplebucket/chunkObject.txt\ncontent-encoding aws-chunked\nx-amz-decoded-content-length 66560\n\
         x-amz-storage-class REDUCED_REDUNDANCY\nx-amz-trailer x-amz-checksum-crc32c",
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
        "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e",
    );
    let chunks = [
        (64, b"b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2"),
        (1, b"1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7"),
        (0, b"2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992"),
    ];
    let send = |order: &[usize], byte, checksum| {
        let mut verifier = check(&text, 0).unwrap();
        for (kibibytes, signature) in order.iter().map(|index| chunks[*index]) {
            (0..kibibytes).for_each(|_| verifier.update(&[byte; 1024]));
            verifier.verify_chunk(signature)?;
        }
        let signature = b"d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435";
        verifier.verify_trailer(format!("x-amz-checksum-crc32c:{checksum}\n").as_bytes(), signature)
    };
    send(&[0, 1, 2], b'a', "sOO8/Q==").unwrap();
    assert!(send(&[0, 1, 2], b'b', "sOO8/Q==").is_err() && send(&[0, 1, 2], b'a', "AAAAAA==").is_err());
    for order in [&[1, 0, 2][..], &[0, 2], &[0, 1]] {
        assert!(send(order, b'a', "sOO8/Q==").is_err(), "{order:?}");
    }
}
