"""Downloads, sets up and runs each suite. The functions follow the `Suite` interface of e2e/conformance/suites.py."""

import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element

import sources  # type: ignore[import-not-found]
import suites  # type: ignore[import-not-found]
import tool_programs
from api import AMQP_PORT, HOST, HTTP_PORT, Api

HERE = Path(__file__).resolve().parent

# Test name -> (outcome, detail).
Results = dict[str, tuple[str, str]]

# The other files of rabbit-hole have unit tests, which never contact a broker.
RABBIT_HOLE_FILES = ("rabbithole_test.go", "health_checks_test.go")
AMQPSTORM_TESTS = "amqpstorm/tests/functional/management"


def fetch_rabbit_hole() -> Path:
    """Returns the compiled test binary, which needs no network."""
    source = sources.PINNED["rabbit-hole"]

    def build(directory: str, scratch: str) -> None:
        go = sources.go_tool(source)
        module = sources.go_module(go, source["module"], source["version"])
        if module["Sum"] != source["sum"]:
            raise sources.SourceError(f"{source['module']} has the checksum {module['Sum']}, not {source['sum']}")
        sources.copy(module["Dir"], scratch)
        command = [go, "test", "-c", "-o", os.path.join(directory, "suite"), "."]
        sources.run(command, cwd=scratch, env=sources.go_environment())

    return Path(sources.once("rabbit-hole", source["version"], source["sum"], build), "suite")


def rabbit_hole(suite: Any, _port: int, _skip: Sequence[str], _only: Sequence[str] | None, directory: str) -> Results:
    # The same users, virtual host and cluster name as in the suite's bin/ci/before_build.sh.
    api = Api()
    api.put("vhosts/rabbit%2Fhole")
    api.add_user("guest", "administrator", "%2F", "rabbit%2Fhole")
    api.add_user("policymaker", "policymaker", "%2F")
    api.put("cluster-name", {"name": "rabbitmq@localhost"})

    report = Path(directory, "rabbit-hole.json")
    report.unlink(missing_ok=True)
    command = [str(suite.fetch()), "-ginkgo.no-color", "-ginkgo.seed=1", f"-ginkgo.json-report={report}"]
    # Ginkgo's own timeout still writes the report, which then names the test that hung.
    command += [f"-ginkgo.timeout={suite.seconds - 60}s"]
    command += [f"-ginkgo.focus-file={file}" for file in RABBIT_HOLE_FILES]
    log = suites.execute(suite, command, directory, directory, os.environ)
    if not report.exists():
        raise suites.SuiteError(f"rabbit-hole wrote no report:\n{log[-2000:]}")

    results: Results = {}
    for spec in json.loads(report.read_text())[0]["SpecReports"]:
        if spec["LeafNodeType"] != "It" or Path(spec["LeafNodeLocation"]["FileName"]).name not in RABBIT_HOLE_FILES:
            continue
        # The outermost container only repeats the file's subject.
        name = " > ".join([*spec["ContainerHierarchyTexts"][1:], spec["LeafNodeText"]])
        if name in results:
            name += f" (line {spec['LeafNodeLocation']['LineNumber']})"
        outcome = {"passed": suites.PASSED, "skipped": suites.SKIPPED}.get(spec["State"], suites.FAILED)
        results[name] = (outcome, ginkgo_failure(spec["Failure"]) if "Failure" in spec else "")
    return results


def ginkgo_failure(failure: dict[str, Any]) -> str:
    where = f"{Path(failure['Location'].get('FileName', '')).name}:{failure['Location'].get('LineNumber')}"
    text = " ".join(f"{failure['Message']} {failure.get('ForwardedPanic', '')}".split())
    return f"{where}: {text}"[: suites.DETAIL]


def fetch_amqpstorm() -> Path:
    return Path(sources.python_package("amqpstorm"))


def amqpstorm(suite: Any, _port: int, skip: Sequence[str], only: Sequence[str] | None, directory: str) -> Results:
    user = "amqpstorm"
    api = Api()
    api.add_user(user, "administrator", "%2F")
    # test_api_cluster_name compares this string. It is not used as an address.
    api.put("cluster-name", {"name": "rabbit@rmq.eandersson.net"})
    # Every address must be set: the defaults in amqpstorm/tests/__init__.py are its author's public server.
    environment = {
        "AMQP_BROKER": "rabbitmq",
        "AMQP_HOST": HOST,
        "AMQP_SSL_HOST": HOST,
        "AMQP_USERNAME": user,
        "AMQP_PASSWORD": user,
        "AMQP_URI": f"amqp://{user}:{user}@{HOST}:{AMQP_PORT}/%2F",
        "AMQP_SSL_URI": f"amqps://{user}:{user}@{HOST}:5671/%2F",
        "AMQP_HTTP_URL": f"http://{HOST}:{HTTP_PORT}",
        "AMQP_CAFILE": os.devnull,
        "AMQP_CERTFILE": os.devnull,
        "AMQP_KEYFILE": os.devnull,
    }
    selection = [f"{AMQPSTORM_TESTS}/{test}" for test in only] if only else [AMQPSTORM_TESTS]
    selection += [f"--deselect={AMQPSTORM_TESTS}/{test}" for test in skip]
    return pytest(suite, suite.fetch(), selection, environment, directory)


def tools(suite: Any, _port: int, skip: Sequence[str], only: Sequence[str] | None, directory: str) -> Results:
    # An import of definitions ends Understudy's built-in guest login, but not that of a stored user.
    Api().add_user("guest", "administrator", "%2F")
    files = sorted(file.name for file in HERE.glob("test_*.py"))
    selection = [*(only or files), *(f"--deselect={test}" for test in skip)]
    return pytest(suite, HERE, selection, suite.fetch(), directory)


def pytest(suite: Any, source: Path, selection: list[str], environment: dict[str, str], directory: str) -> Results:
    report = os.path.join(directory, f"{suite.name}.xml")
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-W", "ignore", f"--rootdir={source}"]
    suites.execute(suite, [*command, f"--junit-xml={report}", *selection], source, directory, os.environ | environment)

    def name(case: Element, _groups: list[str]) -> str:
        module, test_class = case.attrib["classname"].split(".")[-2:]
        return f"{module}.py::{test_class}::{case.attrib['name']}"

    results: Results = suites.junit(report, name)
    return results


# rabbit-hole is first because it counts the global parameters, consumers and limits of the whole broker.
SUITES = [
    suites.Suite("rabbit-hole", fetch_rabbit_hole, rabbit_hole, 480),
    suites.Suite("amqpstorm", fetch_amqpstorm, amqpstorm, 300),
    suites.Suite("tools", tool_programs.fetch, tools, 480),
]
