"""Random requests on a few buckets and keys, so that they meet. Each has at most one fault of its own."""

import base64
import hashlib
import zlib
from random import Random
from urllib.parse import quote
from xml.sax.saxutils import escape

from .pair import Pair
from .wire import Reply, Request

KEYS = ["a", "a b", "a+b", "a-b", "d/1", "d/2", "d/e/f", "d0", "m%2F", "m&<'>", "p q/r+s", "z?#=", "é/😀", "é/\uff5e"]
PREFIXES = ["a+", "d", "d/", "d/e", "m%", "p q/", "é/", "none"]
# The limits of an inline object and of a chunk are among them.
SIZES = [0, 1, 100, *[4096] * 12, 65_536, 65_537, 524_288, 524_289]
PAST, WRONG_ETAG = "Sat, 01 Jan 2000 00:00:00 GMT", f'"{"0" * 32}"'
METADATA = {
    "cache-control": ["no-cache", "max-age=60, public"],
    "content-disposition": ['attachment; filename="a b"'],
    "content-encoding": ["gzip"],
    "content-language": ["de"],
    "content-type": ["text/plain; charset=utf-8", "application/json"],
    "expires": [PAST],
    "x-amz-meta-one": ["1", "a, b"],
    "X-Amz-Meta-Two": ["Mixed Case"],
}
TAGS = {"x-amz-tagging": ["a=1", "a=x%20y&b="]}


def digest(algorithm: str, data: bytes) -> str:
    raw = zlib.crc32(data).to_bytes(4, "big") if algorithm == "crc32" else hashlib.new(algorithm, data).digest()
    return base64.b64encode(raw).decode()


def element(name: str, *children: str, **leaves: object) -> str:
    text = "".join(f"<{leaf}>{escape(str(value))}</{leaf}>" for leaf, value in leaves.items())
    return f"<{name}>{''.join(children)}{text}</{name}>"


class Generator:
    def __init__(self, pair: Pair, seed: int) -> None:
        self.send, self.random = pair.send, Random(seed)

    def step(self) -> None:
        weights = {self.put: 8, self.get: 8, self.list_objects: 5, self.copy: 3, self.tag: 2, self.upload: 2}
        weights |= {self.delete: 1, self.delete_many: 1, self.use_bucket: 2}
        self.random.choices(list(weights), list(weights.values()))[0]()

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def some(self, choices: dict[str, list[str]], probability: float = 0.3) -> dict[str, str]:
        return {name: self.random.choice(values) for name, values in choices.items() if self.chance(probability)}

    def bucket(self) -> str:
        return "rare" if self.chance(0.05) else "main"

    def path(self, bucket: str = "") -> str:
        return f"{bucket or self.bucket()}/{self.random.choice(KEYS)}"

    def data(self) -> bytes:
        return self.random.randbytes(self.random.choice(SIZES))

    def head(self, path: str) -> Reply:
        return self.send(Request("HeadObject", "HEAD", path))

    def send_xml(self, operation: str, method: str, path: str, query: dict[str, str], xml: str) -> Reply:
        return self.send(
            Request(operation, method, path, query, {"content-md5": digest("md5", xml.encode())}, xml.encode())
        )

    def read_condition(self, found: Reply, prefix: str = "") -> dict[str, str]:
        etags, dates = [found.get("etag", WRONG_ETAG), WRONG_ETAG], [found.get("last-modified", PAST), PAST]
        name = self.random.choice(["if-match", "if-none-match", "if-modified-since", "if-unmodified-since"])
        return {prefix + name: self.random.choice(etags if name.endswith("match") else dates)}

    def write_condition(self, path: str) -> dict[str, str]:
        etag = self.head(path).get("etag")
        matches = [{"if-match": etag}, {"if-match": WRONG_ETAG}] if etag else []
        return self.random.choice([{}, {"if-none-match": "*"}, *matches])

    def put(self) -> None:
        path, data, headers = self.path(), self.data(), self.some(METADATA | TAGS)
        # A server may close the connection when it refuses a large body unread.
        if len(data) <= 4096 and self.chance(0.5):
            self.send(Request("PutObject", "PUT", path, {}, headers | self.write_condition(path), data))
            return
        algorithm = self.random.choice(["md5", "crc32", "sha1", "sha256"])
        name = "content-md5" if algorithm == "md5" else f"x-amz-checksum-{algorithm}"
        headers[name] = digest(algorithm, data * 2 if self.chance(0.2) else data)
        self.send(Request("PutObject", "PUT", self.path("main"), {}, headers, data))

    def get(self) -> None:
        found = self.head(path := self.path())
        size = int(found.get("content-length", 0))
        first, last = sorted(self.random.choices([0, 1, size // 2, max(size - 1, 0), size, size + 9], k=2))
        span = self.random.choice([f"{first}-{last}", f"{first}-", f"-{last + 1}" if size else "0-"])
        headers = [{"range": f"bytes={span}"}, self.read_condition(found), {"x-amz-checksum-mode": "ENABLED"}]
        query = self.some({"response-content-type": ["a/b"], "response-content-disposition": ["inline"]}, 0.1)
        self.send(Request("GetObject", "GET", path, query, self.random.choice(headers)))

    def copy(self) -> None:
        source, target = self.path(), self.path("main")
        headers = {"x-amz-copy-source": quote(source)}
        if source != target and self.chance(0.4):
            headers |= self.read_condition(self.head(source), "x-amz-copy-source-")
        if self.chance(0.4):
            headers |= {"x-amz-metadata-directive": "REPLACE"} | self.some(METADATA)
        if source != target and self.chance(0.2):
            headers |= {"x-amz-tagging-directive": "REPLACE"} | self.some(TAGS, 1)
        self.send(Request("CopyObject", "PUT", target, {}, headers))
        self.send(Request("GetObject", "GET", target))

    def delete(self) -> None:
        self.send(Request("DeleteObject", "DELETE", self.path()))

    def delete_many(self) -> None:
        bucket = self.random.choice(["main", "rare"])
        objects = [element("Object", Key=key) for key in self.random.sample(KEYS, 3 if bucket == "main" else len(KEYS))]
        xml = element("Delete", *objects, Quiet=self.random.choice(["true", "false"]))
        self.send_xml("DeleteObjects", "POST", bucket, {"delete": ""}, xml)

    def tag(self) -> None:
        path, query = self.path(), {"tagging": ""}
        if self.chance(0.4):
            tags = [element("Tag", Key=key, Value="x y") for key in self.random.choices("abc", k=2)]
            path = self.path("main")
            if self.head(path)["status"] == "200":
                self.send_xml("PutObjectTagging", "PUT", path, query, element("Tagging", element("TagSet", *tags)))
        elif self.chance(0.3):
            self.send(Request("DeleteObjectTagging", "DELETE", path, query))
        self.send(Request("GetObjectTagging", "GET", path, query))

    def list_objects(self) -> None:
        options = {"prefix": PREFIXES, "delimiter": ["/"], "max-keys": ["1", "2", "5"], "encoding-type": ["url"]}
        bucket, query, is_v2 = self.bucket(), self.some(options, 0.5), self.chance(0.5)
        starts = [key for key in [*KEYS, "b", "d/10"] if key.startswith(query.get("prefix", ""))]
        if starts and self.chance(0.3):
            query["start-after" if is_v2 else "marker"] = self.random.choice(starts)
        if not is_v2:
            self.send(Request("ListObjects", "GET", bucket, query))
            return
        query["list-type"] = "2"
        while token := self.send(Request("ListObjectsV2", "GET", bucket, query)).get("NextContinuationToken"):
            query["continuation-token"] = token

    def use_bucket(self) -> None:
        feature = self.random.choice(
            ["location", "versioning", "policy", "tagging", "lifecycle", "cors", "object-lock"]
        )
        requests = [
            Request("CreateBucket", "PUT", self.random.choice(["rare", "rare", "rare", "ab", "Upper", "a..b"])),
            Request("DeleteBucket", "DELETE", "rare"),
            Request("HeadBucket", "HEAD", "rare"),
            Request("ListBuckets", "GET", ""),
            Request("GetBucketFeature", "GET", "main", {feature: ""}),
        ]
        self.send(self.random.choice(requests))

    def part(self, path: str, query: dict[str, str]) -> str:
        """Uploads or copies a part, and returns its ETag."""
        size = int(self.head(source := self.path()).get("content-length", 0))
        if size and self.chance(0.4):
            span = self.some({"x-amz-copy-source-range": [f"bytes={size // 3}-{size // 2}"]}, 0.5)
            return self.send(
                Request("UploadPartCopy", "PUT", path, query, {"x-amz-copy-source": quote(source)} | span)
            )["ETag"]
        return self.send(Request("UploadPart", "PUT", path, query, body=self.data()))["etag"]

    def upload(self) -> None:
        path = self.path("main")
        created = self.send(Request("CreateMultipartUpload", "POST", path, {"uploads": ""}, self.some(METADATA | TAGS)))
        upload = {"uploadId": created["UploadId"]}
        etags = {n: self.part(path, upload | {"partNumber": str(n)}) for n in self.random.choices([2, 3, 10], k=3)}
        self.send(Request("ListParts", "GET", path, upload | self.some({"max-parts": ["1", "2"]})))
        self.send(Request("ListMultipartUploads", "GET", "main", {"uploads": "", "prefix": path.partition("/")[2]}))
        parts = sorted(etags.items())
        parts, condition = self.random.choice(
            [(parts, {}), (parts[::-1], {}), ([(2, WRONG_ETAG)], {}), *[(parts[-1:], self.write_condition(path))] * 3]
        )
        if self.chance(0.1):
            large = Request(
                "UploadPart", "PUT", path, upload | {"partNumber": "1"}, body=self.random.randbytes(5 << 20)
            )
            parts.insert(0, (1, self.send(large)["etag"]))
        xml = element("CompleteMultipartUpload", *(element("Part", PartNumber=n, ETag=etag) for n, etag in parts))
        if "Code" in self.send(Request("CompleteMultipartUpload", "POST", path, upload, condition, xml.encode())):
            self.send(Request("AbortMultipartUpload", "DELETE", path, upload))
        self.send(Request("ListParts", "GET", path, upload))
        self.send(Request("GetObject", "GET", path))
