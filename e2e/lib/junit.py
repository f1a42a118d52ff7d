"""Runs JMS test classes with JUnit's console launcher, and reads its report."""

import re
from collections.abc import Collection
from pathlib import Path
from xml.etree import ElementTree

PASSED = "passed"
# Tests share no destinations, and several wait for a delay.
PARALLEL = ("enabled=true", "mode.default=concurrent", "config.strategy=fixed", "config.fixed.parallelism=6")


def arguments(address: str, classes: Collection[str], reports: str) -> list[str]:
    """The arguments of `java` that test the broker at `address`, and write a report to the directory `reports`."""
    return [
        f"-Dbroker.url=amqp://{address}",
        *("org.junit.platform.console.ConsoleLauncher", "execute", "--disable-banner", "--details=none"),
        f"--reports-dir={reports}",
        *(f"--config=junit.jupiter.execution.parallel.{setting}" for setting in PARALLEL),
        *(f"--select-class={name}" for name in classes),
    ]


def results(classes: Collection[str], reports: str, output: str) -> dict[str, str]:
    """Returns `PASSED` or the exception of each test. If a class has not run, raises an error that quotes `output`."""
    cases = [case for file in Path(reports).glob("TEST-*.xml") for case in ElementTree.parse(file).iter("testcase")]
    if {case.attrib["classname"] for case in cases} != set(classes):
        raise RuntimeError(f"not all of {sorted(classes)} have run:\n{output}")
    return {name_of(case): result_of(case) for case in cases}


def name_of(case: ElementTree.Element) -> str:
    """`Class.method`, followed by the display name for a row of a test factory."""
    method, _, row = case.attrib["name"].partition("()")
    name = f"{case.attrib['classname']}.{method}"
    if not row:
        return name
    (display_name,) = re.findall(r"^display-name: (?:.*?\(\) > )?(.*)$", case.findtext("system-out", ""), re.MULTILINE)
    return f"{name} {display_name}"


def result_of(case: ElementTree.Element) -> str:
    for child in case:
        if child.tag in ("failure", "error", "skipped"):
            parts = child.get("type", child.tag), child.get("message")
            return ": ".join(filter(None, parts)).replace("\n", " ")
    return PASSED
