"""Celery 5.5.3 on quorum queues: tasks that retry several times with a countdown, through a switchover and a failover.

This release publishes a retry with the `x-death` header that it received, so each retry passes the same delay queues
again and looks like a dead-letter cycle. The worker imports this module for its application.
"""

import os
import signal
import subprocess
import sys

import celery
import celery.signals
from program import ADDRESSES, DIRECTORY, check, done, kill_primary, same, switch_over, wait_for

TASKS, RETRIES = 12, 5
# Three seconds take two delay queues, of two seconds and of one.
COUNTDOWN_SECONDS = 3
ATTEMPTS = os.path.join(DIRECTORY, "attempts")
READY = os.path.join(DIRECTORY, "ready")

app = celery.Celery("retries")
app.conf.update(
    broker_url=";".join(f"amqp://guest:guest@{address}//" for address in ADDRESSES),
    broker_transport_options={"confirm_publish": True},
    broker_connection_retry_on_startup=True,
    broker_connection_max_retries=None,
    task_acks_late=True,
    task_publish_retry_policy={"max_retries": 60, "interval_start": 0.1, "interval_step": 0.1, "interval_max": 0.5},
    task_default_queue_type="quorum",
    # Native delayed delivery does not support direct exchanges.
    task_default_exchange="celery",
    task_default_exchange_type="topic",
)


@celery.signals.worker_ready.connect
def note_ready(**_: object) -> None:
    os.makedirs(READY, exist_ok=True)


@app.task(bind=True, name="stubborn", max_retries=RETRIES)
def stubborn(self: celery.Task, number: int) -> None:
    deaths = len((self.request.headers or {}).get("x-death", []))
    with open(ATTEMPTS, "a") as file:
        file.write(f"{number} {self.request.retries} {deaths}\n")
    if self.request.retries < RETRIES:
        raise self.retry(countdown=COUNTDOWN_SECONDS)


def attempts() -> list[tuple[int, ...]]:
    """For each execution: the task, its retries so far, and the entries in its `x-death` header."""
    with open(ATTEMPTS, "a+") as file:
        file.seek(0)
        return [tuple(map(int, line.split())) for line in file if line.endswith("\n")]


def await_retry(scene: str, retry: int) -> None:
    def missing() -> list[int]:
        return sorted(set(range(TASKS)) - {task for task, retries, _ in attempts() if retries == retry})

    wait_for(lambda: not missing(), lambda: f"retry {retry} of tasks {missing()}")
    check(scene, f"every task reaches retry {retry}", True)


def main() -> None:
    same("retries", "Celery's version", celery.__version__, "5.5.3")
    options = ["--pool", "solo", "--loglevel", "info", "--without-mingle", "--without-gossip"]
    worker = subprocess.Popen(
        [sys.executable, "-m", "celery", "-A", "celery_retries", "worker", *options],
        stdin=subprocess.DEVNULL,
        stdout=sys.stderr,
        env={**os.environ, "C_FORCE_ROOT": "1"},
    )
    try:
        wait_for(lambda: os.path.exists(READY), "the worker")
        for number in range(TASKS):
            stubborn.delay(number)
        await_retry("retries", 1)
        switch_over()
        await_retry("switchover", 3)
        kill_primary()
        await_retry("failover", RETRIES)
        delayed = all(deaths >= 2 for _, retries, deaths in attempts() if retries > 0)
        check("retries", "each passed two delay queues", delayed)
    finally:
        worker.send_signal(signal.SIGKILL)
        worker.wait()
    done()


if __name__ == "__main__":
    main()
