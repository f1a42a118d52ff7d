"""Sends random requests, as users with each tag, to brokers with 384 MiB.

No broker may end or fail over, and the core thread may not keep another client waiting for more than 100 ms of its
CPU time. A seed fixes each user's requests, but not their order.
"""

import argparse
import http.client
import random
import resource
import subprocess
import sys
import time
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fuzz_messages import MessageRequests
from fuzz_requests import Request, Requests
from probed import Probed

MEMORY_BYTES = 384 << 20
# Protects the machine. It is larger, because the allocator reserves far more address space than it uses.
ADDRESS_SPACE_BYTES = 1 << 30
MAX_STALL_SECONDS = 0.1
TAGS = ["administrator", "administrator", "policymaker", "monitoring", "management", ""]
# Now and then a user sends the same request this often at once.
BURST = 40
# The stated refusals of a request that has waited too long for its user's share.
BUSY = (b"other large requests are in progress", b"too many requests are in progress")
# An import or preview of a burst can get its turn just before the API's timeout.
LATE = b"no answer within 60 s;"


class Run:
    def __init__(self, cluster: Probed, seconds: float) -> None:
        self._messages = MessageRequests(cluster, "guest")
        self.cluster, self.end = cluster, time.monotonic() + seconds
        self.statuses: Counter[int] = Counter()
        self.failures: list[str] = []
        self.recent: deque[Request] = deque(maxlen=2 * len(TAGS))
        self.longest_stall, self.busy = 0.0, 0
        [core] = cluster.threads("core")
        command = [sys.executable, Path(__file__).with_name("stall_probe.py"), cluster.primary_port(), core, seconds]
        self._probe = subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE)

    def is_running(self) -> bool:
        return time.monotonic() < self.end and not self.failures

    def fail(self, what: str) -> None:
        lines = [f"  {it.method} {it.path[:200]} {it.body[:300]!r}" for it in list(self.recent)]
        self.failures.append("\n".join([what, "the last requests were:", *lines]))
        self._probe.terminate()

    def send(self, user: str, request: Request) -> None:
        try:
            status, answer = self.cluster.send(user, request.method, request.path, request.body, request.content_type)
        except (OSError, http.client.HTTPException) as error:
            # A large body is refused without being read.
            if len(request.body) > 32 << 10 and isinstance(error, ConnectionError):
                self.statuses[0] += 1
                return
            return self.fail(f"{request.method} {request.path[:200]}: {error!r}")
        self.statuses[status] += 1
        is_late_import = LATE in answer and request.path.startswith(("definitions", "understudy/definitions"))
        if status == 503 and (is_late_import or any(reason in answer for reason in BUSY)):
            self.busy += 1
        elif status >= 500 and not request.path.startswith("health"):
            self.fail(f"{request.method} {request.path[:200]}: {status} {answer[:300]!r}")

    def act(self, user: str, seed: int) -> None:
        requests = Requests(seed)
        while self.is_running():
            request = self._messages.next(requests.random) if requests.chance(0.15) else requests.next()
            self.recent.append(request)
            if requests.chance(0.01):
                with ThreadPoolExecutor(BURST) as pool:
                    list(pool.map(self.send, [user] * BURST, [request] * BURST))
            else:
                self.send(user, request)

    def probe(self) -> None:
        for line in self._probe.stdout or ():
            self.longest_stall = float(line)
            if self.longest_stall > MAX_STALL_SECONDS:
                self.fail(f"the core thread kept a client waiting for {self.longest_stall * 1000:.0f} ms")
        if self._probe.wait() and not self.failures:
            self.fail("the stall probe failed")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    cluster = Probed(3, [f"--broker-arg=--memory-limit={MEMORY_BYTES}"])
    with cluster:
        for pid in cluster.pids.values():
            resource.prlimit(pid, resource.RLIMIT_DATA, (ADDRESS_SPACE_BYTES, ADDRESS_SPACE_BYTES))
        users = [f"{tag}{number}" for number, tag in enumerate(TAGS)]
        for user, tag in zip([*users, "probe"], [*TAGS, "monitoring"], strict=True):
            cluster.add_tagged_user(user, tag, by="guest")
        run, pids = Run(cluster, options.seconds), dict(cluster.pids)
        epoch = cluster.must("probe", "GET", "understudy/cluster")["epoch"]
        with ThreadPoolExecutor(len(users) + 1) as pool:
            tasks = [pool.submit(run.act, user, options.seed * 100 + at) for at, user in enumerate(users)]
            for task in [pool.submit(run.probe), *tasks]:
                if error := task.exception():
                    run.fail(repr(error))
        run.failures += cluster.complaints()
        if run.failures:
            sys.exit(run.failures[0] + "\n" + "\n".join(failure.split("\n")[0] for failure in run.failures[1:10]))
        # This needs most of a user's share for uploads, so it fails if reservations have leaked.
        for user in users[:2]:
            status, answer = cluster.send(user, "POST", "definitions", b"{" + b" " * ((10 << 20) - 2) + b"}")
            if status != 204:
                sys.exit(f"an import after the run: {status} {answer[:300]!r}")
        state = cluster.must("probe", "GET", "understudy/cluster")
        running = {node["name"]: int(node.get("os_pid", 0)) for node in cluster.must("probe", "GET", "nodes")}
        if state["epoch"] != epoch or running != pids:
            sys.exit(f"a broker has ended or failed over: {epoch} {pids} became {state['epoch']} {running}")
        if not run.statuses[201] or not run.statuses[400]:
            sys.exit(f"the requests did not reach the handlers: {run.statuses}")
        if cluster.peak_memory_mib() > MEMORY_BYTES >> 20:
            sys.exit(f"a broker has used {cluster.peak_memory_mib()} MiB")
        print(f"{run.statuses.total()} requests, by status: {dict(sorted(run.statuses.items()))}")
        print(f"{run.busy} requests timed out waiting for their user's share")
        print(f"longest stall {run.longest_stall * 1000:.0f} ms, peak memory {cluster.peak_memory_mib()} MiB")


if __name__ == "__main__":
    main()
