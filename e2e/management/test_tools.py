"""Tools that depend on the management API. `compare.py` runs these tests on both brokers.

rabbitmqadmin v1 and Flower run as programs. For KEDA, Datadog and NServiceBus, the tests send the tool's requests and
check the fields that it reads.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus

from api import AMQP_PORT, HOST, HTTP_PORT, Api
from tool_case import ToolTest, pick, rows

COUNTS = ("messages", "messages_ready", "messages_unacknowledged")


class Rabbitmqadmin(ToolTest):
    def admin(self, *words: str, scoped: bool = True) -> str:
        command = [sys.executable, os.environ["RABBITMQADMIN"], f"--config={self.config}", "--format=raw_json"]
        command += [f"--vhost={self.vhost}"] if scoped else []
        done = subprocess.run([*command, *words], capture_output=True, text=True, timeout=60)
        self.assertEqual(done.returncode, 0, f"{words}: {done.stdout}{done.stderr}")
        return done.stdout

    def listed(self, kind: str, *columns: str) -> list[list[Any]]:
        return rows(json.loads(self.admin("list", kind, *columns)), *columns)

    def setUp(self) -> None:
        super().setUp()
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        # An explicit file keeps the developer's ~/.rabbitmqadmin.conf out of the test.
        self.config = self.directory / "rabbitmqadmin.conf"
        self.config.write_text(
            f"[default]\nhostname = {HOST}\nport = {HTTP_PORT}\nusername = {self.vhost}\npassword = {self.vhost}\n"
        )
        self.admin("declare", "exchange", "name=events", "type=topic")
        self.admin("declare", "queue", "name=orders", 'arguments={"x-max-length":7}')
        self.admin("declare", "binding", "source=events", "destination=orders", "routing_key=order.#")
        self.admin("declare", "policy", "name=ttl", "pattern=^orders$", 'definition={"message-ttl":600000}')

    def assert_topology(self) -> None:
        self.assertIn(["events", "topic", True], self.listed("exchanges", "name", "type", "durable"))
        queues = json.loads(self.admin("list", "queues"))
        self.assertEqual(rows(queues, "name", "durable", "arguments.x-max-length"), [["orders", True, 7]])
        self.assertEqual(
            self.listed("bindings", "source", "destination", "routing_key"),
            [["", "orders", "orders"], ["events", "orders", "order.#"]],
        )
        policies = self.listed("policies", "vhost", "name", "definition")
        self.assertIn([self.vhost, "ttl", {"message-ttl": 600000}], policies)

    def delete_topology(self) -> None:
        self.admin("delete", "queue", "name=orders")
        self.admin("delete", "exchange", "name=events")
        self.admin("delete", "policy", "name=ttl")
        self.assertEqual(self.listed("queues", "name"), [])
        self.assertNotIn(["events"], self.listed("exchanges", "name"))
        self.assertNotIn([self.vhost], self.listed("policies", "vhost"))

    def test_declare_and_list(self) -> None:
        self.assert_topology()
        self.eventually(
            lambda: bool(re.search(r"\| orders +\| 0 +\|", self.admin("--format=table", "list", "queues"))), True
        )

    def test_publish_get_and_purge(self) -> None:
        publish = ("publish", "exchange=events", 'properties={"headers":{"attempt":1}}')
        self.assertEqual(self.admin(*publish, "routing_key=order.new", "payload=first"), "Message published\n")
        self.assertEqual(self.admin(*publish, "routing_key=order.new", "payload=second"), "Message published\n")
        self.assertIn("NOT routed", self.admin(*publish, "routing_key=other", "payload=lost"))
        fields = ("payload", "exchange", "routing_key", "redelivered", "properties.headers")
        for ackmode, redelivered in (("ack_requeue_true", False), ("ack_requeue_false", True)):
            messages = json.loads(self.admin("get", "queue=orders", f"ackmode={ackmode}"))
            self.assertEqual(rows(messages, *fields), [["first", "events", "order.new", redelivered, {"attempt": 1}]])
        self.eventually(lambda: self.listed("queues", "name", "messages"), [["orders", 1]])
        self.admin("purge", "queue", "name=orders")
        self.assertEqual(json.loads(self.admin("get", "queue=orders")), [])

    def test_export_and_import_vhost(self) -> None:
        file = str(self.directory / "definitions.json")
        self.admin("export", file)
        self.delete_topology()
        self.admin("import", file)
        self.assert_topology()

    def test_export_and_import_all(self) -> None:
        Api().add_user("exported", "management", self.vhost)
        file = str(self.directory / "definitions.json")
        self.admin("export", file, scoped=False)
        self.delete_topology()
        self.admin("delete", "user", "name=exported")
        self.admin("import", file, scoped=False)
        self.assert_topology()
        # The password, tag and permissions are restored.
        self.assertEqual(rows(Api("exported").get(f"queues/{self.vhost}"), "name"), [["orders"]])


class Flower(ToolTest):
    tags = "management"
    port = 5555

    def check_broker_view(self, vhost: str) -> None:
        # Without workers, Flower shows only Celery's default queue.
        self.fill("celery", ready=3, unacknowledged=2)
        self.addCleanup(self.channel.queue_delete, "celery")
        login = f"{self.vhost}:{self.vhost}@{HOST}"
        command = [sys.executable, "-m", "celery", f"--broker=amqp://{login}:{AMQP_PORT}/{vhost}", "flower"]
        command += [f"--broker-api=http://{login}:{HTTP_PORT}/api/", f"--address={HOST}", f"--port={self.port}"]
        flower = self.enterContext(subprocess.Popen(command))
        self.addCleanup(flower.kill)

        def cells() -> list[str] | str:
            self.assertIsNone(flower.poll(), "Flower exited")
            try:
                with urllib.request.urlopen(f"http://{HOST}:{self.port}/broker", timeout=10) as response:
                    page = response.read().decode()
            except OSError as error:
                return repr(error)
            return re.findall(r"<td[^>]*>(.*?)</td>", page)[:5]

        # Name, messages, unacknowledged, ready, consumers.
        self.eventually(cells, ["celery", "5", "2", "3", "0"])

    def test_named_vhost(self) -> None:
        self.check_broker_view(self.vhost)

    def test_default_vhost(self) -> None:
        """Flower does not escape this name, and so requests /api/queues/."""
        Api().add_user(self.vhost, self.tags, "%2F")
        self.channel = self.connect("/")
        self.check_broker_view("/")


class Keda(ToolTest):
    tags = "management"

    def test_queue_length(self) -> None:
        self.fill("jobs/high", ready=3, unacknowledged=2)
        path = f"queues/{self.vhost}/jobs%2Fhigh"
        self.eventually(lambda: pick(self.api.get(path), "name", *COUNTS), ["jobs/high", 5, 3, 2])

    def test_queues_by_regex(self) -> None:
        self.fill("jobs.1", ready=1)
        self.fill("jobs.2", ready=2, unacknowledged=1)
        self.fill("other-jobs.3", ready=4)
        pattern = quote_plus(r"^jobs\.\d+$")
        path = f"queues/{self.vhost}?page=1&use_regex=true&pagination=false&name={pattern}&page_size="
        expected = [["jobs.1", 1, 1, 0], ["jobs.2", 3, 2, 1]]
        self.eventually(lambda: rows(self.api.get(f"{path}100")["items"], "name", *COUNTS), expected)
        # KEDA uses page_count to detect an incomplete result.
        self.assertEqual([self.api.get(f"{path}{size}")["page_count"] for size in (100, 1)], [1, 2])

    def test_message_rates(self) -> None:
        def rates_are_positive() -> list[bool]:
            self.fill("jobs", ready=0, acknowledged=5)
            queue = self.api.get(f"queues/{self.vhost}/jobs")
            rates = pick(queue, "message_stats.publish_details.rate", "message_stats.deliver_get_details.rate")
            return [rate is not None and rate > 0 for rate in rates]

        self.eventually(rates_are_positive, [True, True])


class Datadog(ToolTest):
    """The agent skips absent metrics, so Erlang's figures are not required."""

    tags = "monitoring"

    def assert_numbers(self, item: dict[str, Any], *fields: str) -> None:
        for field, value in zip(fields, pick(item, *fields), strict=True):
            self.assertIsInstance(value, int | float, field)

    def test_overview(self) -> None:
        self.fill("jobs", ready=3, unacknowledged=2, acknowledged=1)
        minimums = {
            "queue_totals.messages": 5,
            "queue_totals.messages_ready": 3,
            "queue_totals.messages_unacknowledged": 2,
            "message_stats.publish": 6,
            "message_stats.deliver_get": 3,
            "message_stats.ack": 1,
            "object_totals.queues": 1,
            "object_totals.connections": 1,
            "object_totals.channels": 1,
        }

        def too_low() -> list[str]:
            overview = self.api.get("overview")
            return [field for field, minimum in minimums.items() if (pick(overview, field)[0] or 0) < minimum]

        self.eventually(too_low, [])
        overview = self.api.get("overview")
        self.assertRegex(overview["rabbitmq_version"], r"^\d+\.\d+\.\d+")
        self.assertEqual(overview["cluster_name"], self.api.get("cluster-name")["name"])
        self.assert_numbers(overview, "queue_totals.messages_details.rate", "message_stats.publish_details.rate")

    def test_queues(self) -> None:
        self.fill("jobs", ready=3, unacknowledged=2, acknowledged=1)
        statistics = [f"message_stats.{name}" for name in ("publish", "deliver_get", "ack")]
        fields = ("name", "vhost", *COUNTS, "consumers", *statistics)
        expected = ["jobs", self.vhost, 5, 3, 2, 0, 6, 3, 1]
        self.eventually(lambda: rows(self.api.get(f"queues/{self.vhost}"), *fields), [expected])
        # Five bodies of four bytes. Understudy also counts two bytes of properties for each.
        self.eventually(lambda: self.api.get(f"queues/{self.vhost}/jobs").get("message_bytes") in (20, 30), True)
        [queue] = [queue for queue in self.api.get("queues") if queue["vhost"] == self.vhost]
        self.assertIn(queue["message_bytes"], (20, 30))
        self.assert_numbers(queue, *(f"{field}_details.rate" for field in statistics))
        self.assertIn([queue["node"]], rows(self.api.get("nodes"), "name"))
        self.assertEqual(rows(self.api.get(f"queues/{self.vhost}/jobs/bindings"), "destination"), [["jobs"]])

    def test_nodes(self) -> None:
        name = self.api.get("overview")["node"]
        fields = ("name", "running", "partitions", "mem_alarm", "disk_free_alarm")
        self.assertIn([name, True, [], False, False], rows(self.api.get("nodes"), *fields))

    def test_vhosts_exchanges_and_connections(self) -> None:
        self.assertIn([self.vhost], rows(self.api.get("vhosts"), "name"))
        self.assertIn(["amq.topic", self.vhost], rows(self.api.get("exchanges"), "name", "vhost"))
        self.assertEqual(self.api.get(f"aliveness-test/{self.vhost}"), {"status": "ok"})
        expected = [self.vhost, "running"]
        self.eventually(lambda: rows(self.api.get(f"vhosts/{self.vhost}/connections"), "vhost", "state"), [expected])
        self.assertIn(expected, rows(self.api.get("connections"), "vhost", "state"))


class NServiceBus(ToolTest):
    tags = "policymaker"

    def test_broker_requirements(self) -> None:
        overview = self.api.get("overview")
        self.assertGreaterEqual([int(part) for part in overview["rabbitmq_version"].split(".")[:2]], [3, 10])
        self.assertIs(overview["disable_stats"], False)
        self.assertIn(["stream_queue", "enabled"], rows(self.api.get("feature-flags"), "name", "state"))

    def test_delivery_limit_policy(self) -> None:
        self.channel.queue_declare("sales", durable=True, auto_delete=False, arguments={"x-queue-type": "quorum"})
        path = f"queues/{self.vhost}/sales"
        fields = ("name", "type", "arguments.x-queue-type", "effective_policy_definition")
        self.eventually(lambda: pick(self.api.get(path), *fields), ["sales", "quorum", "quorum", {}])
        self.assertFalse(self.api.get(path).get("policy"))

        name, definition = "nsb.sales.delivery-limit", {"delivery-limit": 100000}
        policy = {"pattern": "sales", "apply-to": "quorum_queues", "definition": definition, "priority": 100}
        self.api.put(f"policies/{self.vhost}/{name}", policy)
        self.eventually(lambda: pick(self.api.get(path), "policy", "effective_policy_definition"), [name, definition])
        # The field is optional, but must agree with the policy.
        self.eventually(lambda: self.api.get(path).get("delivery_limit", 100000), 100000)
        # The transport rejects this field from a version before 4.0.
        if self.api.get("overview")["rabbitmq_version"].startswith("3."):
            self.assertNotIn("delivery_limit", self.api.get(path))

    def test_throughput_queries(self) -> None:
        self.fill("billing", ready=1, acknowledged=2)
        self.fill("sales", ready=0, acknowledged=3)

        def page(number: int) -> list[Any]:
            found = self.api.get(f"queues/{self.vhost}/?page={number}&page_size=1")
            return [found["page"], found["page_count"], rows(found["items"], "name", "messages", "message_stats.ack")]

        self.eventually(lambda: [page(1), page(2)], [[1, 2, [["billing", 1, 2]]], [2, 2, [["sales", 0, 3]]]])

    def test_binding_queries(self) -> None:
        self.fill("sales", ready=0)
        self.channel.exchange_declare("sales", "fanout", durable=True, auto_delete=False)
        self.channel.queue_bind("sales", "sales")
        self.channel.exchange_bind("sales", "amq.topic", "#.sales")
        fields = ("source", "destination", "destination_type", "routing_key", "properties_key")
        self.assertEqual(
            rows(self.api.get(f"queues/{self.vhost}/sales/bindings"), *fields),
            [["", "sales", "queue", "sales", "sales"], ["sales", "sales", "queue", "", "~"]],
        )
        self.assertEqual(
            rows(self.api.get(f"exchanges/{self.vhost}/sales/bindings/destination"), *fields),
            [["amq.topic", "sales", "exchange", "#.sales", "%23.sales"]],
        )
