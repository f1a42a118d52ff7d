"""Installs the programs that the `tools` suite runs into the cache. Once they are there, this needs no network."""

import functools
import os
import shutil
import subprocess
from pathlib import Path

import sources  # type: ignore[import-not-found]

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]

RABBITMQADMIN_V2 = "2.35.0"
# The build took eight minutes with one job on a busy machine.
RABBITMQADMIN_V2_BUILD_SECONDS = 1800
# The newest version on conda-forge.
PROMETHEUS = "2.34.0"
# watermill/go.mod pins the libraries.
WATERMILL_GO = {"needs_go": "1.25", "toolchain": "v0.0.1-go1.25.0.linux-{arch}"}


@functools.cache
def fetch() -> dict[str, str]:
    """Returns the environment variables from which the tests take the programs' paths."""
    return {
        "RABBITMQADMIN": str(rabbitmqadmin_v1()),
        "RABBITMQADMIN_V2": str(rabbitmqadmin_v2()),
        "PROMETHEUS": str(prometheus()),
        "WATERMILL": str(watermill()),
    }


def rabbitmqadmin_v1() -> Path:
    """Version 1 is a script that ships inside RabbitMQ's management plugin."""
    sbin = Path(sources.output([str(ROOT / "bench/rabbitmq-cluster"), "sbin"]).strip())
    for script in sbin.parent.glob("plugins/rabbitmq_management-*/priv/www/cli/rabbitmqadmin"):
        return script
    raise sources.SourceError(f"the RabbitMQ in {sbin.parent} does not include rabbitmqadmin v1")


def rabbitmqadmin_v2() -> Path:
    def build(directory: str, scratch: str) -> None:
        command = ["cargo", "install", "--locked", "--debug", "--root", directory, "--target-dir", scratch]
        command += [f"rabbitmqadmin@{RABBITMQADMIN_V2}"]
        environment = os.environ | {"CARGO_PROFILE_DEV_DEBUG": "0"}
        try:
            # The working directory selects the repository's Rust toolchain.
            subprocess.run(command, cwd=ROOT, env=environment, check=True, timeout=RABBITMQADMIN_V2_BUILD_SECONDS)
        except (OSError, subprocess.SubprocessError) as error:
            raise sources.SourceError(f"cannot build rabbitmqadmin {RABBITMQADMIN_V2}: {error}") from error

    return Path(sources.once("rabbitmqadmin", RABBITMQADMIN_V2, RABBITMQADMIN_V2, build), "bin/rabbitmqadmin")


def prometheus() -> Path:
    if installed := shutil.which("prometheus"):
        return Path(installed)
    prefix = sources.output([str(ROOT / "tools/need-conda"), "prometheus", f"prometheus={PROMETHEUS}"])
    return Path(prefix.strip(), "bin/prometheus")


def watermill() -> Path:
    source = HERE / "watermill"

    def build(directory: str, _scratch: str) -> None:
        command = [sources.go_tool(WATERMILL_GO), "build", "-buildvcs=false", "-o", f"{directory}/watermill", "."]
        sources.run(command, cwd=source, env=sources.go_environment())

    contents = "".join((source / file).read_text() for file in ("go.mod", "go.sum", "main.go"))
    return Path(sources.once("watermill", "v3", contents, build), "watermill")
