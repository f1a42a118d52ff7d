"""Real Symfony Messenger without retries: messages that wait through a switchover or a failover are all handled.

Messenger treats a message that is flagged as redelivered as a failed attempt, and without retries it drops it.
"""

import os
import subprocess
from collections.abc import Callable

from program import ADDRESSES, done, kill_primary, log, same, switch_over, wait_for

SCRIPT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "php", "messenger.php")
MESSAGES = 100


def messenger(queue: str, *words: str) -> list[str]:
    """The lines that the PHP script prints."""
    dsn = f"amqp://guest:guest@{ADDRESSES[0]}/%2f/{queue}"
    result = subprocess.run(["php", SCRIPT, dsn, *words], capture_output=True, text=True, timeout=60)
    if result.returncode != 0:
        raise ConnectionError(result.stdout + result.stderr)
    return result.stdout.splitlines()


def is_served(queue: str) -> bool:
    try:
        return bool(messenger(queue, "count"))
    except ConnectionError as error:
        log(f"no primary yet: {error}")
        return False


def wait_through(scene: str, change_primary: Callable[[], None]) -> None:
    messenger(scene, "send", scene, str(MESSAGES))
    change_primary()
    wait_for(lambda: is_served(scene), "the next primary")
    outcomes = messenger(scene, "work")
    same(scene, "no message fails", sum(line.startswith("failed") for line in outcomes), 0)
    same(scene, "all are handled in order", outcomes, [f"handled {scene}/{number}" for number in range(MESSAGES)])


wait_through("switchover", switch_over)
wait_through("failover", kill_primary)
done()
