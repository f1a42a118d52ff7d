"""The `--gateway` and `--kill-every` options of the behaviour and conformance suites, and their list of exceptions."""

import argparse
import math
import sys
import tomllib
from pathlib import Path

import brokers

EXCEPTIONS = Path(__file__).with_name("gateway-exceptions.toml")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--gateway", action="store_true", help="connect through the gateway; implies --only ours")
    parser.add_argument(
        "--kill-every", type=float, metavar="SECONDS", help="with --gateway: kill the primary at this interval"
    )


class GatewayMode:
    """Without `--gateway` it excuses nothing and checks nothing."""

    def __init__(self, parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
        """Validates the options, and sets `arguments.only` if `--gateway` is given."""
        self._gateway: bool = arguments.gateway
        self._kill_every: float | None = arguments.kill_every
        if self._kill_every is not None and not self._gateway:
            parser.error("--kill-every requires --gateway: without it, every kill closes the tests' connections")
        if self._kill_every is not None and not 0 < self._kill_every < math.inf:
            parser.error("--kill-every must be a positive number of seconds")
        if self._gateway and arguments.only == "oracle":
            parser.error("--gateway applies only to Understudy: remove --only oracle")
        if self._gateway:
            arguments.only = "ours"
        self._kills = 0
        self._exceptions: dict[tuple[str, str], dict[str, str]] = {}
        for suite, entries in tomllib.loads(EXCEPTIONS.read_text()).items():
            for entry in entries:
                complete = all(entry.get(key) for key in ("tests", "failure", "reason"))
                if not complete or entry.get("when") not in ("gateway", "kills"):
                    sys.exit(f"{EXCEPTIONS.name}: an entry needs `when`, `tests`, `failure` and `reason`: {entry}")
                if self._gateway if entry["when"] == "gateway" else self._kill_every:
                    self._exceptions |= {(suite, test): entry for test in entry["tests"]}

    def excuse(self, suite: str, test: str, failure: str) -> str | None:
        """Returns the reason if this failure is a listed exception."""
        entry = self._exceptions.get((suite, test))
        return entry["reason"] if entry and entry["failure"] in failure else None

    def stale(self, suite: str, existing: set[str], passed: set[str]) -> dict[str, str]:
        """Returns the exceptions that no longer apply, each with a message. Prints those that may pass and did."""
        found = {}
        for (listed, test), entry in self._exceptions.items():
            if listed != suite:
                continue
            if test not in existing:
                found[test] = f"is listed in {EXCEPTIONS.name}, and there is no such test"
            elif test in passed and entry.get("may_pass"):
                print(f"{suite}: unused exception, which depends on {entry['may_pass']}: {test}", flush=True)
            elif test in passed:
                found[test] = f"passed, and is listed in {EXCEPTIONS.name}: remove the entry"
        return found

    def finish(self, broker: brokers.Understudy) -> None:
        """Call this before leaving a broker. Raises BrokerError if the kills failed or an error was logged."""
        if not self._gateway:
            return
        broker.stop_killing()
        self._kills += broker.kills
        if complaints := broker.complaints():
            raise brokers.BrokerError("errors in the logs:\n" + "\n".join(complaints))

    def report_kills(self) -> None:
        """Exits if kills were requested and none happened."""
        if self._kill_every and not self._kills:
            sys.exit("the tests ended before the first kill: select more tests, or lower --kill-every")
        if self._kill_every:
            print(f"\nthe primary was killed {self._kills} times", flush=True)
