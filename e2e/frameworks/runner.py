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
from pathlib import Path

from systems import QUEUE_LIMIT, ArtemisSystem, System, UnderstudySystem

SYSTEMS = {"understudy": UnderstudySystem, "artemis": ArtemisSystem}
FRAMEWORKS = ["spring-pooled", "spring-caching", "camel-temporary", "camel-named", "atomikos", "smallrye"]
SCENARIOS = ["backlog", "full", "alarm", "failover"]
# Artemis' refusal of a receipt makes Spring replace the shared connection, and a send in progress then
# sometimes never returns. This case is run and printed, but does not decide the exit status.
UNRELIABLE = ("artemis", "spring-caching", "full")
# Every wait in a scenario has a shorter deadline. This one is for a framework that hangs elsewhere.
RUN_SECONDS = 600
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]


def run(system: System, broker: str, framework: str, scenario: str, directory: Path) -> tuple[bool, str]:
    """Returns whether the scenario has passed, and its counts or its failure."""
    faults = {"raise-alarm": system.raise_alarm, "end-alarm": system.end_alarm, "kill-primary": system.kill_primary}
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
        scenarios = [each for each in options.scenarios if (broker, each) != ("artemis", "failover")]
        with contextlib.ExitStack() as stack:
            system = SYSTEMS[broker](stack)
            for framework in options.frameworks:
                for scenario in scenarios:
                    started, directory = time.monotonic(), logs / f"{len(results)}-{broker}-{framework}-{scenario}"
                    has_passed, detail = run(system, broker, framework, scenario, directory)
                    results.append(has_passed)
                    has_failed |= not has_passed and (broker, framework, scenario) != UNRELIABLE
                    verdict, seconds = "passed" if has_passed else "FAILED", time.monotonic() - started
                    print(f"{system.title:<16}{framework:<17}{scenario:<10}{verdict}{seconds:>5.0f} s  {detail}")
    print(f"{results.count(True)} of {len(results)} passed")
    if has_failed or not results:
        sys.exit(f"the applications' logs are in {logs}")
    shutil.rmtree(logs)


if __name__ == "__main__":
    main()
