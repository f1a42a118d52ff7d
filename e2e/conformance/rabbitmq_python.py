"""The two suites for rabbitmq-amqp-python-client. They run in a network namespace; see isolated.py.

Version 2 runs its own integration tests. The packages of version 1 have no tests, so it runs ours, in `tests`.
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element

import isolated
import sources
import suites

# These modules have no type annotations.
fetching: Any = sources
running: Any = suites

NAME, VERSION_1 = "rabbitmq-python", "rabbitmq-python-1"
# The common name in the suite's client certificate.
CERTIFICATE_USER = "F23N0492XT"


def libraries(name: str) -> Path:
    """Returns a directory with the packages that `sources.toml` lists for this suite."""
    pinned = sources.PINNED[name]

    def install(directory: str, _scratch: str) -> None:
        command = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", directory]
        fetching.run([*command, *pinned["libraries"]])

    return Path(fetching.once(f"{name}-libraries", pinned["version"], f"{sys.version} {pinned['libraries']}", install))


def fetch() -> tuple[Path, Path]:
    """Returns the client's sources, and the libraries that its tests import."""
    return Path(fetching.python_package(NAME)), libraries(NAME)


def fetch_version_1() -> None:
    # The brokers' configuration comes with version 2.
    fetch()
    libraries(VERSION_1)


def provision(broker: Any) -> None:
    """Adds the same user as the suite's `.ci/ubuntu/gha-setup.sh`."""
    broker.add_user(CERTIFICATE_USER, "unused")
    broker.set_permission(CERTIFICATE_USER, ".*", ".*", ".*")


def run_integration_tests(
    suite: suites.Suite, _port: int, skip: Sequence[str], only: Sequence[str] | None, home: str
) -> dict[str, tuple[str, str]]:
    source, imported = fetch()
    return pytest(suite, source, "tests/integration", [source, imported], skip, only, home)


def run_version_1_tests(
    suite: suites.Suite, _port: int, skip: Sequence[str], only: Sequence[str] | None, home: str
) -> dict[str, tuple[str, str]]:
    return pytest(suite, Path(__file__).resolve().parent, "tests", [libraries(VERSION_1)], skip, only, home)


def pytest(
    suite: suites.Suite,
    root: Path,
    tests: str,
    path: Sequence[Path],
    skip: Sequence[str],
    only: Sequence[str] | None,
    home: str,
) -> dict[str, tuple[str, str]]:
    """Runs the directory `tests` of `root`. Test names are relative to it."""
    report = os.path.join(home, f"{suite.name}.xml")
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"--junit-xml={report}"]
    command += [f"--rootdir={root}", *(f"--deselect={tests}/{test}" for test in skip)]
    command += [f"{tests}/{test}" for test in only] if only else [tests]
    # The example programs that the suite starts would take their broker from AMQP_HOST and similar variables.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AMQP_")}
    running.execute(suite, command, root, home, environment | {"PYTHONPATH": os.pathsep.join(map(str, path))})

    def name(case: Element, _groups: list[str]) -> str:
        module, *classes = case.attrib["classname"].removeprefix(tests.replace("/", ".") + ".").split(".")
        return "::".join([f"{module}.py", *classes, case.attrib["name"]])

    results: dict[str, tuple[str, str]] = running.junit(report, name)
    return results


SETUP = isolated.Setup(
    [
        suites.Suite(NAME, fetch, run_integration_tests, 900),
        suites.Suite(VERSION_1, fetch_version_1, run_version_1_tests, 600),
    ],
    lambda: fetch()[0] / ".ci",
    "common-name",
    provision,
)
