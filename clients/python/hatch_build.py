"""Generates `drover.v1` from the repository's protos when the wheel is built."""

import shutil
import subprocess
import sys
from importlib.metadata import requires
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class GenerateStubs(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        repository, source = Path(self.root, "../..").resolve(), Path(self.root, "src")
        protos = sorted(str(path) for path in repository.glob("proto/drover/v1/*.proto") if path.stem != "internal")
        if not protos:
            raise FileNotFoundError(f"{repository}/proto is missing; build the wheel in a checkout of Drover")

        package = source / "drover/v1"
        shutil.rmtree(package, ignore_errors=True)
        outputs = [f"--{kind}_out={source}" for kind in ("python", "pyi", "grpc_python")]
        protoc = [sys.executable, "-m", "grpc_tools.protoc", f"--proto_path={repository / 'proto'}"]
        subprocess.run([*protoc, *outputs, *protos], check=True)
        (package / "__init__.py").touch()

        # Generated code refuses to load with a runtime that is older than its generator.
        needs = requires("grpcio-tools") or []
        build_data["dependencies"] += [need for need in needs if need.startswith(("grpcio", "protobuf"))]
        build_data["extra_metadata"][str(repository / "LICENSE")] = "LICENSE"
