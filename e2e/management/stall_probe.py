"""Measures a core thread's CPU time during round trips that need no commit, and prints each new maximum in seconds.

Usage: stall_probe.py AMQP_PORT THREAD_DIRECTORY SECONDS

Any delay of the probe counts as a stall, so it has its own process and, if permitted, a high priority.
"""

import contextlib
import os
import sys
import time
from pathlib import Path

from probed import PASSWORD, TIMEOUT_SECONDS, cpu_seconds, wire


def main() -> None:
    port, core, end = int(sys.argv[1]), Path(sys.argv[2]), time.monotonic() + float(sys.argv[3])
    with contextlib.suppress(PermissionError):
        os.nice(-19)
    channel = wire.Connection(port, end + TIMEOUT_SECONDS, user="probe", password=PASSWORD).channel()
    longest = 0.0
    while time.monotonic() < end:
        before = cpu_seconds(core)
        channel.call("basic.qos", prefetch_count=1)
        stall = cpu_seconds(core) - before
        if stall > longest:
            longest = stall
            print(longest, flush=True)
        time.sleep(0.002)


if __name__ == "__main__":
    main()
