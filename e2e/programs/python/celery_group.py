"""Celery at its defaults on a group, behind the gateway.

With the argument `spread`, the virtual host is spread, each set has a worker, and each set's primary is killed in turn.
With `moves`, it is an ordinary one that moves ten times. By default Celery uses no confirms and acknowledges a task
before it runs, so it cannot repair anything that the brokers lose.
"""

import base64
import contextlib
import http.client
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from celery.result import AsyncResult
from celery_defaults import EXECUTIONS, HOLD, app, ready_file, square
from program import DIRECTORY, KILLS, MANAGEMENT, PATIENCE_SECONDS, done, kill_primary, log, same, wait_for

WORKERS = [f"worker-{number}@programs" for number in range(3)]
MOVES = 10
# 50 tasks per second keep five of the six worker processes busy.
SEND_INTERVAL_SECONDS = 0.02
# The tasks that must finish before, between and after the disruptions.
TASKS_PER_PHASE = 40
# The remaining results count as lost once none has arrived for this long.
RESULT_SECONDS = 20


@dataclass(frozen=True)
class Execution:
    task: int
    worker: str
    ended: float


@dataclass(frozen=True)
class Disruption:
    name: str
    began: float
    ended: float


def executions() -> list[Execution]:
    lines = EXECUTIONS.read_text().split("\n")[:-1] if EXECUTIONS.exists() else []
    return [Execution(int(task), worker, float(ended)) for task, worker, ended in map(str.split, lines)]


def request(method: str, path: str, body: object = None) -> Any:
    headers = {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
    with contextlib.closing(http.client.HTTPConnection(MANAGEMENT, timeout=PATIENCE_SECONDS)) as connection:
        connection.request(method, f"/api/{path}", None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        answer = response.read().decode()
    if response.status >= 300:
        error = ConnectionError if response.status == 503 else RuntimeError
        raise error(f"{method} {path} was answered with {response.status}: {answer}")
    return json.loads(answer or "null")


def set_names() -> list[str]:
    return [it["name"] for it in request("GET", "understudy/group")["sets"]]


def placement() -> dict[str, Any]:
    return next(it for it in request("GET", "understudy/group")["vhosts"] if it["name"] == "/")


def kill(name: str) -> str:
    """Returns when the set has a new primary and all its replicas are in sync."""
    path = f"understudy/cluster?set={name}"
    before = request("GET", path)

    def has_recovered() -> bool:
        try:
            status = request("GET", path)
        except ConnectionError:
            return False
        return status["epoch"] > before["epoch"] and all(it["in_sync"] for it in status["replicas"])

    kill_primary(name)
    wait_for(has_recovered, f"a new primary of {name}")
    return f"the kill of {before['primary']} in {name}"


def move(number: int) -> str:
    """Returns when another set owns the virtual host."""
    target = next(name for name in set_names() if name != placement()["set"])
    request("POST", "understudy/group/vhosts/%2F/move", {"to": target})
    wait_for(lambda: (it := placement())["set"] == target and not it["move"], f"move {number}, to {target}")
    return f"move {number}, to {target}"


def occupy_workers() -> None:
    """Holds tasks until every worker has one, so that in a spread virtual host some must cross sets."""
    HOLD.mkdir()
    wait_for(lambda: len(os.listdir(HOLD)) == len(WORKERS), lambda: f"tasks for other workers than {os.listdir(HOLD)}")


def release_workers() -> None:
    HOLD.rename(HOLD.with_name(f"released-{time.monotonic()}"))


def disrupt(actions: list[Callable[[], str]]) -> list[Disruption]:
    """Each action starts just after a backlog was released, however slow the caller is."""

    def await_progress() -> None:
        goal = len(executions()) + TASKS_PER_PHASE
        wait_for(lambda: len(executions()) >= goal, f"{TASKS_PER_PHASE} more tasks after {disruptions}")

    disruptions: list[Disruption] = []
    for action in actions:
        await_progress()
        occupy_workers()
        began = time.monotonic()
        release_workers()
        disruptions.append(Disruption(action(), began, time.monotonic()))
        log(str(disruptions[-1]))
    await_progress()
    occupy_workers()
    release_workers()
    return disruptions


class Caller:
    """Sends tasks at a steady rate, and reads their results meanwhile."""

    def __init__(self) -> None:
        # When each task was sent, by its number.
        self.sent: list[float] = []
        self.results: dict[int, object] = {}

    def send_until(self, is_done: Callable[[], bool]) -> None:
        while not is_done():
            number = len(self.sent)
            self.sent.append(time.monotonic())
            square.delay(number).then(partial(self._note_result, number))
            due = time.monotonic() + SEND_INTERVAL_SECONDS
            while (left := due - time.monotonic()) > 0:
                self._read(left)

    def read_remaining(self) -> None:
        while len(self.results) < len(self.sent) and self._read(RESULT_SECONDS):
            pass

    def _read(self, seconds: float) -> bool:
        """Unlike `AsyncResult.get`, this keeps to a timeout below one second."""
        try:
            app.backend.result_consumer.drain_events(timeout=seconds)
        except TimeoutError:
            return False
        return True

    def _note_result(self, number: int, result: AsyncResult) -> None:
        self.results[number] = result.result


def log_of(worker: str) -> Path:
    return Path(DIRECTORY, f"{worker}.log")


def start_worker(name: str, stack: contextlib.ExitStack) -> None:
    """The default concurrency would depend on the machine."""
    log(f"starting {name}")
    command = [sys.executable, "-m", "celery", "-A", "celery_defaults", "worker", "-n", name, "--concurrency", "2"]
    with log_of(name).open("w") as output:
        environment = {**os.environ, "C_FORCE_ROOT": "1"}
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment)
    stack.callback(lambda: print(log_of(name).read_text(), file=sys.stderr))
    stack.callback(process.kill)
    wait_for(lambda: ready_file(name).exists() or process.poll() is not None, f"the start of {name}")
    if process.poll() is not None:
        raise RuntimeError(f"{name} exited with status {process.returncode}")


def steer_next_connection(after: str) -> None:
    """The gateway takes the sets in turn, so this opens connections until one has reached the set `after`."""

    def reaches_set() -> bool:
        name = f"probe {time.monotonic()}"
        with app.connection(transport_options={"client_properties": {"connection_name": name}}) as connection:
            connection.connect()
            rows = request("GET", "connections")
            return [it["set"] for it in rows if it["client_properties"].get("connection_name") == name] == [after]

    wait_for(reaches_set, f"a connection to {after}")


def check_sets(scene: str) -> None:
    """With one worker on each set, two of them are on another set than any connection of the caller."""
    consumers = {it["set"]: it["consumers"] for it in request("GET", "queues/%2F/celery")["fragments"]}
    same(scene, "each set has one worker", consumers, dict.fromkeys(set_names(), 1), str(consumers))


def check_remote_control(scene: str, tasks: int) -> None:
    """Each question is asked once. The limit ends the wait as soon as all workers have answered."""
    log(f"remote control {scene} the tasks")
    options = {"timeout": RESULT_SECONDS, "limit": len(WORKERS)}
    pongs = sorted(app.control.ping(**options), key=list)
    same(scene, "every worker answers a ping", pongs, [{name: {"ok": "pong"}} for name in WORKERS])
    statistics = app.control.inspect(**options).stats() or {}
    same(scene, "every worker answers an inspection", sorted(statistics), WORKERS)
    same(scene, "the workers count every task", sum(it["total"].get("square", 0) for it in statistics.values()), tasks)


def check_tasks(caller: Caller, disruptions: list[Disruption]) -> None:
    ran, numbers = executions(), range(len(caller.sent))
    times = Counter(it.task for it in ran)
    same("tasks", "none is lost", [it for it in numbers if not times[it]], [], f"{len(numbers)} tasks")
    same("tasks", "none runs twice", [it for it in numbers if times[it] > 1], [])
    same("tasks", "every result arrives", [it for it in numbers if caller.results.get(it) != it * it], [])
    reconnected = [name for name in WORKERS if "Connection to broker lost" in log_of(name).read_text()]
    same("tasks", "no worker loses its connection", reconnected, [])
    last = disruptions[-1].ended if disruptions else 0
    shares = Counter(it.worker for it in ran if it.ended > last)
    same("tasks", "every worker still runs some at the end", sorted(shares), WORKERS, str(dict(shares)))
    for it in disruptions:
        in_flight = Counter(run.worker for run in ran if caller.sent[run.task] < it.began < run.ended)
        meanwhile = sum(it.began < sent < it.ended for sent in caller.sent)
        detail = f"{in_flight.total()} in flight, {meanwhile} sent meanwhile"
        same("disruptions", f"every worker has tasks at {it.name}", sorted(in_flight), WORKERS, detail)


def main() -> None:
    # RabbitMQ has no sets, so there the program only checks itself.
    is_spread = sys.argv[1] == "spread" and MANAGEMENT is not None
    actions: list[Callable[[], str]] = []
    if is_spread:
        request("POST", "understudy/group/vhosts/%2F/spread")
    if KILLS and is_spread:
        actions = [partial(kill, name) for name in set_names()]
    elif KILLS:
        actions = [partial(move, number + 1) for number in range(MOVES)]
    with contextlib.ExitStack() as stack:
        for number, name in enumerate(WORKERS):
            if is_spread:
                steer_next_connection(after=set_names()[number - 1])
            start_worker(name, stack)
        if is_spread:
            check_sets("before")
        check_remote_control("before", 0)
        log("sending tasks")
        caller = Caller()
        disruptions = ThreadPoolExecutor(1).submit(disrupt, actions)
        caller.send_until(disruptions.done)
        log("reading the remaining results")
        caller.read_remaining()
        check_tasks(caller, disruptions.result())
        check_remote_control("after", len(caller.sent))
        if is_spread:
            check_sets("after")
    log("done")
    done()


if __name__ == "__main__":
    main()
