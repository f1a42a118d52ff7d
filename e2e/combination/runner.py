"""Runs seeded workloads twice, with and without lifecycle events, and compares what the applications saw."""

import argparse
import os
import random
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import amqp10_features
from events import MOVES
from plan import EVENT_NAMES, FEATURE_NAMES, GROUP_EVERY, Plan, draw_plan
from play import FAILURES, Run, Settings

ALIASES = {"events": EVENT_NAMES, "moves": list(MOVES), "amqp10": list(amqp10_features.NAMES)}


def names(text: str) -> list[str]:
    given = text.split(",")
    if unknown := [name for name in given if name not in (*FEATURE_NAMES, *EVENT_NAMES, *ALIASES)]:
        raise argparse.ArgumentTypeError(f"unknown: {', '.join(unknown)}; --help lists the features and events")
    return [name for word in given for name in ALIASES.get(word, [word])]


def parse_arguments() -> argparse.Namespace:
    epilog = (
        f"Features: {', '.join(FEATURE_NAMES)}, or `amqp10` for all with that prefix. "
        f"Events: {', '.join(EVENT_NAMES)}, or `events` for all and `moves` for all kinds of move."
    )
    parser = argparse.ArgumentParser(prog="run", description=__doc__, epilog=epilog)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="first seed (default: random)")
    parser.add_argument("--seeds", type=int, default=1, help="number of seeds (default: 1)")
    parser.add_argument(
        "--stride",
        type=int,
        default=1,
        help=f"distance between seeds (default: 1); multiples of {GROUP_EVERY} run on a group, "
        "and the odd ones among them have a spread virtual host",
    )
    parser.add_argument(
        "--released",
        type=Path,
        metavar="DIR",
        help="directory with the understudy-broker of the previous release, which upgrades start from "
        "(default: BIN_DIR, so that an upgrade is only a rolling restart)",
    )
    parser.add_argument(
        "--without", type=names, action="extend", default=[], metavar="NAMES", help="features and events to leave out"
    )
    parser.add_argument(
        "--timeout", type=float, default=30, metavar="SECONDS", help="limit of each wait for the brokers (default: 30)"
    )
    parser.add_argument(
        "--ignore-flags", action="store_true", help="do not compare redelivered flags, to look beyond such a difference"
    )
    parser.add_argument("--keep-going", action="store_true", help="continue after a failed seed")
    parser.add_argument("--keep-logs", action="store_true", help="also keep the logs of seeds that pass")
    arguments = parser.parse_args()
    if arguments.seeds < 1 or arguments.stride < 1 or not arguments.timeout > 0:
        parser.error("--seeds, --stride and --timeout must be positive")
    if arguments.released and not (arguments.released / "understudy-broker").is_file():
        parser.error(f"--released: {arguments.released} has no understudy-broker")
    return arguments


def replay_command(seed: int, arguments: argparse.Namespace) -> str:
    words = ["e2e/combination/run", "--seed", str(seed)]
    words += ["--released", str(arguments.released)] if arguments.released else []
    words += ["--without", ",".join(arguments.without)] if arguments.without else []
    words += ["--ignore-flags"] if arguments.ignore_flags else []
    return f"BIN_DIR={shlex.quote(os.environ['BIN_DIR'])} {shlex.join(words)}"


def play_seed(plan: Plan, arguments: argparse.Namespace) -> Run | None:
    """Prints the result. Returns the run with events, or None if the seed failed."""
    settings = Settings(arguments.timeout, arguments.released or Path(os.environ["BIN_DIR"]), arguments.ignore_flags)
    directory = Path(tempfile.mkdtemp(prefix=f"understudy-combination-{plan.seed}-"))
    began = time.monotonic()
    run = Run(plan, settings, None)
    try:
        run.play(directory)
        run = Run(plan, settings, run)
        run.play(directory)
    except BaseException as error:
        print(f"seed {plan.seed} FAILED in the run {run.name}, at {run.position}")
        print(f"  {type(error).__name__}: {error}")
        print(f"  features: {', '.join(plan.features)}")
        print(f"  events so far: {', '.join(run.events) or 'none'}")
        print(f"  steps and logs: {directory}")
        print(f"  replay: {replay_command(plan.seed, arguments)}", flush=True)
        if isinstance(error, FAILURES):
            return None
        raise
    kept = f"; steps and logs: {directory}" if arguments.keep_logs else ""
    print(f"seed {plan.seed} passed in {time.monotonic() - began:.1f} s{kept}", flush=True)
    if not kept:
        # Killed brokers may not have exited yet.
        shutil.rmtree(directory, ignore_errors=True)
    return run


def main() -> None:
    # Unwinds the stack, which stops the brokers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    arguments = parse_arguments()
    events: Counter[str] = Counter()
    allowances: Counter[str] = Counter()
    failed = []
    for seed in range(arguments.seed, arguments.seed + arguments.seeds * arguments.stride, arguments.stride):
        if run := play_seed(draw_plan(seed, arguments.without), arguments):
            events += run.events
            allowances += run.allowances
            continue
        failed.append(str(seed))
        if not arguments.keep_going:
            break
    if events:
        print("events in the seeds that passed: " + ", ".join(f"{name} {events[name]}" for name in EVENT_NAMES))
    for reason, times in allowances.items():
        print(f"allowed {times} times: {reason}")
    print(f"failed seeds: {', '.join(failed)}" if failed else f"passed: {arguments.seeds} seeds")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
