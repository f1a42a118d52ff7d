"""A Prometheus server scrapes every broker, and answers queries in the style of RabbitMQ's dashboard and alerts.

The queries use the metrics and labels that those need. Other suites have used the broker before, so the tests compare
totals with their values before the test's traffic.
"""

import json
import os
import shutil
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import amqp  # type: ignore[import-not-found]
from api import HOST
from tool_case import ToolTest

ADDRESS = f"{HOST}:9090"
DETAILED_FAMILIES = ["queue_coarse_metrics", "queue_consumer_count"]


class Prometheus(ToolTest):
    def setUp(self) -> None:
        super().setUp()
        self.targets = os.environ["METRICS_ADDRESSES"].split()
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        jobs: list[dict[str, Any]] = [
            {"job_name": "aggregated"},
            {"job_name": "per-object", "metrics_path": "/metrics/per-object"},
            {"job_name": "detailed", "metrics_path": "/metrics/detailed"},
        ]
        jobs[-1]["params"] = {"family": DETAILED_FAMILIES, "vhost": [self.vhost]}
        scrapes = [job | {"static_configs": [{"targets": self.targets}]} for job in jobs]
        # JSON is also YAML.
        config = directory / "prometheus.yml"
        config.write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": scrapes}))
        command = [os.environ["PROMETHEUS"], f"--config.file={config}", f"--storage.tsdb.path={directory}/data"]
        command += [f"--web.listen-address={ADDRESS}", "--log.level=warn"]
        server = self.enterContext(subprocess.Popen(command))
        self.addCleanup(server.kill)

        def targets_up() -> float | str | None:
            self.assertIsNone(server.poll(), "Prometheus exited")
            try:
                return self.value("sum(up)")
            except OSError as error:
                return repr(error)

        self.eventually(targets_up, len(jobs) * len(self.targets))
        # The dashboard also takes the cluster's name from this label. All brokers must agree on it.
        [[self.cluster, _]] = self.query("count by(rabbitmq_cluster) (rabbitmq_identity_info)", "rabbitmq_cluster")

    def query(self, expression: str, *labels: str) -> list[list[Any]]:
        """Returns a sorted row for each series: the values of `labels`, and then the sample."""
        url = f"http://{ADDRESS}/api/v1/query?{urlencode({'query': expression})}"
        with urllib.request.urlopen(url, timeout=10) as response:
            result = json.load(response)["data"]["result"]
        return sorted([*(series["metric"].get(key) for key in labels), float(series["value"][1])] for series in result)

    def value(self, expression: str) -> float | None:
        [[value]] = self.query(expression) or [[None]]
        return None if value is None else float(value)

    def joined(self, expression: str, job: str = "aggregated") -> str:
        """Selects the cluster and adds the node's name, as every panel of the dashboard does."""
        identity = f'rabbitmq_identity_info{{rabbitmq_cluster="{self.cluster}", rabbitmq_endpoint="{job}"}}'
        return f"({expression}) * on(instance, job) group_left(rabbitmq_cluster, rabbitmq_node) {identity}"

    def totals(self, names: list[str]) -> dict[str, float]:
        """RabbitMQ omits some series until they have counted something."""
        return {name: self.value(f"sum({self.joined(f'rabbitmq_{name}')})") or 0 for name in names}

    def await_scrape(self) -> None:
        now = time.time()
        self.eventually(lambda: self.value(f"min(timestamp(up)) > bool {now}"), 1)

    def test_nodes(self) -> None:
        nodes = sorted(node["name"] for node in self.api.get("nodes"))
        self.assertEqual(len(nodes), len(self.targets))
        version = self.api.get("overview")["rabbitmq_version"]
        self.assertEqual(
            self.query(self.joined("rabbitmq_build_info"), "rabbitmq_node", "rabbitmq_version"),
            [[node, version, 1] for node in nodes],
        )

        memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        disk = shutil.disk_usage(tempfile.gettempdir())
        # Other processes also write to the disk.
        disk_range = (disk.free - disk.total / 10, disk.free + disk.total / 10)
        for expression, (above, below) in {
            "rabbitmq_process_resident_memory_bytes": (2**20, 2**31),
            "rabbitmq_resident_memory_limit_bytes - rabbitmq_process_resident_memory_bytes": (0, memory),
            "rabbitmq_disk_space_available_bytes": disk_range,
            "rabbitmq_disk_space_available_bytes - rabbitmq_disk_space_available_limit_bytes": (0, disk.total),
            "rabbitmq_process_max_fds - rabbitmq_process_open_fds": (0, 2**31),
            "rabbitmq_erlang_uptime_seconds": (0, 3600),
        }.items():
            found = self.query(self.joined(expression), "rabbitmq_node")
            self.assertEqual([node for node, _ in found], nodes, expression)
            for node, value in found:
                self.assertTrue(above < value < below, f"{expression} is {value} on {node}")

        for alarm in ("memory_used_watermark", "free_disk_space_watermark"):
            found = self.query(self.joined(f"max_over_time(rabbitmq_alarms_{alarm}[1m])"), "rabbitmq_node")
            self.assertEqual(found, [[node, 0] for node in nodes], alarm)

    def test_totals_and_rates(self) -> None:
        counters = {
            "global_messages_received_total": 14,
            "global_messages_received_confirm_total": 12,
            "global_messages_confirmed_total": 12,
            "global_messages_routed_total": 12,
            "global_messages_unroutable_dropped_total": 1,
            "global_messages_unroutable_returned_total": 1,
            "global_messages_delivered_total": 8,
            "global_messages_delivered_get_manual_ack_total": 4,
            "global_messages_delivered_get_auto_ack_total": 1,
            "global_messages_delivered_consume_manual_ack_total": 1,
            "global_messages_delivered_consume_auto_ack_total": 2,
            "global_messages_redelivered_total": 1,
            "global_messages_acknowledged_total": 1,
            "global_messages_get_empty_total": 1,
            "queues_declared_total": 4,
            "queues_created_total": 4,
            "queues_deleted_total": 1,
            "connections_opened_total": 2,
            "connections_closed_total": 1,
            "channels_opened_total": 2,
            "channels_closed_total": 1,
        }
        gauges = {"queue_messages_ready": 5, "queue_messages_unacked": 3, "queues": 3}
        gauges |= {"connections": 1, "channels": 1, "consumers": 2, "global_consumers": 2, "global_publishers": 1}
        expected = counters | gauges
        before = self.settled_totals(list(expected))
        self.send_known_traffic()

        self.eventually(
            lambda: {name: total - before[name] for name, total in self.totals(list(expected)).items()}, expected
        )
        for name in ("received", "confirmed", "routed", "delivered", "redelivered", "acknowledged"):
            counter = f"global_messages_{name}_total"
            rate = self.value(f"sum({self.joined(f'rate(rabbitmq_{counter}[1m])')})")
            # The server has run for less than the window, and extrapolates the increase a little at both ends.
            self.assertAlmostEqual((rate or 0) * 60 / counters[counter], 1.5, delta=0.6, msg=counter)

    def settled_totals(self, names: list[str]) -> dict[str, float]:
        """Waits until the figures of earlier tests have stopped changing."""
        readings = [self.totals(names)]

        def unchanged() -> bool:
            self.await_scrape()
            readings.append(self.totals(names))
            return readings[-3:] == [readings[-1]] * 3

        self.eventually(unchanged, True)
        return readings[-1]

    def send_known_traffic(self) -> None:
        self.channel = self.connect(self.vhost)
        self.fill("polled", ready=6, unacknowledged=2, acknowledged=1)
        self.assertIsNotNone(self.channel.basic_get("polled", no_ack=True))

        self.fill("manual", ready=1)
        self.channel.basic_reject(self.channel.basic_get("manual").delivery_tag, requeue=True)
        self.fill("automatic", ready=2)
        received: list[Any] = []
        self.channel.basic_consume("manual", callback=received.append)
        self.channel.basic_consume("automatic", callback=received.append, no_ack=True)
        while len(received) < 3:
            self.channel.connection.drain_events(timeout=10)

        self.fill("deleted", ready=0)
        self.assertIsNone(self.channel.basic_get("deleted"))
        self.channel.queue_delete("deleted")

        unconfirmed = self.connect(self.vhost, confirm=False)
        returned: list[Any] = []
        unconfirmed.events["basic_return"].add(lambda *arguments: returned.append(arguments))
        for mandatory in (False, True):
            unconfirmed.basic_publish(amqp.Message(b"body"), routing_key="nowhere", mandatory=mandatory)
        while not returned:
            unconfirmed.connection.drain_events(timeout=10)
        unconfirmed.connection.close()

    def test_queues(self) -> None:
        # Quotes and backslashes must be escaped in labels.
        stuck = 'stück "a\\b"'
        self.fill(stuck, ready=3, unacknowledged=2)
        self.fill("served", ready=0)
        self.channel.basic_consume("served", callback=lambda _: None)
        expected = {"messages_ready": (0, 3), "messages_unacked": (0, 2), "messages": (0, 5), "consumers": (1, 0)}
        for job, prefix in (("per-object", "rabbitmq_queue"), ("detailed", "rabbitmq_detailed_queue")):
            self.check_queues(job, prefix, stuck, expected)

        # The detailed endpoint has only the requested virtual host and families.
        self.assertEqual(self.query("count by(vhost) (rabbitmq_detailed_queue_messages)", "vhost"), [[self.vhost, 2]])
        self.assertEqual(self.query("rabbitmq_detailed_queue_messages_bytes"), [])

        # The alert ends with its queue.
        self.channel.queue_delete(stuck)
        self.eventually(lambda: self.query("rabbitmq_detailed_queue_messages", "queue"), [["served", 0]])

    def check_queues(self, job: str, prefix: str, stuck: str, expected: dict[str, tuple[int, int]]) -> None:
        def series(name: str) -> str:
            return f'{prefix}_{name}{{vhost="{self.vhost}"}}'

        self.eventually(
            lambda: {name: self.query(self.joined(series(name), job), "queue") for name in expected},
            {name: [["served", served], [stuck, other]] for name, (served, other) in expected.items()},
        )
        without_consumers = f"{series('messages')} > 0 and {series('consumers')} == 0"
        self.assertEqual(self.query(without_consumers, "queue"), [[stuck, 5]])
