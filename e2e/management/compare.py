"""Runs the management suites against RabbitMQ and Understudy, and compares the results with `exceptions.toml`.

The suites hard-code ports and name outside hosts. This program therefore downloads everything first, and then
restarts itself in a network namespace that has only a loopback interface.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NoReturn

import brokers
import runner  # type: ignore[import-not-found]
import sources  # type: ignore[import-not-found]
import suites  # type: ignore[import-not-found]
from api import AMQP_PORT, HOST, HTTP_PORT, ApiError
from management_suites import HERE, SUITES, Results

RABBITMQ_METRICS_PORT = 15692
# The plugins and statistics settings that rabbit-hole's own CI uses, and the Prometheus plugin.
RABBITMQ_PLUGINS = "rabbitmq_management,rabbitmq_shovel_management,rabbitmq_federation_management,rabbitmq_prometheus"
RABBITMQ_SETTINGS = f"""
management.tcp.port = {HTTP_PORT}
prometheus.tcp.port = {RABBITMQ_METRICS_PORT}
collect_statistics_interval = 1000
management.sample_retention_policies.global.minute = 1
management.sample_retention_policies.basic.minute = 1
management.sample_retention_policies.detailed.10 = 1
"""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run", description="Management API suites, on Understudy and RabbitMQ.")
    names = [suite.name for suite in SUITES]
    parser.add_argument("--suite", action="append", choices=names, help="run only this suite; may be repeated")
    parser.add_argument("--only", choices=runner.BOTH, help="run only on Understudy (ours) or RabbitMQ (oracle)")
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def download(chosen: Sequence[Any], only: str | None) -> None:
    if only != "oracle":
        for name in ("understudy", "understudy-broker"):
            binary = Path(os.environ["BIN_DIR"], name)
            if not os.access(binary, os.X_OK):
                sys.exit(f"{binary} is missing: run `make release`, or set BIN_DIR")
    if only != "ours":
        sources.run([brokers.RABBITMQ_CLUSTER, "install"])
    for suite in chosen:
        suite.fetch()


def restart_in_namespace() -> NoReturn:
    unshare = ["unshare", "--net", *([] if os.geteuid() == 0 else ["--user", "--map-root-user"])]
    if subprocess.run([*unshare, "true"]).returncode != 0:
        sys.exit("cannot create a network namespace: run as root, or allow unprivileged user namespaces")
    command = [*unshare, "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    command += [sys.executable, __file__, *sys.argv[1:], "--in-namespace"]
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    os.execvpe(command[0], command, environment)


def require_loopback_only() -> None:
    interfaces = json.loads(subprocess.check_output(["ip", "-json", "link", "show", "up"]))
    names = [interface["ifname"] for interface in interfaces if interface]
    if names != ["lo"]:
        sys.exit(f"the suites must run with loopback only, but these interfaces are up: {names}")


def metrics_addresses(broker: brokers.Understudy | brokers.RabbitMq) -> list[str]:
    if isinstance(broker, brokers.RabbitMq):
        return [f"{HOST}:{RABBITMQ_METRICS_PORT}"]
    return [replica["http"] for replica in broker.brokers]


def compare(chosen: Sequence[Any], only: str | None, directory: str) -> bool:
    """Prints the results, and returns whether all of them were expected."""
    exceptions = tomllib.loads((HERE / "exceptions.toml").read_text())
    os.environ["RABBITMQ_CLUSTER_PLUGINS"] = RABBITMQ_PLUGINS
    oracle = brokers.RabbitMq(RABBITMQ_SETTINGS, AMQP_PORT)
    ours = brokers.Understudy(first_port=AMQP_PORT, management_port=HTTP_PORT)
    # RabbitMQ is first, so that every test it ran can be required of Understudy.
    both: list[Any] = [oracle, ours]
    played = [broker for broker in both if only in (None, broker.name)]
    outcomes: dict[tuple[str, str], Results] = {}
    unexpected: list[str] = []
    for broker in played:
        with broker:
            os.environ["METRICS_ADDRESSES"] = " ".join(metrics_addresses(broker))
            for suite in chosen:
                on_oracle = outcomes.get((suite.name, oracle.name), {})
                expected = runner.Expected(exceptions.get(suite.name, []), broker.name, on_oracle)
                where = f"{suite.name} on {broker.title}"
                try:
                    results = outcomes[suite.name, broker.name] = runner.play(suite, broker, expected, directory)
                except (ApiError, suites.SuiteError) as error:
                    unexpected.append(f"{where} did not run\n    {error}")
                    continue
                unexpected += [f"{where}: {test}\n    {text}" for test, text in expected.surprises(results).items()]
            unexpected += [f"{broker.title} logged an error\n    {line}" for line in broker.complaints()]
    runner.table(chosen, played[::-1], outcomes)
    runner.reasons(chosen, exceptions)
    for text in unexpected:
        print(f"\nUNEXPECTED {text}")
    print(f"\n{len(unexpected)} unexpected results")
    return not unexpected


def main() -> None:
    # Unwinding stops the brokers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by SIGTERM"))
    arguments = parse_arguments()
    chosen = [suite for suite in SUITES if not arguments.suite or suite.name in arguments.suite]
    try:
        if not arguments.in_namespace:
            download(chosen, arguments.only)
            restart_in_namespace()
        require_loopback_only()
        with tempfile.TemporaryDirectory(prefix="understudy-management-") as directory:
            sys.exit(0 if compare(chosen, arguments.only, directory) else 1)
    except (brokers.BrokerError, sources.SourceError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
