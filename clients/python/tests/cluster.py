"""Real nodes, run from the binary in `DROVER_BIN`."""

import json
import os
import secrets
import subprocess
import time
from functools import partial

import drover

# Generous, because a loaded machine must not fail a test.
TIMEOUT = 90


def wait_for(condition):
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)
    return result


class Cluster:
    """Keys below `m` are in group 2, and the others in group 3. Scans have pages of five rows."""

    def __init__(self, directory, size=1, tls=False, **settings):
        self.directory, self.id, self.nodes = directory, secrets.token_hex(16), {}
        # With its own loopback address, a node never loses its port to another test.
        self.host = "127." + ".".join(str(1 + secrets.randbelow(254)) for _ in range(3))
        self.endpoints = [f"{self.host}:{9400 + node}" for node in range(size)]
        self.advertised = self.endpoints
        self.certs = directory / "certs" if tls else None
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("DROVER_")}
        settings = {"limits_scan_rows": 5} | settings
        self.flags = [f"--{name.replace('_', '-')}={value}" for name, value in settings.items()]
        if tls:
            self.environment["DROVER_CERTS_DIR"] = str(self.certs)
            for arguments in (["ca"], ["node", self.host], ["client", "root"]):
                self.cli("cert", *arguments)

    def __enter__(self):
        try:
            for node in range(len(self.endpoints)):
                self.start(node, "--found")
            wait_for(lambda: all(map(self._has_version_0_9, self.endpoints)))
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for node in self.nodes:
            self.kill(node)

    def start(self, node, *flags):
        config = self.directory / f"{node}.toml"
        config.write_text(self._config(node))
        command = [os.environ["DROVER_BIN"], "server", "--config", config, *self.flags, *flags]
        with (self.directory / f"{node}.log").open("a") as log:
            self.nodes[node] = subprocess.Popen(command, stdout=log, stderr=log, env=self.environment)

    def kill(self, node):
        self.nodes[node].kill()
        self.nodes[node].wait()

    def leader(self):
        """The index of the node that leads group 1."""
        return wait_for(lambda: json.loads(self.cli("group", "list", "--json"))["groups"][0]["leader"]) - 1

    def lead_on(self, node, groups="123"):
        def transfer(group):
            with self.spawn("group", "transfer-leader", group, f"--to={node + 1}") as process:
                return process.wait() == 0

        for group in groups:
            wait_for(partial(transfer, group))

    def connect(self, first=0, api=drover, **options):
        endpoints = self.endpoints[first:] + self.endpoints[:first]
        return api.connect(endpoints, **{"timeout": TIMEOUT, "certs_dir": self.certs} | options)

    def spawn(self, *arguments):
        command = [os.environ["DROVER_BIN"], f"--endpoints={','.join(self.endpoints)}", f"--timeout={TIMEOUT}s"]
        return subprocess.Popen([*command, *arguments], env=self.environment, stdout=subprocess.PIPE, text=True)

    def cli(self, *arguments, status=0):
        with self.spawn(*arguments) as process:
            output = process.stdout.read()
        assert process.returncode == status
        return output.strip()

    def _has_version_0_9(self, endpoint):
        try:
            with drover.connect(endpoint, timeout=TIMEOUT, certs_dir=self.certs) as db:
                db.transaction(lambda txn: [txn.increment(key, ttl=3600) for key in "az"])
                db.transaction(lambda txn: [txn.delete(key) for key in "az"])
        except drover.DefiniteError:
            return False
        return True

    def _config(self, node):
        admins = [f"{self.host}:{9500 + index}" for index in range(len(self.endpoints))]
        ids = list(range(1, len(admins) + 1))
        nodes = [f'{{id = {i}, grpc = "{self.advertised[i - 1]}", admin = "{admins[i - 1]}"}}' for i in ids]
        groups = [f"{{id = {group}, replicas = {ids}}}" for group in (1, 2, 3)]
        return f"""
            node.id = {node + 1}
            node.data_dir = "{self.directory / str(node)}"
            node.grpc_listen = "{self.endpoints[node]}"
            node.admin_listen = "{admins[node]}"
            disk.reserve_bytes = 0
            cluster.id = "{self.id}"
            bootstrap.nodes = [{", ".join(nodes)}]
            bootstrap.groups = [{", ".join(groups)}]
            bootstrap.routes = [{{start = "", end = "m", group = 2}}, {{start = "m", group = 3}}]
        """
