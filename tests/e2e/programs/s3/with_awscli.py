"""Synchronizes a directory to the bucket, and back through another node."""

from rounds import BUCKET, ENDPOINTS, ROUND, run, update, verify_and_remove

SYNC = ["aws", "s3", "sync", "--delete", "--no-progress", "--page-size", "7"]
REMOTE = f"s3://{BUCKET}/tree"

update("tree")
uploaded = run(*SYNC, "tree", REMOTE)
assert ("/kept/" in uploaded) == (ROUND == 0), uploaded
run(*SYNC, REMOTE, "copy", "--endpoint-url", ENDPOINTS[1])
verify_and_remove("copy", ROUND)
