"""Runs each framework through each scenario of java/Scenarios.java, in a JVM of its own, and causes the faults."""

import argparse
import contextlib
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from systems import (
    QUEUE_LIMIT,
    ArtemisPairSystem,
    ArtemisSystem,
    QuotaSystem,
    SmallMemorySystem,
    System,
    UnderstudySystem,
)

SYSTEMS: dict[str, list[type[System]]] = {
    "understudy": [UnderstudySystem, SmallMemorySystem, QuotaSystem],
    "artemis": [ArtemisSystem, ArtemisPairSystem],
}
FRAMEWORKS = ["spring-pooled", "spring-caching", "camel-temporary", "camel-named", "atomikos", "smallrye"]
SCENARIOS = ["backlog", "full", "alarm", "memory", "quota", "failover"]
# Every wait in a scenario has a shorter deadline. This one is for a framework that hangs elsewhere.
RUN_SECONDS = 600
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]


def decides_status(broker: str, framework: str, scenario: str) -> bool:
    """The other cases are run and printed, but their result depends on the timing in Artemis and its clients."""
    # After Artemis has refused a receipt, Spring sometimes stalls or gets a duplicate, with either connection factory.
    is_unreliable = scenario == "failover" or (scenario == "full" and framework.startswith("spring"))
    return broker != "artemis" or not is_unreliable


def batches(
    broker: str, frameworks: list[str], scenarios: list[str]
) -> Iterator[tuple[type[System], list[tuple[str, str]]]]:
    """Yields each system to start, with the frameworks and scenarios to run on it."""
    for kind in SYSTEMS[broker]:
        cases = [(framework, each) for framework in frameworks for each in scenarios if each in kind.scenarios]
        if not kind.is_reusable:
            yield from ((kind, [case]) for case in cases)
        elif cases:
            yield kind, cases


def run(system: System, broker: str, framework: str, scenario: str, directory: Path) -> tuple[bool, str]:
    """Returns whether the scenario has passed, and its counts or its failure."""
    faults = {
        "raise-alarm": system.raise_alarm,
        "end-alarm": system.end_alarm,
        "await-block": system.await_block,
        "require-block": system.require_block,
        "kill-primary": system.kill_primary,
    }
    command = [*JAVA, "frameworks.Scenarios", broker, system.address, framework, scenario, str(QUEUE_LIMIT)]
    verdict, detail = "failed", "the application gave no result"
    directory.mkdir()
    with (
        (directory / "application.log").open("w") as log,
        subprocess.Popen(
            command, cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
        ) as process,
    ):
        watchdog = threading.Timer(RUN_SECONDS, process.kill)
        watchdog.start()
        try:
            for line in process.stdout or ():
                word, _, rest = line.strip().partition(" ")
                if word in ("passed", "failed"):
                    verdict, detail = word, rest
                    break
                faults[word]()
                print("done", file=process.stdin, flush=True)
        finally:
            watchdog.cancel()
            process.kill()
    if problems := system.recover():
        return False, "; ".join([detail, *problems])
    return verdict == "passed", detail


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, choices in ("brokers", list(SYSTEMS)), ("frameworks", FRAMEWORKS), ("scenarios", SCENARIOS):
        parser.add_argument(f"--{name}", nargs="+", choices=choices, default=choices, help="default: all")
    options = parser.parse_args()
    # The brokers are stopped on the way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    logs = Path(tempfile.mkdtemp(prefix="understudy-frameworks-"))
    results: list[bool] = []
    has_failed = False
    for broker in options.brokers:
        for kind, cases in batches(broker, options.frameworks, options.scenarios):
            with contextlib.ExitStack() as stack:
                system = kind(stack)
                for framework, scenario in cases:
                    started, directory = time.monotonic(), logs / f"{len(results)}-{broker}-{framework}-{scenario}"
                    has_passed, detail = run(system, broker, framework, scenario, directory)
                    results.append(has_passed)
                    has_failed |= not has_passed and decides_status(broker, framework, scenario)
                    verdict, seconds = "passed" if has_passed else "FAILED", time.monotonic() - started
                    print(f"{system.title:<16}{framework:<17}{scenario:<10}{verdict}{seconds:>5.0f} s  {detail}")
    print(f"{results.count(True)} of {len(results)} passed")
    if results and all(results):
        shutil.rmtree(logs)
    else:
        print(f"the applications' logs are in {logs}")
    sys.exit(has_failed or not results)


if __name__ == "__main__":
    main()
