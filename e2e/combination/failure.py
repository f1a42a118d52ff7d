"""The failure of a seed, and waiting with a deadline."""

import time
from collections.abc import Callable

POLL_SECONDS = 0.005


class Failure(Exception):
    """A broken invariant, a difference between the runs, or a set-up that did not succeed."""


def wait_for(obstacle: Callable[[], str | None], seconds: float, interval: float = POLL_SECONDS) -> None:
    """Polls until `obstacle` returns None. At the deadline, its last answer becomes the failure."""
    deadline = time.monotonic() + seconds
    while (reason := obstacle()) is not None:
        if time.monotonic() > deadline:
            raise Failure(f"after {seconds:g} s, {reason}")
        time.sleep(interval)
