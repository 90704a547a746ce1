"""Gives the bucket a CORS rule, and hands presigned URLs of both signature versions to a page."""

import json
import subprocess
from pathlib import Path

import boto3
from botocore.config import Config

# The test has its own network namespace, so these ports are free.
ALLOWED, OTHER = "http://127.0.0.1:8081", "http://127.0.0.1:8082"
RULE = {
    "AllowedOrigins": [ALLOWED],
    "AllowedMethods": ["GET", "PUT"],
    "AllowedHeaders": ["*"],
    "ExposeHeaders": ["ETag"],
}

for version in [None, "s3v4"]:
    s3, name = boto3.client("s3", config=Config(signature_version=version)), {"Bucket": "work", "Key": f"a {version}"}
    s3.put_bucket_cors(Bucket="work", CORSConfiguration={"CORSRules": [RULE]})
    assert s3.get_bucket_cors(Bucket="work")["CORSRules"] == [RULE]
    links = {
        "get": s3.generate_presigned_url("get_object", name),
        "put": s3.generate_presigned_url("put_object", name | {"ContentType": "image/png"}),
        "remove": s3.generate_presigned_url("delete_object", name),
    }
    subprocess.run(["node", Path(__file__).with_name("page.cjs"), ALLOWED, OTHER, json.dumps(links)], check=True)
    assert s3.get_object(**name)["Body"].read() == b"allowed"
