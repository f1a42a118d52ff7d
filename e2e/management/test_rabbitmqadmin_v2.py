"""rabbitmqadmin v2. It decodes every answer into a typed structure, so a missing or mistyped field fails a command."""

import json
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import amqp  # type: ignore[import-not-found]
from api import AMQP_PORT, HOST, HTTP_PORT, Api, ApiError
from tool_case import ToolTest, pick, rows

# Its exit statuses, from sysexits.h.
REFUSED = 65
UNAVAILABLE = 69

BINDING = "--source events --destination-type queue --destination orders --routing-key order.#"


class RabbitmqadminV2(ToolTest):
    def setUp(self) -> None:
        super().setUp()
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        # An explicit file keeps the developer's ~/.rabbitmqadmin.conf out of the test.
        self.config = self.directory / "rabbitmqadmin.conf"
        login = f'username = "{self.vhost}"\npassword = "{self.vhost}"\n'
        self.config.write_text(f'[default]\nhostname = "{HOST}"\nport = {HTTP_PORT}\n{login}')

    def admin(self, line: str, *words: str, status: int = 0) -> str:
        """Runs the words of `line`, and then `words`, which may contain spaces."""
        command = [os.environ["RABBITMQADMIN_V2"], "--config", str(self.config), "--vhost", self.vhost]
        command += ["--table-style", "markdown", *line.split(), *words]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)
        self.assertEqual(done.returncode, status, f"{line} {words}: {done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def cells(self, line: str) -> list[list[str]]:
        lines = [text for text in self.admin(line).splitlines() if text.startswith("| ")]
        return [[cell.strip() for cell in text.strip().strip("|").split("|")] for text in lines]

    def table(self, line: str, *columns: str) -> list[list[str]]:
        """Returns those columns, without the rows of other virtual hosts. A cell's further lines are left out."""
        header, *body = self.cells(line)
        records = [dict(zip(header, cells, strict=True)) for cells in body]
        if "vhost" in header:
            return rows([record for record in records if record["vhost"] == self.vhost], *columns)
        return rows([record for record in records if record[header[0]]], *columns)

    def figures(self, line: str) -> dict[str, str]:
        return {cells[0]: cells[1] for cells in self.cells(line) if len(cells) == 2}

    def declare_topology(self) -> None:
        self.admin("declare exchange --name events --type topic --durable true")
        self.admin('declare queue --name orders --type quorum --durable true --arguments {"x-max-length":7}')
        self.admin(f"declare binding {BINDING}")
        self.admin('declare policy --name ttl --pattern ^orders$ --apply-to queues --definition {"message-ttl":600000}')

    def assert_topology(self) -> None:
        self.assertIn(["events", "topic", "true"], self.table("list exchanges", "name", "exchange_type", "durable"))
        self.eventually(
            lambda: self.table("list queues", "name", "queue_type", "durable", "policy"),
            [["orders", "quorum", "true", "ttl"]],
        )
        self.assertIn("x-max-length: 7", self.admin("queues show --name orders"))
        self.assertCountEqual(
            self.table("list bindings", "source", "destination", "routing_key"),
            [["", "orders", "orders"], ["events", "orders", "order.#"]],
        )
        self.assertEqual(self.table("list policies", "name", "definition"), [["ttl", "message-ttl: 600000"]])

    def delete_topology(self) -> None:
        self.admin(f"delete binding {BINDING}")
        self.assertEqual(self.table("list bindings", "source"), [[""]])
        self.admin("delete queue --name orders")
        self.admin("delete exchange --name events")
        self.admin("delete policy --name ttl")
        self.assertEqual(self.table("list queues", "name") + self.table("list policies", "name"), [])
        self.assertNotIn(["events"], self.table("list exchanges", "name"))

    def test_show(self) -> None:
        self.fill("orders", ready=3)
        self.eventually(lambda: int(self.figures("show overview")["Messages (total)"]) >= 3, True)
        overview = self.api.get("overview")
        self.assertEqual(self.figures("show overview")["RabbitMQ version"], overview["rabbitmq_version"])
        self.eventually(lambda: int(self.figures("show churn")["Queues and streams created"]) >= 1, True)
        self.assertEqual(self.table("list nodes", "name"), rows(self.api.get("nodes"), "name"))
        memory = self.figures(f"show memory_breakdown_in_bytes --node {overview['node']}")
        self.assertGreater(int(memory["Total (RSS)"]), 2**20)
        self.assertEqual(self.figures(f"show memory_breakdown_in_percent --node {overview['node']}")["total"], "100%")
        self.assertIn(["quorum_queue", "enabled"], self.table("list feature_flags", "name", "state"))
        self.assertIn(["rabbitmq_management"], self.table("plugins list_all", "name"))

    def test_declare_list_and_delete(self) -> None:
        self.declare_topology()
        self.assert_topology()
        self.delete_topology()
        self.assertIn("Not Found", self.admin("delete queue --name orders", status=REFUSED))
        self.admin("delete queue --name orders --idempotently")

    def test_publish_get_and_purge(self) -> None:
        self.declare_topology()
        publish = 'publish message --exchange events --properties {"headers":{"attempt":1}}'
        for payload in ("first", "second"):
            self.assertIn("routed successfully", self.admin(f"{publish} --routing-key order.new --payload {payload}"))
        self.assertIn("NOT routed", self.admin(f"{publish} --routing-key other --payload lost"))
        columns = ("payload", "exchange", "routing_key", "properties")
        first = ["first", "events", "order.new", 'headers: {"attempt":1}']
        self.assertEqual(self.table("get messages --queue orders", *columns)[0], first)
        self.eventually(lambda: self.table("list queues", "name", "message_count"), [["orders", "1"]])
        self.admin("purge queue --name orders")
        self.assertEqual(self.table("get messages --queue orders", "payload"), [])

    def test_list_and_close_clients(self) -> None:
        self.fill("orders", ready=0, unacknowledged=2)
        self.channel.basic_qos(0, 5, False)
        self.channel.basic_consume("orders", consumer_tag="worker")
        self.eventually(
            lambda: self.table("list consumers", "consumer_tag", "prefetch_count", "manual_ack"),
            [["worker", "5", "true"]],
        )
        self.eventually(
            lambda: self.table("list channels", "state", "consumer_count", "messages_unacknowledged"),
            [["running", "1", "2"]],
        )
        mine = f"list user_connections --username {self.vhost}"
        [[name]] = self.table(mine, "name")
        self.eventually(lambda: [name, "running"] in self.table("list connections", "name", "state"), True)

        self.admin("close connection --name", name)
        self.assert_closed(self.channel)
        self.eventually(lambda: self.table(mine, "name"), [])
        channel = self.connect(self.vhost)
        self.eventually(lambda: len(self.table(mine, "name")), 1)
        self.admin(f"close user_connections --username {self.vhost}")
        self.assert_closed(channel)

    def assert_closed(self, channel: Any) -> None:
        connection = channel.connection
        with self.assertRaises(amqp.ConnectionForced):
            connection.drain_events(timeout=10)
        connection.collect()

    def test_definitions(self) -> None:
        self.declare_topology()
        file = self.directory / "definitions.json"
        for export, restore in (("export", "import"), ("export_from_vhost", "import_into_vhost")):
            self.admin(f"definitions {export} --file", str(file))
            self.assertIn(["orders"], rows(json.loads(file.read_text())["queues"], "name"))
            self.delete_topology()
            self.admin(f"definitions {restore} --file", str(file))
            self.assert_topology()

    def test_transformed_definitions(self) -> None:
        """Only with a transformation does it decode the export."""
        self.declare_topology()
        file = self.directory / "definitions.json"
        for export, restore in (("export", "import"), ("export_from_vhost", "import_into_vhost")):
            self.admin(f"definitions {export} --transformations drop_empty_policies --file", str(file))
            self.delete_topology()
            self.admin(f"definitions {restore} --file", str(file))
            self.assert_topology()

    def test_policies(self) -> None:
        self.fill("orders", ready=0)

        def effective() -> object:
            return self.api.get(f"queues/{self.vhost}/orders").get("effective_policy_definition")

        self.admin('policies declare --name p --pattern ^orders$ --apply-to queues --definition {"max-length":9}')
        self.admin('policies patch --name p --definition {"message-ttl":1000,"expires":600000}')
        self.admin("policies update_definition --name p --definition-key message-ttl --new-value 2000")
        self.admin("policies delete_definition_keys --name p --definition-keys expires")
        self.eventually(effective, {"max-length": 9, "message-ttl": 2000})
        self.assertEqual(self.table("policies list_matching_object --name orders --type queues", "name"), [["p"]])

        self.admin('operator_policies declare --name o --pattern .* --apply-to queues --definition {"max-length":4}')
        self.assertEqual(self.table("operator_policies list", "name", "definition"), [["o", "max-length: 4"]])
        self.eventually(effective, {"max-length": 4, "message-ttl": 2000})
        self.admin("operator_policies delete --name o")
        self.admin("policies delete --name p")
        self.eventually(effective, {})

    def depth(self, queue: str) -> int:
        return int(self.channel.queue_declare(queue, passive=True).message_count)

    def test_shovels(self) -> None:
        self.fill("in", ready=3)
        self.fill("out", ready=0)
        uris = f"--source-uri {self.uri(self.vhost)} --destination-uri {self.uri(self.vhost)}"
        self.admin(f"shovels declare_amqp091 --name move {uris} --source-queue in --destination-queue out")
        self.eventually(lambda: [self.depth("in"), self.depth("out")], [0, 3])
        running = [["move", "running", "in", "out"]]
        self.eventually(lambda: self.table("shovels list", "name", "state", "source", "destination"), running)
        self.assertEqual(self.table("shovels list_all", "name", "state", "source", "destination"), running)
        self.assertEqual(self.table("list parameters --component shovel", "name"), [["move"]])
        self.admin("shovels delete --name move")
        self.eventually(lambda: self.table("shovels list_all", "name"), [])

    def test_federation(self) -> None:
        self.declare_topology()
        self.admin(f"federation declare_upstream --name eu --uri {self.uri(self.vhost)} --exchange-name amq.topic")
        self.assertEqual(self.table("federation list_all_upstreams", "name", "exchange"), [["eu", "amq.topic"]])
        definition = '{"federation-upstream":"eu"}'
        self.admin(
            f"policies declare --name federate --pattern ^events$ --apply-to exchanges --definition {definition}"
        )
        self.eventually(lambda: self.table("federation list_all_links", "upstream", "status"), [["eu", "running"]])

        # The message is routed once the link has repeated the local binding at the upstream.
        publish = "publish message --exchange amq.topic --routing-key order.new --payload federated"
        self.eventually(lambda: "routed successfully" in self.admin(publish), True)
        self.eventually(lambda: self.depth("orders"), 1)
        self.admin("federation delete_upstream --name eu")
        self.assertEqual(self.table("federation list_all_upstreams", "name"), [])
        self.eventually(lambda: self.table("federation list_all_links", "upstream"), [])

    def test_health_checks(self) -> None:
        passing = ["local_alarms", "cluster_wide_alarms", "node_is_quorum_critical"]
        for check in (*passing, f"port_listener --port {AMQP_PORT}", "protocol_listener --protocol amqp"):
            self.assertIn("health check passed", self.admin(f"health_check {check}"))
        for check in ("port_listener --port 1", "protocol_listener --protocol mqtt"):
            self.assertIn("No active listener", self.admin(f"health_check {check}", status=UNAVAILABLE))

    def test_users(self) -> None:
        # It sends a hash of the password.
        self.admin("users declare --name v2 --password v2 --tags monitoring")
        self.assertEqual(pick(Api("v2").get("whoami"), "name", "tags"), ["v2", ["monitoring"]])
        self.assertIn(["v2", "monitoring"], self.table("users list", "name", "tags"))

        self.admin("permissions declare --username v2 --configure ^c --write ^w --read ^r")
        self.assertIn(["v2", "^c", "^w", "^r"], self.table("permissions list", "user", "configure", "write", "read"))
        self.admin("permissions delete --username v2")
        self.assertNotIn(["v2"], self.table("permissions list", "user"))

        self.admin("user_limits declare --username v2 --name max-connections --value 5")
        self.assertIn(["max-connections: 5"], self.table("user_limits list --username v2", "limits"))
        self.admin("users delete --name v2")
        with self.assertRaisesRegex(ApiError, "401"):
            Api("v2").get("whoami")

    def test_vhosts(self) -> None:
        self.admin("vhosts declare --name v2 --default-queue-type quorum --description", "Second version")
        columns = ("name", "description", "default_queue_type")
        self.assertIn(["v2", "Second version", "quorum"], self.table("vhosts list", *columns))
        self.admin("vhosts enable_deletion_protection --name v2")
        self.assertIn("protected from deletion", self.admin("vhosts delete --name v2", status=REFUSED))
        self.admin("vhosts disable_deletion_protection --name v2")
        self.admin("vhosts delete --name v2")
        self.assertNotIn(["v2"], self.table("vhosts list", "name"))

        self.admin("vhost_limits declare --name max-queues --value 50")
        self.assertEqual(self.table("vhost_limits list", "limits"), [["max-queues: 50"]])
        self.admin("vhost_limits delete --name max-queues")
        self.assertEqual(self.table("vhost_limits list", "limits"), [])

    def test_global_parameters(self) -> None:
        self.admin('global_parameters set --name v2 --value {"region":"eu"}')
        self.assertIn(["v2", '{"region":"eu"}'], self.table("global_parameters list", "name", "value"))
        self.admin("global_parameters clear --name v2")
        self.assertNotIn(["v2"], self.table("global_parameters list", "name"))
