"""Uploads and copies objects with the default checksums and transfer settings, and reads them through another node."""

import base64
import io
import os
import ssl
import urllib.request
import zlib
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from rounds import BUCKET, ENDPOINTS, MIB, ROUND, files

# Without the setting, boto3 presigns with Signature Version 2, which links.py tests.
writer = boto3.client("s3")
reader = boto3.client("s3", endpoint_url=ENDPOINTS[1], config=Config(signature_version="s3v4"))
FILES = files(ROUND)


def crc32(data: bytes) -> bytes:
    return zlib.crc32(data).to_bytes(4, "big")


def download(key: str) -> bytes:
    reader.download_fileobj(BUCKET, key, buffer := io.BytesIO())
    return buffer.getvalue()


def head(key: str) -> Any:
    return reader.head_object(Bucket=BUCKET, Key=key, ChecksumMode="ENABLED")


def transfer() -> None:
    for key, data in FILES.items():
        writer.upload_fileobj(io.BytesIO(data), BUCKET, key, {"Metadata": {"round": str(ROUND)}})
    for key, data in FILES.items():
        parts = [crc32(data[start : start + 8 * MIB]) for start in range(0, len(data), 8 * MIB)]
        checksum, suffix = (crc32(b"".join(parts)), f"-{len(parts)}") if len(parts) > 1 else (crc32(data), "")
        found = head(key)
        assert found["ChecksumCRC32"] == base64.b64encode(checksum).decode() + suffix, found
        assert (found["Metadata"], found.get("ContentEncoding", "")) == ({"round": str(ROUND)}, ""), found
        assert download(key) == data, key


def delete_old_keys() -> None:
    old = sorted(files(ROUND - 1).keys() - FILES.keys() | {"copy", "presigned +%"})
    assert "Errors" not in writer.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": key} for key in old]})
    pages = reader.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, PaginationConfig={"PageSize": 7})
    assert list(pages.search("Contents[].[Key, Size]")) == sorted([key, len(data)] for key, data in FILES.items())


def presign() -> None:
    context = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
    for method, data, answer in [("PUT", b"signed", b""), ("GET", None, b"signed")]:
        url = reader.generate_presigned_url(f"{method.lower()}_object", {"Bucket": BUCKET, "Key": "presigned +%"})
        with urllib.request.urlopen(urllib.request.Request(url, data, method=method), context=context) as response:
            assert response.read() == answer


if ROUND > 0:
    writer.copy({"Bucket": BUCKET, "Key": "large"}, BUCKET, "copy")
transfer()
if ROUND > 0:
    assert download("copy") == files(ROUND - 1)["large"]
with pytest.raises(ClientError, match="PreconditionFailed"):
    writer.put_object(Bucket=BUCKET, Key="empty", Body=b"second", IfNoneMatch="*")
presign()
delete_old_keys()
