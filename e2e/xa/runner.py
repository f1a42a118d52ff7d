"""Kills processes during transfers between PostgreSQL and two queues, and audits them after Narayana has recovered."""

import argparse
import contextlib
import itertools
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from audit import RESOURCES, transfers_in
from lib.process import Failure, await_that
from processes import require_success
from system import IN_DOUBT, VICTIMS, System

ENDINGS = ("commit", "veto", "abort")
OPERATIONS = ("start", "end", "prepare", "commit", "rollback")
# The load around each random kill.
WORKERS, TRANSFERS_PER_WORKER, PREFETCH = 4, 10, 2


def finish(system: System, victim: str, traces: list[list[str]]) -> None:
    """Lets the jobs continue. The gateway must hide the kill of a primary from them."""
    system.application.finish()
    if victim == "primary":
        for trace in traces:
            require_success(trace)


def find_steps(system: System) -> list[tuple[str, str]]:
    """Runs each plan without a kill. Returns a plan and a step for each distinct beginning of their traces."""
    steps: dict[tuple[str, ...], tuple[str, str]] = {}
    for plan in map(" ".join, itertools.product(RESOURCES, ENDINGS)):
        system.publish(1)
        trace = system.transfer(system.uri(), plan)
        system.application.finish()
        require_success(trace)
        for end in range(1, len(trace) - 1):
            steps.setdefault(tuple(trace[1 : end + 1]), (plan, trace[end]))
    system.verify()
    calls = {f"after-{resource}-{operation}" for resource in RESOURCES for operation in OPERATIONS}
    if missing := calls - {step for _, step in steps.values()}:
        raise Failure(f"no plan reaches {missing}")
    return list(steps.values())


def at_steps(system: System, options: argparse.Namespace) -> Iterator[str]:
    """One transfer waits at each step, so that a single kill hits them all."""
    steps = [it for it in find_steps(system) if options.step in it[1]]
    if not steps:
        raise Failure(f"no step's name contains {options.step!r}; steps.log has the names")
    yield "no kill"
    for victim, batch in itertools.product(options.victims, [[it] for it in steps] if options.separately else [steps]):
        traces = system.pause_at(batch, victim)
        system.kill(victim)
        system.restart(victim)
        system.check_paused()
        finish(system, victim, traces)
        system.verify()
        yield f"{victim} at " + (f"{len(batch)} steps" if len(batch) > 1 else ", ".join(batch[0]))


def lose_answer(system: System, victim: str, operation: str) -> None:
    step, in_doubt = f"before-broker-{operation}", int(operation == "prepare")
    [trace] = system.pause_at([("broker veto" if operation == "rollback" else "broker commit", step)], victim)
    await_that("the state before the request", lambda: system.metric(IN_DOUBT) == 1 - in_doubt)
    with system.withholding_answers():
        system.application.resume()
        await_that("the primary to carry out the request", lambda: system.metric(IN_DOUBT) == in_doubt)
        if trace[-1] != step:
            raise Failure(f"the {operation} was answered although the backups lack it: {trace}")
        system.kill(victim)
    system.restart(victim)
    finish(system, victim, [trace])
    system.verify()


def before_answers(system: System, options: argparse.Namespace) -> Iterator[str]:
    """Kills once the primary has carried out a request, and before it answers."""
    for victim in options.victims:
        for operation in "prepare", "commit", "rollback":
            lose_answer(system, victim, operation)
        yield victim


def abandon(system: System, steps: list[tuple[str, str]]) -> None:
    system.pause_at(steps)
    system.kill("manager")
    system.restart("manager")
    system.settle()


def during_recovery(system: System, options: argparse.Namespace) -> Iterator[str]:
    """Kills between two commits of a recovery, and between two rollbacks of the next."""
    for victim in options.victims:
        for operation, step in ("commit", "before-broker-commit"), ("rollback", "after-database-prepare"):
            abandon(system, [("broker commit", step)] * 2)
            trace = system.application.submit(system.uri(victim), "recover", f"after-broker-{operation}")
            system.application.await_step(trace, f"after-broker-{operation}")
            await_that("one of two branches to remain", lambda: system.metric(IN_DOUBT) == 1)
            system.kill(victim)
            system.restart(victim)
            finish(system, victim, [trace])
            system.totals.update(trace)
            system.verify()
        yield victim


def kill_under_load(system: System, victim: str, chance: random.Random) -> list[str]:
    """Returns the last reported step of each transfer that was running at the kill."""
    system.publish(WORKERS * (TRANSFERS_PER_WORKER + PREFETCH))
    traces = []
    for _ in range(WORKERS):
        plan = [chance.choice(RESOURCES), *chance.choices(ENDINGS, (8, 1, 1), k=TRANSFERS_PER_WORKER)]
        traces.append(system.transfer(system.uri(victim, PREFETCH), " ".join(plan)))
    # A transfer has 17 to 21 steps.
    due = chance.randrange(1, WORKERS * TRANSFERS_PER_WORKER * 17)
    system.application.await_that("progress", lambda: sum(map(len, traces)) >= due)
    before = [list(trace) for trace in traces]
    system.kill(victim)
    for trace in before:
        require_success(trace)
    system.restart(victim)
    finish(system, victim, traces)
    return [it.steps[-1] for it in transfers_in(before) if it.steps and not {"committed", "rolled-back"} & {*it.steps}]


def at_random(system: System, options: argparse.Namespace) -> Iterator[str]:
    """Recovery follows a kill of each victim, so branches stay in doubt through further kills and transfers."""
    chance, hits = random.Random(options.seed), Counter[str]()
    while system.totals["transfers"] < options.transfers:
        for victim in chance.sample(options.victims, len(options.victims)):
            hits.update(kill_under_load(system, victim, chance))
        system.verify()
    if hits.total() < system.totals["kills"]:
        raise Failure(f"{system.totals['kills']} kills hit only {hits.total()} transfers")
    yield f"{hits.total()} hit at {len(hits)} steps"


def expect_violations(system: System, *rules: str) -> None:
    if set(found := system.audit()) != set(rules):
        raise Failure(f"the audit should have found {rules}, but found {found}")


def with_sabotage(system: System, _: argparse.Namespace) -> Iterator[str]:
    """Breaks every rule of the audit, which must say so."""
    abandon(system, [(f"{resource} commit", f"after-{resource}-commit") for resource in RESOURCES])
    for decision in system.application.decisions():
        decision.unlink()
    system.recover()
    expect_violations(system, "row without a receipt", "receipt without a row", "lost request", "duplicated request")
    yield "a deleted log is detected"
    abandon(system, [("broker commit", "before-broker-commit")])
    left = "branch left in the broker", "branch left in the database", "decision left in Narayana's log"
    expect_violations(system, *left, "commit without effect", "lost request")
    # The audit has forgotten the transfer that this commits.
    system.recover()
    expect_violations(system, "effect without a commit", "duplicated request")
    yield "a late recovery is detected"


PHASES = {
    "steps": at_steps,
    "answers": before_answers,
    "recovery": during_recovery,
    "random": at_random,
    "sabotage": with_sabotage,
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run", description=__doc__)
    parser.add_argument("--phases", nargs="+", choices=PHASES, default=PHASES, help="default: all")
    parser.add_argument("--victims", nargs="+", choices=VICTIMS, default=VICTIMS, help="default: all")
    parser.add_argument("--step", default="", help="only steps whose name contains this, such as after-broker-prepare")
    parser.add_argument("--separately", action="store_true", help="kill once for each step, not once for all")
    parser.add_argument("--transfers", type=int, default=1000, help="minimum in the random phase (default: 1000)")
    parser.add_argument("--seed", type=int, default=random.randrange(2**30), help="of that phase (default: random)")
    options = parser.parse_args()
    if options.transfers < 1:
        parser.error("--transfers must be at least 1")
    return options


def run(system: System, options: argparse.Namespace) -> None:
    row = "{:<48}{:>6}{:>11}{:>11}{:>29}{:>9}".format
    print(row(f"seed {options.seed}", "kills", "transfers", "committed", "recovered: broker, database", "seconds"))
    totals, start = system.totals, time.monotonic()
    for phase in options.phases:
        for title in PHASES[phase](system, options):
            counts = totals["kills"], totals["transfers"], totals["committed"]
            recovered = ", ".join(
                str(totals[f"after-{it}-commit"] + totals[f"after-{it}-rollback"]) for it in RESOURCES
            )
            print(row(f"{phase}: {title}", *counts, recovered, f"{time.monotonic() - start:.1f}"))
            totals.clear()
            start = time.monotonic()


def main() -> None:
    # Unwinds the stack, which stops the processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    options, directory = parse_options(), Path(tempfile.mkdtemp(prefix="understudy-xa-"))
    try:
        with contextlib.ExitStack() as stack:
            run(System(stack, directory), options)
    except BaseException:
        print(f"failed; the logs are in {directory}", file=sys.stderr)
        raise
    shutil.rmtree(directory)
    print("passed")


if __name__ == "__main__":
    main()
