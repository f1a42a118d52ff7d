"""The suite of rabbitmq-amqp-go-client. It runs in a network namespace; see isolated.py."""

import json
import os
from pathlib import Path
from typing import Any

import isolated
import sources
import suites

# These modules have no type annotations.
fetching: Any = sources
running: Any = suites

NAME = "rabbitmq-go"
PACKAGE = "pkg/rabbitmqamqp"


def fetch() -> Path:
    """Returns the compiled suite, which needs no network."""
    (source, go), pinned = sources.go_package(NAME), sources.PINNED[NAME]

    def build(directory: str, _scratch: str) -> None:
        command = [go, "test", "-c", "-o", f"{directory}/suite", f"./{PACKAGE}"]
        fetching.run(command, cwd=source, env=fetching.go_environment())

    return Path(fetching.once(f"{NAME}-built", pinned["version"], pinned["sum"], build), "suite")


def source_file(path: str) -> Path:
    return Path(sources.go_package(NAME)[0], path)


def provision(broker: isolated.Understudy | isolated.RabbitMq) -> None:
    """RabbitMQ loads the same definitions through its rabbitmq.conf."""
    if isinstance(broker, isolated.Understudy):
        broker.administer("definitions", "import", str(source_file(".ci/ubuntu/definitions.json")))


def run_specs(suite: suites.Suite, _port: int, _skip: object, _only: object, home: str) -> dict[str, tuple[str, str]]:
    report = Path(home, f"{NAME}.json")
    report.unlink(missing_ok=True)
    command = [str(fetch()), "-test.run=^TestPkg$", "-ginkgo.seed=1", f"-ginkgo.json-report={report}"]
    # Ginkgo's own timeout still writes the report, which then names the spec that hung.
    command += ["-ginkgo.no-color", f"-ginkgo.timeout={suite.seconds - 60}s"]
    # Go's own resolver cannot leave the namespace through a local name service.
    log = running.execute(suite, command, source_file(PACKAGE), home, os.environ | {"GODEBUG": "netdns=go"})
    if not report.exists():
        raise suites.SuiteError(f"{NAME} wrote no report:\n{log[-2000:]}")
    results = {}
    for spec in json.loads(report.read_text())[0]["SpecReports"]:
        if spec["LeafNodeType"] != "It":
            continue
        # Descriptions are not unique.
        name = f"{place(spec['LeafNodeLocation'])} {spec['LeafNodeText'].strip()}"
        outcome = {"passed": suites.PASSED, "skipped": suites.SKIPPED}.get(spec["State"], suites.FAILED)
        failure = spec.get("Failure")
        detail = " ".join([place(failure["Location"]), *failure["Message"].split()]) if failure else ""
        results[name] = (outcome, detail[: suites.DETAIL])
    return results


def place(location: dict[str, Any]) -> str:
    return f"{Path(location.get('FileName', '')).name}:{location.get('LineNumber')}"


SETUP = isolated.Setup(
    [suites.Suite(NAME, fetch, run_specs, 300)],
    lambda: source_file(".ci"),
    "distinguished-name",
    provision,
)
