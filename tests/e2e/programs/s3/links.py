"""Follows the presigned URLs that a program creates with its default settings. They have Signature Version 2."""

import os
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import boto3
import urllib3

ENDPOINT, CA = urlsplit(os.environ["AWS_ENDPOINT_URL"]), os.environ.get("AWS_CA_BUNDLE")
KEYS = ["plain", "a b+c/100%", "größe?x=1&y#~*(!)"]
DISPOSITION = 'attachment; filename="R&D 1+1.txt"'
s3, http = boto3.client("s3"), urllib3.PoolManager(ca_certs=CA, retries=False)


def follow(method: str, url: str, body: bytes | None = None, **headers: str) -> urllib3.BaseHTTPResponse:
    assert "AWSAccessKeyId=" in url, url
    assert urlsplit(url).netloc == ENDPOINT.netloc, url
    response = http.request(method, url, body=body, headers=headers)
    assert response.status < 300, (url, response.data)
    return response


def by_boto3(key: str) -> str:
    def link(operation: str, **options: object) -> str:
        return s3.generate_presigned_url(operation, {"Bucket": "work", "Key": key, **options})

    follow("PUT", link("put_object", ContentType="a/b", Metadata={"By": "a  b"}), b"x", **{"content-type": "a/b"})
    found = follow("HEAD", link("head_object")).headers
    assert (found["content-type"], found["x-amz-meta-by"]) == ("a/b", "a  b"), found
    follow("DELETE", link("delete_object"))
    upload = follow("POST", link("create_multipart_upload")).data.decode().split("UploadId>")[1].removesuffix("</")
    etag = follow("PUT", link("upload_part", UploadId=upload, PartNumber=1), key.encode()).headers["etag"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": etag}]}
    s3.complete_multipart_upload(Bucket="work", Key=key, UploadId=upload, MultipartUpload=parts)
    return link("get_object", ResponseContentDisposition=DISPOSITION)


def by_django(key: str) -> str:
    from django.conf import settings
    from storages.backends.s3 import S3Storage

    if not settings.configured:
        settings.configure(AWS_STORAGE_BUCKET_NAME="work", AWS_S3_ENDPOINT_URL=ENDPOINT.geturl())
    return S3Storage().url(key, {"ResponseContentDisposition": DISPOSITION})


def by_s3fs(key: str) -> str:
    from s3fs import S3FileSystem

    return S3FileSystem(endpoint_url=ENDPOINT.geturl()).url(f"work/{key}", ResponseContentDisposition=DISPOSITION)


def by_s3cmd(key: str) -> str:
    host = ENDPOINT.netloc
    Path("s3cfg").write_text(f"[default]\nhost_base={host}\nhost_bucket={host}\nsignurl_use_https={bool(CA)}\n")
    command = [Path(sys.executable).with_name("s3cmd"), "--config=s3cfg", f"--content-disposition={DISPOSITION}"]
    command += [
        f"--access_key={os.environ['AWS_ACCESS_KEY_ID']}",
        f"--secret_key={os.environ['AWS_SECRET_ACCESS_KEY']}",
    ]
    return subprocess.check_output([*command, "signurl", f"s3://work/{key}", "+600"], text=True).strip()


presign = {"boto3-s3": by_boto3, "django-storages": by_django, "s3fs": by_s3fs, "s3cmd": by_s3cmd}[sys.argv[1]]
for name in KEYS:
    s3.put_object(Bucket="work", Key=name, Body=name.encode())
    read = follow("GET", presign(name))
    assert (read.data, read.headers["content-disposition"]) == (name.encode(), DISPOSITION), read.headers
