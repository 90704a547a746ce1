"""Where MinIO's replies may differ from Drover's, and why. "S3" is its documented behaviour; AWS was not asked.

The generator avoids these requests, so only the port's own tests cover them:

- Keys with `//` or `..`, and a key that is also a folder. MinIO keeps objects in directories.
- `If-Match` on a put of an absent key, and conditions on a delete or on the target of a copy. MinIO ignores them.
- A marker outside the prefix, which MinIO refuses.
- A page of one key, with a prefix that is a key. MinIO returns that key and ends the listing.
- A copy onto itself that replaces only the tags. MinIO accepts it, but S3 asks for other changes.
- Lists of the uploads of several keys. MinIO takes the prefix for one key.
"""

import re
from collections.abc import Callable
from dataclasses import replace
from urllib.parse import unquote_plus

from .wire import Reply, Request, send

Rule = Callable[[str | None, str | None], bool]


def only_minio(ours: str | None, _: str | None) -> bool:
    return ours is None


def only_drover(_: str | None, theirs: str | None) -> bool:
    return theirs is None


def values(*pair: str) -> Rule:
    return lambda *found: found == pair


# Patterns of "OPERATION STATUS FIELD".
TOLERATED: dict[str, Rule] = {
    # MinIO sends it with every reply, and S3 with an object.
    r"(?!(Get|Head)Object 20).* accept-ranges": only_minio,
    # S3 has these digests only in the XML.
    r"(CopyObject|CompleteMultipartUpload) 200 (etag|x-amz-checksum-.*)": only_minio,
    # MinIO has its own code for a wrong checksum.
    r"PutObject 400 Code": values("BadDigest", "XAmzContentChecksumMismatch"),
    # MinIO predates checksum types.
    r".* x-amz-checksum-type": only_drover,
    # MinIO predates S3's default checksum.
    r".* (x-amz-checksum-crc64nvme|(.*/)?ChecksumCRC64NVME)|CompleteMultipartUpload 200 ChecksumType": only_drover,
    # S3's listings name each object's kind of checksum.
    r"ListObjects.* 200 Contents.*/Checksum(Algorithm|Type)": only_drover,
    # MinIO's copies lose the checksum and `Expires`, which S3's keep.
    r"CopyObject 200 Checksum.*|(Get|Head)Object ... (expires|x-amz-checksum-.*)": only_drover,
    # S3 always names the region, and MinIO only a configured one. MinIO has no access points.
    r"HeadBucket 200 x-amz-(bucket-region|access-point-alias)": only_drover,
    # The reply has no content, so Drover names no type.
    r"HeadBucket 200 content-type": only_minio,
    # S3's pages have at most 1,000 entries.
    r"List.* Max(Parts|Uploads)": values("1000", "10000"),
    # S3 names the last part on the last page too.
    r"ListParts 200 NextPartNumberMarker": lambda _, theirs: theirs == "0",
    # S3 names each upload's class.
    r"ListMultipartUploads 200 .*/StorageClass": only_drover,
}


def normalize_listing(request: Request, theirs: Reply) -> Reply:
    # S3's marker is a key. MinIO appends the id of a cache.
    theirs = {name: re.sub(r"(\[|%5B)minio_cache.*", "", value) for name, value in theirs.items()}
    if "delimiter" not in request.query:
        # S3 sends this marker only with a delimiter.
        theirs.pop("NextMarker", None)
    if "encoding-type" in request.query:
        # Here Drover differs from both: it writes a space as `%20`, which every decoder accepts.
        return {name: value.replace("+", "%20") for name, value in theirs.items()}
    return theirs


def ask(endpoint: str, request: Request) -> Reply:
    """MinIO may call a full last page truncated, which S3 does only if more follows. So this looks at the next page."""
    reply = send(endpoint, request)
    for name, parameter in [("NextMarker", "marker"), ("NextContinuationToken", "continuation-token")]:
        if token := reply.get(name):
            token = unquote_plus(token) if name == "NextMarker" and "EncodingType" in reply else token
            following = send(endpoint, replace(request, query=request.query | {parameter: token}))
            if following["IsTruncated"] == "false" and not any("[0]" in field for field in following):
                del reply[name]
                reply["IsTruncated"] = "false"
    return reply


def unexplained(request: Request, ours: Reply, theirs: Reply) -> dict[str, tuple[str | None, str | None]]:
    if request.operation.startswith("ListObjects"):
        theirs = normalize_listing(request, theirs)
    if theirs.get("Code") == "BucketAlreadyOwnedByYou":
        # In its default region, S3 lets the owner create a bucket again.
        theirs = {"status": "200", "location": f"/{request.path}"}

    def is_tolerated(name: str) -> bool:
        place, pair = f"{request.operation} {ours['status']} {name}", (ours.get(name), theirs.get(name))
        return any(re.fullmatch(pattern, place) and rule(*pair) for pattern, rule in TOLERATED.items())

    different = sorted({name for name, _ in ours.items() ^ theirs.items()})
    return {name: (ours.get(name), theirs.get(name)) for name in different if not is_tolerated(name)}
