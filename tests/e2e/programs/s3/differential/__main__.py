"""Compares Drover's replies to random requests with MinIO's.

python -m differential SEED REQUESTS MINIO NODE...
"""

import sys

from .generate import Generator
from .pair import Pair
from .wire import Request

seed, requests, minio, *nodes = sys.argv[1:]
pair = Pair(nodes, minio)
generator = Generator(pair, int(seed))
pair.send(Request("CreateBucket", "PUT", "main"))
while pair.outcomes.total() < int(requests):
    generator.step()
print(sorted(pair.outcomes.items()))
missing = {"206", "304", "BadDigest", "NoSuchKey", "PreconditionFailed"} - {outcome for _, outcome in pair.outcomes}
assert not missing, f"no request had the outcomes {missing}"
