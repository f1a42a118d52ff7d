"""Starts three brokers and the clients, kills the primary once every client is at work, and counts the steps.

A client is a process that prints one JSON object a line: {"step", "ok", "detail"} at the end of each step, and {"live": true}
once it publishes and consumes and may lose its broker. This file knows no AMQP.
"""

import json
import os
import queue
import signal
import subprocess
import sys
import tempfile
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

import brokers

HERE = os.path.dirname(os.path.abspath(__file__))
CACHE = os.path.join(os.environ["UNDERSTUDY_CACHE"], "clients")

# Messages of a round; so many that a prefetch of 10 turns over a few times.
ROUND = 50
# Messages confirmed before the kill and consumed after it.
LEFT = 25
# Bytes of the reply: several frames at every client's frame_max.
REPLY_BYTES = 300_000
# A side has resumed after so many messages.
RESUME = 20
# How long a client waits for any one thing; a failover takes a fraction of a second.
PATIENCE_SECONDS = 40
# The whole scene, so that a client that hangs cannot hold a CI run.
SCENE_SECONDS = 140

ORDINARY = ["round", "relay", "leave", "resume", "kept", "round again"]


def python(script):
    return [sys.executable, os.path.join(HERE, "python", script)]


CLIENTS = {
    "pika": (python("pika_client.py"), ORDINARY),
    # The same over TLS, without a password: the certificate says who it is.
    "pika-tls": (python("pika_client.py"), ORDINARY),
    "aio-pika": (
        python("aio_pika_client.py"),
        ["round", "relay", "leave", "robust", "resume", "robust again", "kept", "round again"],
    ),
    "kombu": (python("kombu_client.py"), ORDINARY),
    "celery": (python("celery_client.py"), ["task", "ping", "task again", "ping again"]),
    "amqplib": (["node", os.path.join(HERE, "node", "client.js")], ORDINARY),
    "amqp091-go": ([os.path.join(CACHE, "amqp091-go-client")], ORDINARY),
}


@dataclass
class Client:
    name: str
    steps: list
    process: subprocess.Popen
    log: str
    results: dict = field(default_factory=dict)
    live: bool = False
    ended: bool = False


class SceneError(Exception):
    pass


class Scene:
    """What the clients print comes into one inbox, from one reader thread for each."""

    def __init__(self, directory):
        self.directory = directory
        self.inbox = queue.Queue()
        self.deadline = time.monotonic() + SCENE_SECONDS
        self.clients = []
        self.cluster = brokers.Understudy(["--tls=0"], home=Path(directory))

    def read(self, client):
        for line in client.process.stdout:
            self.inbox.put((client, line))
        self.inbox.put((client, None))

    def wait(self, condition, what):
        while not condition():
            try:
                client, line = self.inbox.get(timeout=max(0, self.deadline - time.monotonic()))
            except queue.Empty:
                raise SceneError(f"not within {SCENE_SECONDS} s: {what}") from None
            client_line(client, line)
            # Raises an error if the supervisor has exited.
            self.cluster.read_events()

    def start_client(self, name):
        command, steps = CLIENTS[name]
        primary_first = sorted(self.cluster.brokers, key=lambda broker: broker["name"] != self.cluster.primary)
        tls = name.endswith("-tls")
        addresses = [broker["amqps" if tls else "amqp"] for broker in primary_first]
        scene = {
            "name": name,
            "certificates": os.path.join(self.cluster.brokers_directory, "amqps") if tls else None,
            "addresses": addresses,
            "backup": addresses[1],
            "round": ROUND,
            "left": LEFT,
            "reply_bytes": REPLY_BYTES,
            "resume": RESUME,
            "patience_seconds": PATIENCE_SECONDS,
        }
        environment = {
            **os.environ,
            "UNDERSTUDY_SCENE": json.dumps(scene),
            "NODE_PATH": os.path.join(CACHE, "node", "node_modules"),
            "PYTHONPATH": os.path.join(HERE, "python"),
        }
        log, pipe = os.path.join(self.directory, name + ".log"), subprocess.PIPE
        with open(log, "wb") as stderr:
            options = {"env": environment, "cwd": self.directory, "text": True, "start_new_session": True}
            process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=stderr, **options)
        self.clients.append(Client(name, steps, process, log))
        threading.Thread(target=self.read, args=self.clients[-1:], daemon=True).start()

    def announce_kill(self):
        for client in self.clients:
            if client.live and not client.ended:
                try:
                    client.process.stdin.write("killed\n")
                    client.process.stdin.flush()
                except BrokenPipeError:
                    pass  # It ended meanwhile; its missing steps are counted.

    def play(self, names):
        with self.cluster as cluster:
            say("brokers", "ready", "ok", f"primary {cluster.primary}")
            try:
                for name in names:
                    self.start_client(name)
                self.wait(lambda: all(client.live or client.ended for client in self.clients), "every client at work")
                victim = cluster.kill_primary()
                self.announce_kill()
                say("brokers", "kill -9", "ok", victim)
                cluster.await_report("another primary", lambda: cluster.primary != victim)
                say("brokers", "failover", "ok", f"primary {cluster.primary}")
                self.wait(lambda: all(client.ended for client in self.clients), "the end of every client")
            finally:
                for client in self.clients:
                    brokers.terminate(client.process)


def client_line(client, line):
    if line is None:
        client.ended = True
        return
    try:
        report = json.loads(line)
    except ValueError:
        print(f"{client.name}: {line}", end="", file=sys.stderr)
        return
    if report.get("live"):
        client.live = True
        return
    client.results[report["step"]] = report["ok"]
    say(client.name, report["step"], "ok" if report["ok"] else "FAILED", report["detail"])


def say(who, step, result, detail):
    print(f"{who:<11} {step:<13} {result:<7} {detail}".rstrip(), flush=True)


def tail(path, lines=25):
    with open(path, errors="replace") as log:
        return "".join(log.readlines()[-lines:])


def count(clients):
    """Steps passed and failed; one that never came has failed."""
    passed = failed = 0
    for client in clients:
        for step in client.steps:
            if client.results.get(step):
                passed += 1
                continue
            failed += 1
            if step not in client.results:
                say(client.name, step, "FAILED", "did not come")
        if not all(client.results.get(step) for step in client.steps):
            print(f"--- the end of what {client.name} wrote to its stderr\n{tail(client.log)}---", file=sys.stderr)
    return passed, failed


def main():
    # So that an end from outside takes the brokers along.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    names = sys.argv[1:] or list(CLIENTS)
    unknown = [name for name in names if name not in CLIENTS]
    if unknown:
        sys.exit(f"no client {', '.join(unknown)}; there are {', '.join(CLIENTS)}")
    with tempfile.TemporaryDirectory(prefix="understudy-clients-") as directory:
        scene = Scene(directory)
        broken = 0
        try:
            scene.play(names)
        except (SceneError, brokers.BrokerError) as error:
            broken = 1
            say("scene", "", "FAILED", str(error))
        passed, failed = count(scene.clients)
        failed += broken
        if broken and scene.cluster.brokers:
            print(f"--- the end of what the brokers' supervisor wrote\n{tail(scene.cluster.log)}---", file=sys.stderr)
    print(f"{passed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


main()
