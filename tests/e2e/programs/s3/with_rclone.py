"""Synchronizes a directory to the bucket, moves replaced files aside on the server, and reads all back."""

import os

from rounds import BUCKET, ENDPOINTS, ROUND, files, read, run, update, verify_and_remove

os.environ.update(
    RCLONE_CONFIG_DROVER_TYPE="s3",
    RCLONE_CONFIG_DROVER_PROVIDER="Other",
    RCLONE_CONFIG_DROVER_ENV_AUTH="true",
    RCLONE_CONFIG_DROVER_ENDPOINT=ENDPOINTS[0],
    # Small files then have parts, and short listings have pages.
    RCLONE_S3_UPLOAD_CUTOFF="5M",
    RCLONE_S3_COPY_CUTOFF="5M",
    RCLONE_S3_LIST_CHUNK="7",
)
REMOTE, ASIDE = f"drover:{BUCKET}/tree", f"drover:{BUCKET}/replaced"

update("tree")
run("rclone", "sync", "tree", REMOTE, "--backup-dir", ASIDE)
run("rclone", "check", "tree", REMOTE)
run("rclone", "copy", REMOTE, "copy")
verify_and_remove("copy", ROUND)
if ROUND > 0:
    run("rclone", "move", ASIDE, f"replaced-{ROUND}")
    assert read(f"replaced-{ROUND}").items() == files(ROUND - 1).items() - files(ROUND).items()
