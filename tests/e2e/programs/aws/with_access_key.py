"""Signs requests to S3, DynamoDB and SQS with one access key, whose user may use the names that start with `shop`."""

import http.client
import ssl
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

CERTS, S3, AWS, KEY_ID, SECRET, TOKEN = sys.argv[1:]
CA = f"{CERTS}/ca.crt"


def connect(service: str, key_id: str = KEY_ID, secret: str = SECRET, token: str | None = None, **config: Any) -> Any:
    return boto3.client(
        service,
        endpoint_url=f"https://{S3 if service == 's3' else AWS}",
        verify=CA,
        region_name="eu-north-7",
        aws_access_key_id=key_id,
        aws_secret_access_key=secret,
        aws_session_token=token,
        config=Config(retries={"total_max_attempts": 1}, **config),
    )


def code(call: Callable[..., object], **parameters: object) -> str:
    try:
        call(**parameters)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "OK"


def fetch(method: str, url: str, body: bytes | None = None) -> tuple[int, bytes]:
    parts = urlsplit(url)
    connection = http.client.HTTPSConnection(parts.netloc, context=ssl.create_default_context(cafile=CA))
    connection.request(method, f"{parts.path}?{parts.query}", body)
    response = connection.getresponse()
    return response.status, response.read()


def tamper(request: Any, **_: object) -> None:
    body = request.body if isinstance(request.body, bytes) else request.body.read()
    request.body = body.replace(b"paid", b"owed")


def objects() -> None:
    s3 = connect("s3", signature_version="s3v4")
    s3.create_bucket(Bucket="shop")
    for key in ["plain", "a b+c%2F&=?#~*'é", "x//../y/"]:
        name = {"Bucket": "shop", "Key": key}
        s3.put_object(**name, Body=b"paid", Metadata={"note": "two  spaces"})
        assert fetch("GET", s3.generate_presigned_url("get_object", name)) == (200, b"paid")
        assert fetch("PUT", s3.generate_presigned_url("put_object", name), b"sent")[0] == 200
        assert s3.get_object(**name)["Body"].read() == b"sent"
        assert s3.list_objects_v2(Bucket="shop", Prefix=key)["Contents"][0]["Key"] == key
    assert fetch("GET", s3.generate_presigned_url("get_object", name, ExpiresIn=0))[0] == 403
    assert code(s3.create_bucket, Bucket="bank") == "AccessDenied"

    hashed = connect("s3", request_checksum_calculation="when_required", s3={"payload_signing_enabled": True})
    hashed.put_object(**name, Body=b"paid")
    hashed.meta.events.register("before-send", tamper)
    assert code(hashed.put_object, **name, Body=b"paid") == "XAmzContentSHA256Mismatch"


def items() -> None:
    dynamodb = connect("dynamodb")
    dynamodb.create_table(
        TableName="shop",
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "k", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "k", "AttributeType": "S"}],
    )
    dynamodb.get_waiter("table_exists").wait(TableName="shop", WaiterConfig={"Delay": 1})
    item = {"k": {"S": "a"}, "v": {"S": "paid" * 90_000}}
    # Most of these are the first request of their connection.
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: dynamodb.put_item(TableName="shop", Item=item), range(4)))
    dynamodb.meta.events.register("before-send", tamper)
    assert code(dynamodb.put_item, TableName="shop", Item=item) == "InvalidSignatureException"
    assert dynamodb.get_item(TableName="shop", Key={"k": item["k"]})["Item"] == item
    assert code(dynamodb.scan, TableName="bank") == "AccessDeniedException"


def messages() -> None:
    sqs = connect("sqs")
    url = sqs.create_queue(QueueName="shop")["QueueUrl"]
    sqs.send_message(QueueUrl=url, MessageBody="paid")
    assert sqs.receive_message(QueueUrl=url, WaitTimeSeconds=10)["Messages"][0]["Body"] == "paid"


def credentials() -> None:
    root = (f"{CERTS}/client.root.crt", f"{CERTS}/client.root.key")
    for service, operation, expected in [
        ("s3", "list_buckets", ["SignatureDoesNotMatch", "InvalidAccessKeyId", "InvalidToken", "OK"]),
        ("dynamodb", "list_tables", ["InvalidSignatureException", "UnrecognizedClientException", "OK", "OK"]),
        ("sqs", "list_queues", ["SignatureDoesNotMatch", "InvalidClientTokenId", "OK", "OK"]),
    ]:
        clients = [
            connect(service, secret="wrong", client_cert=root),
            connect(service, "any", "any"),
            connect(service, "any", "any", TOKEN),
            connect(service, "any", "any", client_cert=root),
        ]
        codes = [code(getattr(client, operation)) for client in clients]
        assert codes == expected, (service, codes)


for check in (items, messages, credentials, objects):
    check()
