"""Runs suites of AMQP clients against three Understudy brokers and against RabbitMQ, and compares with `expected.toml`.

A test that fails or is skipped without being on that list is a surprise, and so is one on it that passes, or does not exist.
With surprises the run fails. This file knows no AMQP, and no suite.
"""

import argparse
import collections
import os
import random
import signal
import sys
import tempfile
import time
import tomllib

import brokers
import gateway_mode
import isolated
import rabbitmq_go
import rabbitmq_python
import sources
import suites
from suites import FAILED, PASSED, SKIPPED

HERE = os.path.dirname(os.path.abspath(__file__))

# What stands on the list for a test: it fails; it may fail; the suite skips it by itself; it is not even started; it does not come,
# since one before it hangs; it ends at once, and counts as passed, without having tried anything on this broker.
# "retry" marks a timing-dependent test that is run a second time and must pass then.
OUTCOMES = {"fails", "may-fail", "retry", "skips", "not-run", "not-reached", "empty"}
BOTH = ("ours", "oracle")
SETUPS = (rabbitmq_go.SETUP, rabbitmq_python.SETUP)


class Expected:
    """The list for one suite and one broker."""

    def __init__(self, entries, broker, others):
        self.known = {}
        for entry in entries:
            if entry["outcome"] not in OUTCOMES or not set(entry["on"]) <= set(BOTH):
                sys.exit(f"expected.toml: {entry}")
            if entry["outcome"] in ("may-fail", "retry") and not (entry.get("failure") and entry.get("reason")):
                sys.exit(f"expected.toml: may-fail and retry entries need `failure` and `reason`: {entry['tests']}")
            for test in entry["tests"] if broker in entry["on"] else []:
                self.known[test] = entry
        # What another broker's run has shown to exist.
        self.others = others

    def not_run(self):
        return [test for test, entry in self.known.items() if entry["outcome"] == "not-run"]

    def complete(self, results):
        """Adds what was not run, and what another broker's run had and this one lacks, behind a test that hung."""
        for test, entry in self.known.items():
            if entry["outcome"] in ("not-run", "not-reached"):
                results.setdefault(test, (SKIPPED, ""))
            elif entry["outcome"] == "empty" and test in results and results[test][0] == PASSED:
                results[test] = (SKIPPED, results[test][1])
        for test in self.others:
            results.setdefault(test, (FAILED, "it did not come"))

    def surprises(self, results):
        """{test: in words}"""
        found = {}
        for test, (outcome, detail) in results.items():
            listed = self.listed(test)
            if outcome == FAILED and listed not in ("fails", "may-fail"):
                found[test] = f"failed: {detail.strip()}"
            elif outcome == FAILED and self.known[test].get("failure", "") not in detail:
                found[test] = f"failed without the expected text \"{self.known[test]['failure']}\": {detail.strip()}"
            elif outcome == SKIPPED and listed not in ("skips", "not-run", "not-reached", "empty"):
                found[test] = f"was skipped: {detail.strip()}"
            elif outcome == PASSED and listed in ("fails", "skips", "not-run", "not-reached"):
                found[test] = f"passed, and is listed as \"{listed}\""
        for test in self.known:
            if test not in results:
                found[test] = "is listed, and there is no such test"
        return found

    def listed(self, test):
        return self.known[test]["outcome"] if test in self.known else PASSED


def play(suite, broker, expected, directory):
    """Runs a suite and returns its results. Only tests listed as "retry" can run twice."""
    port, which = broker.address(suite.name)
    say(f"{suite.name}: on {broker.title} at 127.0.0.1:{port} ({which})")
    started = time.monotonic()
    results = suites.run(suite, port, expected.not_run(), None, directory)
    for test, entry in expected.known.items():
        outcome, detail = results.get(test, (None, ""))
        if entry["outcome"] == "retry" and outcome == FAILED and entry["failure"] in detail:
            say(f"{suite.name}: RETRY {test}: {entry['reason']}\n{detail.strip()}")
            results[test] = suites.run(suite, port, expected.not_run(), [test], directory).get(test, results[test])
    expected.complete(results)
    surprises = expected.surprises(results)
    for test, (outcome, _) in results.items():
        if outcome == FAILED and test not in surprises:
            say(f"{suite.name}: known failure of {test}: {expected.known[test]['reason']}")
    counts = count(results)
    say(f"{suite.name}: {counts[PASSED]} passed, {counts[FAILED]} failed, {counts[SKIPPED]} skipped, {time.monotonic() - started:.0f} s")
    return results


def count(results):
    return collections.Counter(outcome for outcome, _ in results.values())


def say(text):
    print(text, flush=True)


def table(chosen, played, outcomes):
    """The counts, and the reasons for what did not pass."""
    header = f"{'suite':<17} {'tests':>5}"
    for broker in played:
        header += f"   {broker.title + ':':<16} passed failed skipped"
    say("\n" + header)
    for suite in chosen:
        every = set().union(*(outcomes.get((suite.name, broker.name), {}) for broker in played))
        row = f"{suite.name:<17} {len(every):>5}"
        for broker in played:
            counts = count(outcomes.get((suite.name, broker.name), {}))
            row += f"   {'':<16} {counts[PASSED]:>6} {counts[FAILED]:>6} {counts[SKIPPED]:>7}"
        say(row)


def reasons(chosen, entries):
    words = {"fails": "fails", "may-fail": "may fail", "skips": "skipped", "not-run": "not run", "not-reached": "not reached", "empty": "empty"}
    words["retry"] = "one retry"
    titles = {"ours": "Understudy", "oracle": "RabbitMQ"}
    say("\nexpected")
    for suite in chosen:
        for entry in entries.get(suite.name, []):
            where = "both" if len(entry["on"]) == 2 else titles[entry["on"][0]]
            say(f"{suite.name:<17} {len(entry['tests']):>3} {words[entry['outcome']]:<11} {where:<11} {entry['reason']}")


def run_isolated(wanted, only):
    """Runs the wanted suites that need a network namespace, and returns the names of those whose run failed."""
    failed = []
    for setup in SETUPS:
        chosen = [suite for suite in setup.suites if suite.name in wanted]
        try:
            if chosen and isolated.run_in_namespace(chosen, sys.argv[1:], only != "ours"):
                failed.append(" and ".join(suite.name for suite in chosen))
        except sources.SourceError as error:
            sys.exit(str(error))
    return failed


def main():
    # So that an end from outside takes the brokers along.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    apart = [suite for setup in SETUPS for suite in setup.suites]
    names = [suite.name for suite in (*suites.SUITES, *apart)]
    parser = argparse.ArgumentParser(prog="run", description="Suites of AMQP clients, against Understudy and RabbitMQ.")
    parser.add_argument("--suite", action="append", choices=names, help="this one; may be given several times")
    parser.add_argument("--only", choices=BOTH, help="one of the brokers")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="of the choice of the suites' brokers")
    parser.add_argument("--in-namespace", action="append", help=argparse.SUPPRESS)
    gateway_mode.add_options(parser)
    arguments = parser.parse_args()
    mode = gateway_mode.GatewayMode(parser, arguments)
    chosen = [suite for suite in suites.SUITES if suite.name in (arguments.suite or names)]
    outcomes, surprises = {}, {}
    if arguments.in_namespace:
        chosen = [suite for suite in apart if suite.name in arguments.in_namespace]
    elif arguments.kill_every:
        for suite in apart:
            if suite.name in (arguments.suite or []):
                parser.error(f"--kill-every does not apply to {suite.name}, whose TLS and HTTP connections bypass the gateway")
    else:
        for name in run_isolated(arguments.suite or names, arguments.only):
            surprises[(name, "its own brokers", "(all)")] = "see its report above"
        if not chosen:
            sys.exit(1 if surprises else 0)
    with open(os.path.join(HERE, "expected.toml"), "rb") as file:
        entries = tomllib.load(file)
    say(f"seed {arguments.seed}")

    def choose(suite, three):
        return random.Random(f"{arguments.seed} {suite}").choice(three)

    # The oracle first: what it shows to exist must come on ours too.
    ours = brokers.Understudy(gateway=arguments.gateway, choose=choose, kill_every=arguments.kill_every)
    both = (brokers.RabbitMq(), ours)
    if arguments.in_namespace:
        both = isolated.brokers_for(next(setup for setup in SETUPS if chosen[0] in setup.suites), arguments.gateway)
    played = [broker for broker in both if arguments.only in (None, broker.name)]
    with tempfile.TemporaryDirectory(prefix="understudy-conformance-") as directory:
        try:
            for suite in chosen:
                suite.fetch()
                if suite.build:
                    suite.build(suite, directory)
            for broker in played:
                with broker:
                    if arguments.in_namespace:
                        broker.configure()
                    for suite in chosen:
                        others = outcomes.get((suite.name, "oracle"), {})
                        expected = Expected(entries.get(suite.name, []), broker.name, others)
                        at = (suite.name, broker.name)
                        try:
                            outcomes[at] = play(suite, broker, expected, directory)
                        except suites.SuiteError as error:
                            surprises[(*at, "(all)")] = str(error)
                            continue
                        for test, text in expected.surprises(outcomes[at]).items():
                            if reason := mode.excuse(suite.name, test, text):
                                say(f"{suite.name}: exception through the gateway: {test}: {reason}")
                            else:
                                surprises[(*at, test)] = text
                        good = {test for test, (outcome, _) in outcomes[at].items() if outcome == PASSED}
                        stale = mode.stale(suite.name, set(outcomes[at]), good)
                        surprises |= {(*at, test): text for test, text in stale.items()}
                    mode.finish(broker)
        except (brokers.BrokerError, sources.SourceError, suites.SuiteError) as error:
            sys.exit(str(error))
    played.reverse()
    table(chosen, played, outcomes)
    reasons(chosen, entries)
    for (suite, broker, test), text in surprises.items():
        say(f"\nSURPRISE {suite} on {broker}: {test}\n    {text}")
    # What is on the list and did not pass counts as skipped; failed is what differs from the list.
    shown = {at: results for at, results in outcomes.items() if at[1] == played[0].name}
    passed = sum(count(results)[PASSED] for results in shown.values())
    listed = sum(
        outcome != PASSED and (*at, test) not in surprises
        for at, results in shown.items()
        for test, (outcome, _) in results.items()
    )
    mode.report_kills()
    say(f"\n{passed} passed, {len(surprises)} failed, {listed} skipped")
    sys.exit(1 if surprises else 0)


if __name__ == "__main__":
    main()
