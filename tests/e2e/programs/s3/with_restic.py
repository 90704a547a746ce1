"""Takes a backup, prunes all but two, checks every byte of the repository, and restores the older backup."""

import json
import os

from rounds import BUCKET, ENDPOINTS, ROUND, run, update, verify_and_remove

os.environ.update(RESTIC_REPOSITORY=f"s3:{ENDPOINTS[0]}/{BUCKET}", RESTIC_PASSWORD="dummy")
RESTIC = ["restic", "--no-cache"]

if ROUND == 0:
    run(*RESTIC, "init")
update("tree")
run(*RESTIC, "backup", "tree")
run(*RESTIC, "forget", "--keep-last", "2", "--prune")
run(*RESTIC, "check", "--read-data")
oldest = json.loads(run(*RESTIC, "snapshots", "--json"))[0]["id"]
run(*RESTIC, "restore", oldest, "--target", "copy")
verify_and_remove("copy/tree", max(ROUND - 1, 0))
