"""Stands in for the kubelets, DNS and a volume driver: runs each pod's first container as a plain process.

Usage: kubelet.py
       kubelet.py NAMESPACE POD COMMAND...    as `kubectl exec`

It runs under confine.sh, where it cannot mount anything. So each pod gets a loopback address in place of 0.0.0.0, and
directories in place of the mount paths in its arguments and variables. These are in the current directory:

    images/TAG/drover     the binary of each image
    snapshots/NAME        what a claim with this dataSource starts with
    volumes/UID           the contents of each claim
    NAMESPACE.POD.log     the pod's output
    NAMESPACE.POD.stop    how its last deletion went, as JSON
"""

import base64
import contextlib
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

HERE = Path.cwd()
TLS = ssl.create_default_context(cafile="kube/ca.crt")
TLS.load_cert_chain("kube/client.root.crt", "kube/client.root.key")
deleted: set[str] = set()


def api(path: str, method: str = "GET", body: dict | None = None) -> dict:
    """Returns nothing for an object that does not exist."""
    headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(f"https://localhost:6443/api/v1/{path}", data, headers, method=method)
    try:
        return json.load(urllib.request.urlopen(request, context=TLS))
    except urllib.error.HTTPError as error:
        if error.code != 404:
            raise
        return {}


def localize(paths: dict[str, str], text: str) -> str:
    return re.sub("|".join(map(re.escape, paths)), lambda found: paths[found[0]], text)


class Pod:
    def __init__(self, pod: dict, address: str) -> None:
        self.metadata, self.spec, self.address = pod["metadata"], pod["spec"], address
        self.container = self.spec["containers"][0]
        self.namespace = f"namespaces/{self.metadata['namespace']}"
        self.files = f"{self.metadata['namespace']}.{self.metadata['name']}"
        self.status: dict = {}

    def secret(self, name: str) -> dict[str, bytes]:
        data = api(f"{self.namespace}/secrets/{name}").get("data", {})
        return {key: base64.b64decode(value) for key, value in data.items()}

    def mount(self, volume: dict) -> Path:
        if name := volume.get("persistentVolumeClaim", {}).get("claimName"):
            claim = api(f"{self.namespace}/persistentvolumeclaims/{name}")
            directory = HERE / "volumes" / claim["metadata"]["uid"]
            if "dataSource" in claim["spec"] and not directory.exists():
                shutil.copytree(HERE / "snapshots" / claim["spec"]["dataSource"]["name"], directory)
        else:
            directory = HERE / "pods" / self.metadata["uid"] / volume["name"]
        directory.mkdir(parents=True, exist_ok=True)
        for source in volume.get("projected", {}).get("sources", [volume] if "secret" in volume else []):
            secret = source["secret"]
            data = self.secret(secret.get("name") or secret["secretName"])
            for item in secret.get("items", [{"key": key, "path": key} for key in data]):
                if item["key"] in data or not secret.get("optional"):
                    (directory / item["path"]).write_bytes(data[item["key"]])
                    (directory / item["path"]).chmod(0o440)
        return directory

    def expand(self, text: str) -> str:
        return re.sub(r"\$\((\w+)\)", lambda found: self.env.get(found[1], found[0]), text)

    def create(self) -> None:
        volumes = {volume["name"]: str(self.mount(volume)) for volume in self.spec["volumes"]}
        self.paths = {mount["mountPath"]: volumes[mount["name"]] for mount in self.container["volumeMounts"]}
        self.paths |= {"0.0.0.0": self.address, "/dev/tcp/127.0.0.1": f"/dev/tcp/{self.address}"}
        image = HERE / "images" / self.container["image"].rsplit(":")[-1]
        self.env = {"PATH": f"{image}:/usr/bin:/bin"}
        if "subdomain" in self.spec:
            self.env["DROVER_ENDPOINTS"] = f"{host(self.metadata, self.spec)}:7400"
        for source in self.container.get("envFrom", []):
            self.env |= {key: value.decode() for key, value in self.secret(source["secretRef"]["name"]).items()}
        for variable in self.container["env"]:
            field = variable.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            value = self.metadata[field.removeprefix("metadata.")] if field else self.expand(variable["value"])
            self.env[variable["name"]] = localize(self.paths, value)
        self.directory = localize(self.paths, self.container.get("workingDir", "/"))
        Path(f"{self.files}.exec").write_text(json.dumps([self.paths, self.env, self.directory]))

    def start(self, argv: list[str]) -> subprocess.Popen:
        argv = [localize(self.paths, word) for word in argv]
        with Path(f"{self.files}.log").open("a") as log:
            return subprocess.Popen(
                argv, env=self.env, cwd=self.directory, stdout=log, stderr=log, start_new_session=True
            )

    def passes(self, probe: str) -> bool:
        if probe not in self.container:
            return True
        try:
            return bool(
                urllib.request.urlopen(
                    f"http://{self.address}:7401{self.container[probe]['httpGet']['path']}", timeout=3
                )
            )
        except OSError:
            return False

    def report(self, phase: str, ready: bool, restarts: int) -> None:
        container = {"name": self.container["name"], "restartCount": restarts}
        conditions = [{"type": "Ready", "status": str(ready)}]
        status = {"phase": phase, "conditions": conditions, "containerStatuses": [container]}
        if status != self.status:
            api(f"{self.namespace}/pods/{self.metadata['name']}/status", "PATCH", {"status": status})
            self.status = status

    def stop(self, process: subprocess.Popen) -> None:
        began = time.monotonic()
        deadline, codes = began + self.spec["terminationGracePeriodSeconds"], {}
        # Kubernetes expands no variables in a hook's command.
        if hook := self.container.get("lifecycle", {}).get("preStop"):
            codes["preStop"] = finish(self.start(hook["exec"]["command"]), deadline)
        codes["waited"] = time.monotonic() - began
        process.terminate()
        codes["exit"] = finish(process, deadline)
        Path(f"{self.files}.stop").write_text(json.dumps(codes))

    def run(self) -> None:
        self.create()
        argv = [
            self.expand(word) for word in self.container.get("command", ["drover"]) + self.container.get("args", [])
        ]
        process, restarts, started, policy = self.start(argv), 0, False, self.spec["restartPolicy"]
        while self.metadata["uid"] not in deleted:
            if (code := process.poll()) is None:
                started = started or self.passes("startupProbe")
                self.report("Running", started and self.passes("readinessProbe"), restarts)
            elif policy == "Always" or (policy == "OnFailure" and code):
                restarts, started = restarts + 1, False
                self.report("Running", False, restarts)
                time.sleep(2)
                process = self.start(argv)
            else:
                self.report("Failed" if code else "Succeeded", False, restarts)
            time.sleep(0.5)
        if process.poll() is None:
            self.stop(process)
        api(f"{self.namespace}/pods/{self.metadata['name']}", "DELETE", {"gracePeriodSeconds": 0})


def finish(process: subprocess.Popen, deadline: float) -> int:
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(deadline - time.monotonic())
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return process.wait()


def host(metadata: dict, spec: dict) -> str:
    return f"{metadata['name']}.{spec['subdomain']}.{metadata['namespace']}.svc"


def main() -> None:
    if sys.argv[1:]:
        namespace, name, *argv = sys.argv[1:]
        paths, env, directory = json.loads(Path(f"{namespace}.{name}.exec").read_text())
        os.chdir(directory)
        os.execvpe(argv[0], [localize(paths, word) for word in argv], env)
    threading.excepthook = lambda failure: (sys.excepthook(*failure[:3]), os._exit(1))
    seen, addresses, hosts = set(), {}, Path("/etc/hosts").read_text()
    while True:
        pods = {pod["metadata"]["uid"]: pod for pod in api("pods")["items"] if "nodeName" in pod["spec"]}
        deleted.update(seen - pods.keys(), (uid for uid in pods if "deletionTimestamp" in pods[uid]["metadata"]))
        for uid in pods.keys() - seen:
            seen.add(uid)
            pod = Pod(pods[uid], f"127.0.1.{len(seen)}")
            if "subdomain" in pod.spec:
                addresses[host(pod.metadata, pod.spec)] = pod.address
                Path("/etc/new").write_text(hosts + "".join(f"{ip} {name}\n" for name, ip in addresses.items()))
                Path("/etc/new").rename("/etc/hosts")
            threading.Thread(target=pod.run).start()
        time.sleep(0.5)


if __name__ == "__main__":
    main()
