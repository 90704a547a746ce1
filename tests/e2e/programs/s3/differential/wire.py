"""Sends a signed request without retries, and flattens the reply into fields that can be compared."""

import hashlib
import os
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

# `status`, the headers in lower case, and either the digest of the `body` or its XML, such as `Contents[1]/Key`.
Reply = dict[str, str]

SIGNER = S3SigV4Auth(
    Credentials(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]), "s3", "us-east-1"
)
LISTS = {"Bucket", "CommonPrefixes", "Contents", "Deleted", "Error", "Part", "Tag", "Upload"}


@dataclass
class Request:
    operation: str
    method: str
    path: str
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = field(default=b"", repr=False)


def flatten(parent: ElementTree.Element, prefix: str = "") -> Iterator[tuple[str, str]]:
    seen: Counter[str] = Counter()
    for child in parent:
        name = child.tag.rpartition("}")[2]
        path = f"{prefix}{name}[{seen[name]}]" if seen[name] or (name in LISTS and len(child)) else prefix + name
        seen[name] += 1
        if child.text:
            yield path, child.text
        yield from flatten(child, f"{path}/")


def send(endpoint: str, request: Request) -> Reply:
    target = f"/{quote(request.path)}?{urlencode(request.query, quote_via=quote)}".rstrip("?")
    signed = AWSRequest(request.method, endpoint + target, request.headers, request.body)
    SIGNER.add_auth(signed)
    with closing(HTTPConnection(endpoint.removeprefix("http://"), timeout=120)) as connection:
        connection.request(request.method, target, request.body or None, dict(signed.headers))
        response = connection.getresponse()
        body = response.read()
    reply = {"status": str(response.status)} | {name.lower(): value for name, value in response.getheaders()}
    if request.operation in ("GetObject", "HeadObject") and response.status < 300:
        return reply | {"body": hashlib.sha256(body).hexdigest()}
    reply.pop("content-length", None)
    if body:
        root = ElementTree.fromstring(body)
        reply |= {"root": root.tag.rpartition("}")[2], "text": root.text or "", **dict(flatten(root))}
    return reply
