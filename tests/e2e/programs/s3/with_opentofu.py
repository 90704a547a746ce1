"""Two applies race for one state through two nodes. One is refused, and then waits for the lock. No change is lost."""

import json
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from rounds import ENDPOINTS, ROUND

APPLIES = 2 * (ROUND + 1)


def tofu(user: int, *arguments: str) -> subprocess.CompletedProcess[str]:
    command, env = ["tofu", f"-chdir=user-{user}", *arguments], os.environ | {"AWS_ENDPOINT_URL": ENDPOINTS[user]}
    result = subprocess.run([*command, "-no-color"], env=env, capture_output=True, text=True, check=False)
    print(*command, result.stderr, flush=True)
    return result


def apply(user: int, *options: str) -> subprocess.CompletedProcess[str]:
    target = f"-target=terraform_data.apply[{2 * ROUND + user}]"
    return tofu(user, "apply", "-auto-approve", f"-var=applies={APPLIES}", target, *options)


if ROUND == 0:
    for user in range(2):
        Path(f"user-{user}").mkdir()
        shutil.copy(Path(__file__).with_name("main.tf"), f"user-{user}")
        tofu(user, "init").check_returncode()

Path("release").unlink(missing_ok=True)
with ThreadPoolExecutor() as pool:
    racers = {pool.submit(apply, user): user for user in range(2)}
    loser = next(as_completed(racers))
    again = pool.submit(apply, racers.pop(loser), "-lock-timeout=2m")
    Path("release").touch()
assert all(text in loser.result().stderr for text in ["Error acquiring the state lock", "PreconditionFailed"])
for winner in [*racers, again]:
    winner.result().check_returncode()

[resource] = json.loads(tofu(0, "state", "pull").stdout)["resources"]
assert [instance["index_key"] for instance in resource["instances"]] == list(range(APPLIES)), resource
