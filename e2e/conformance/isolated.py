"""Runs a suite of RabbitMQ's own AMQP 1.0 clients, with brokers that are configured from its `.ci` directory.

These suites dial fixed ports and other host names, so each runs with its own brokers in a network namespace that has
only loopback.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import brokers
import sources
import suites

# This module has no type annotations.
fetching: Any = sources

AMQP_PORT, TLS_PORT, HTTP_PORT = 5672, 5671, 15672
# The suite's file for each one that `understudy dev --tls` would generate.
CERTIFICATES = {
    "ca.crt": "ca_certificate.pem",
    "tls.crt": "server_localhost_certificate.pem",
    "tls.key": "server_localhost_key.pem",
    "client.crt": "client_localhost_certificate.pem",
    "client.key": "client_localhost_key.pem",
}


@dataclass
class Setup:
    """The suites that share one pair of brokers, and the configuration that they expect."""

    suites: list[suites.Suite]
    ci_directory: Callable[[], Path]
    # The field of a client certificate that names the user, as a value of `--amqps-login-from`.
    login_from: str
    # Creates the users and virtual hosts that the suites expect of a running broker.
    provision: Callable[["Understudy | RabbitMq"], None]


def run_in_namespace(chosen: Sequence[suites.Suite], options: Sequence[str], needs_rabbitmq: bool) -> int:
    """Downloads everything, runs runner.py for suites of one setup in a new namespace, and returns its exit status."""
    for suite in chosen:
        suite.fetch()
    if needs_rabbitmq:
        fetching.run([brokers.RABBITMQ_CLUSTER, "install"])
    command = ["unshare", "--net", *([] if os.geteuid() == 0 else ["--user", "--map-root-user"])]
    command += ["sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    command += [sys.executable, str(Path(__file__).with_name("runner.py")), *options]
    command += [f"--in-namespace={suite.name}" for suite in chosen]
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    with subprocess.Popen(command, env=environment) as process:
        try:
            return process.wait()
        finally:
            process.terminate()


def brokers_for(setup: Setup, gateway: bool) -> tuple["RabbitMq", "Understudy"]:
    """Exits unless loopback is the only interface."""
    interfaces = json.loads(subprocess.check_output(["ip", "-json", "link", "show", "up"]))
    if (names := [it["ifname"] for it in interfaces if it]) != ["lo"]:
        sys.exit(f"{setup.suites[0].name} must run with loopback only, but these interfaces are up: {names}")
    return RabbitMq(setup), Understudy(setup, gateway)


class Understudy(brokers.Understudy):
    """It has no token keys, because it does not accept the suites' HS256."""

    def __init__(self, setup: Setup, gateway: bool) -> None:
        self._setup = setup
        # The TLS ports are consecutive and must end below the AMQP ports, so the suite reaches the last broker's.
        options = [f"--tls={TLS_PORT - brokers.REPLICAS + 1}", f"--broker-arg=--amqps-login-from={setup.login_from}"]
        super().__init__(options, gateway=gateway, first_port=AMQP_PORT, management_port=HTTP_PORT)

    def prepare_home(self) -> None:
        certificates = Path(self.brokers_directory, "amqps")
        certificates.mkdir(parents=True)
        for name, file in CERTIFICATES.items():
            shutil.copy(self._setup.ci_directory() / "certs" / file, certificates / name)
        # Without this file, the supervisor would replace the certificates.
        (certificates / "expires").write_text(str(2**40))

    def configure(self) -> None:
        self._setup.provision(self)


class RabbitMq(brokers.RabbitMq):
    def __init__(self, setup: Setup) -> None:
        self._setup = setup
        directory = setup.ci_directory()
        lines = (directory / "ubuntu/rabbitmq.conf").read_text().splitlines()
        settings = "\n".join(line for line in lines if not line.startswith("log."))
        settings = settings.replace("/etc/rabbitmq/certs", str(directory / "certs"))
        settings = settings.replace("/etc/rabbitmq", str(directory / "ubuntu"))
        plugins = (directory / "ubuntu/enabled_plugins").read_text().strip("[].\n")
        # The Go suite waits only 5 s for a connection to be listed.
        super().__init__(f"{settings}\ncollect_statistics_interval = 500", AMQP_PORT, plugins=plugins)

    def configure(self) -> None:
        # This file has the token key, which rabbitmq.conf cannot express.
        file = self._setup.ci_directory() / "ubuntu/advanced.config"
        self.administer("eval", f'{{ok, [Config]}} = file:consult("{file}"), application:set_env(Config).')
        self._setup.provision(self)
