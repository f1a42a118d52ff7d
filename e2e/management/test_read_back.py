"""Configuration tools compare what they wrote with what they read, and change the object if a field differs.

These tests write the objects that Terraform's RabbitMQ provider and the Messaging Topology Operator manage. Neither
tool runs here.
"""

import base64
import hashlib
import json
from typing import Any

from api import Api
from tool_case import ToolTest, rows

Fields = dict[str, Any]

# One of each JSON type. Terraform's `arguments` sends every value as a string.
ARGUMENTS = {"text": "ü", "digits": "10", "small": 1, "large": 2**40, "negative": -1, "fraction": 1.5, "flag": True}
ARGUMENTS |= {"list": ["a", 1], "table": {"key": "value"}}
DEAD_LETTERS = {"x-dead-letter-exchange": "dead", "x-dead-letter-routing-key": "key"}


def password_hash(algorithm: str, password: str) -> str:
    salt = b"salt"
    return base64.b64encode(salt + hashlib.new(algorithm, salt + password.encode()).digest()).decode()


def canonical(value: object) -> str:
    """Unlike `==`, comparing this text distinguishes 1 from 1.0 and true."""
    return json.dumps(value, sort_keys=True, ensure_ascii=False)


class ReadBack(ToolTest):
    def assert_fields(self, found: Fields, written: Fields) -> None:
        changed = {
            field: f"wrote {canonical(value)}, read {canonical(found.get(field))}"
            for field, value in written.items()
            if canonical(found.get(field)) != canonical(value)
        }
        self.assertEqual(changed, {})

    def write(self, path: str, written: Fields) -> None:
        """Writes twice, as an operator does at every reconciliation, and reads the object back each time."""
        for _ in range(2):
            self.api.put(path, written)
            found = self.api.get(path)
            # Topic permissions are a list, with one entry for each exchange.
            [found] = found if isinstance(found, list) else [found]
            self.assert_fields(found, written)

    def write_limits(self, path: str, limits: dict[str, int]) -> None:
        for name, value in limits.items():
            self.api.put(f"{path}/{name}", {"value": value})
        self.assertEqual(rows(self.api.get(path), "value"), [[limits]])

    def temporary(self, path: str) -> str:
        """Deletes an object that is outside the test's virtual host when the test ends."""
        self.addCleanup(Api().request, "DELETE", path)
        return path

    def test_vhost(self) -> None:
        path = self.temporary("vhosts/read-back")
        for description, tags, queue_type in (
            ("Bestellungen für EU", ["production", "eu"], "quorum"),
            ("changed", ["staging"], "classic"),
        ):
            self.write(path, {"description": description, "tags": tags, "default_queue_type": queue_type})
        self.write(path, {"description": "", "tags": [], "tracing": False})

    def test_vhost_limits(self) -> None:
        self.write_limits(f"vhost-limits/{self.vhost}", {"max-connections": 10, "max-queues": 50})
        self.write_limits(f"vhost-limits/{self.vhost}", {"max-connections": 20, "max-queues": 0})

    def test_unlimited_vhost_limit(self) -> None:
        self.write_limits(f"vhost-limits/{self.vhost}", {"max-connections": -1, "max-queues": 50})

    def test_user(self) -> None:
        path = self.temporary("users/read-back")
        for algorithm, tags in (("sha256", ["monitoring", "management", "custom"]), ("sha512", ["policymaker"])):
            user = {"password_hash": password_hash(algorithm, "read-back"), "tags": tags}
            self.write(path, user | {"hashing_algorithm": f"rabbit_password_hashing_{algorithm}"})
            self.assertEqual(Api("read-back").get("whoami")["tags"], tags)
            # A login must not replace the hash.
            self.assert_fields(self.api.get(path), user)
        self.write(path, {"password_hash": "", "tags": []})

    def test_user_limits(self) -> None:
        self.write_limits(f"user-limits/{self.vhost}", {"max-connections": 10, "max-channels": 100})
        self.write_limits(f"user-limits/{self.vhost}", {"max-connections": 20, "max-channels": 0})

    def test_unlimited_user_limit(self) -> None:
        self.write_limits(f"user-limits/{self.vhost}", {"max-connections": -1, "max-channels": 100})

    def test_permissions(self) -> None:
        self.api.add_user("read-back", "")
        self.temporary("users/read-back")
        for patterns in (("^app\\..*", "^(amq\\.default|events)$", ".*"), ("", "^$", "")):
            written = dict(zip(("configure", "write", "read"), patterns, strict=True))
            self.write(f"permissions/{self.vhost}/read-back", written)

    def test_topic_permissions(self) -> None:
        path = f"topic-permissions/{self.vhost}/{self.vhost}"
        self.write(path, {"exchange": "amq.topic", "write": "^{username}\\.", "read": ".*"})
        self.write(path, {"exchange": "amq.topic", "write": "", "read": "^eu\\."})

    def test_exchanges(self) -> None:
        arguments = ARGUMENTS | {"alternate-exchange": "unrouted"}
        for kind in ("direct", "fanout", "topic", "headers"):
            written = {"type": kind, "durable": True, "auto_delete": False, "internal": False, "arguments": arguments}
            self.write(f"exchanges/{self.vhost}/{kind}", written)
        written = {"type": "topic", "durable": False, "auto_delete": True, "internal": True, "arguments": {}}
        self.write(f"exchanges/{self.vhost}/transient", written)

    def write_queue(self, kind: str, arguments: Fields, auto_delete: bool = False) -> None:
        written = {"durable": True, "auto_delete": auto_delete, "arguments": {"x-queue-type": kind} | arguments}
        self.write(f"queues/{self.vhost}/{kind}", written)
        self.assertEqual(self.api.get(f"queues/{self.vhost}/{kind}")["type"], kind)

    def test_classic_queue(self) -> None:
        arguments = {"x-message-ttl": 60000, "x-expires": 3600000, "x-max-length": 10, "x-max-length-bytes": 2**33}
        behaviour = {"x-max-priority": 5, "x-overflow": "reject-publish-dlx", "x-single-active-consumer": True}
        storage = {"x-queue-mode": "lazy", "x-queue-version": 2}
        self.write_queue("classic", ARGUMENTS | DEAD_LETTERS | arguments | behaviour | storage, auto_delete=True)

    def test_quorum_queue(self) -> None:
        arguments = {"x-delivery-limit": 5, "x-overflow": "reject-publish", "x-dead-letter-strategy": "at-least-once"}
        placement = {"x-quorum-initial-group-size": 3, "x-queue-leader-locator": "balanced"}
        self.write_queue("quorum", ARGUMENTS | DEAD_LETTERS | arguments | placement)

    def test_bindings(self) -> None:
        self.api.put(f"exchanges/{self.vhost}/source", {"type": "headers"})
        self.api.put(f"exchanges/{self.vhost}/target", {"type": "fanout"})
        self.api.put(f"queues/{self.vhost}/target", {"durable": True})
        headers = {"x-match": "any", "region": "eu", "attempt": 1, "urgent": True}
        for kind in ("q", "e"):
            path = f"bindings/{self.vhost}/e/source/{kind}/target"
            for key, arguments in (("", {}), ("eu/orders.#", {}), ("a~b c", {}), ("key", headers)):
                written: Fields = {"routing_key": key, "arguments": arguments}
                for _ in range(2):
                    self.api.request("POST", path, written)
                [found] = self.api.get(path)
                self.assert_fields(found, written)
                # Both tools identify a binding by this key, which they escape once more.
                binding = f"{path}/{found['properties_key'].replace('%', '%25')}"
                self.assertEqual(self.api.get(binding), found)
                self.api.request("DELETE", binding)
                self.assertEqual(self.api.get(path), [])

    def test_policies(self) -> None:
        queues = {"message-ttl": 60000, "max-length-bytes": 2**33, "overflow": "reject-publish"}
        definitions: dict[str, Fields] = {
            "all": {"federation-upstream-set": "all"},
            "exchanges": {"alternate-exchange": "unrouted"},
            "queues": queues | {"dead-letter-exchange": "dead", "dead-letter-routing-key": "key"},
            "classic_queues": {"queue-mode": "lazy", "queue-version": 2, "expires": 3600000},
            "quorum_queues": {"delivery-limit": -1, "dead-letter-strategy": "at-least-once"},
            "streams": {"max-age": "7D"},
        }
        for priority, (target, definition) in enumerate(definitions.items(), start=-1):
            written = {"pattern": "^(?!amq\\.).*", "apply-to": target, "priority": priority, "definition": definition}
            self.write(f"policies/{self.vhost}/policy", written)

    def test_operator_policy(self) -> None:
        definition = {"max-length": 1000, "message-ttl": 60000, "expires": 3600000, "delivery-limit": 5}
        written = {"pattern": ".*", "apply-to": "queues", "priority": 3, "definition": definition}
        self.write(f"operator-policies/{self.vhost}/limits", written)

    def test_shovel(self) -> None:
        uri = self.uri(self.vhost)
        source = {"src-protocol": "amqp091", "src-queue": "in", "src-prefetch-count": 10, "src-delete-after": "never"}
        target = {"dest-protocol": "amqp091", "dest-queue": "out", "dest-add-forward-headers": True}
        rest = {"ack-mode": "on-publish", "reconnect-delay": 5, "dest-publish-properties": {"app_id": "shovel"}}
        # Terraform sends one URI as a string, and the operator sends a list.
        for uris in (uri, [uri, f"{uri}?heartbeat=5"]):
            value = source | target | rest | {"src-uri": uris, "dest-uri": uris}
            self.write(f"parameters/shovel/{self.vhost}/move", {"value": value})

    def test_federation_upstream(self) -> None:
        uri = self.uri(self.vhost)
        link = {"prefetch-count": 10, "reconnect-delay": 5, "ack-mode": "no-ack", "trust-user-id": False}
        names = {"exchange": "events", "queue": "orders", "max-hops": 2, "expires": 3600000, "message-ttl": 60000}
        for uris in (uri, [uri, f"{uri}?heartbeat=5"]):
            self.write(f"parameters/federation-upstream/{self.vhost}/eu", {"value": link | names | {"uri": uris}})
        self.write(f"parameters/federation-upstream-set/{self.vhost}/set", {"value": [{"upstream": "eu"}]})

    def test_global_parameter(self) -> None:
        path = self.temporary("global-parameters/read-back")
        for value in (ARGUMENTS, ["a", "b"], "text", 7):
            self.write(path, {"name": "read-back", "value": value})

    def export(self, path: str) -> dict[str, Any]:
        """The order of the entries has no meaning."""
        return {
            section: sorted(entries, key=canonical) if isinstance(entries, list) else entries
            for section, entries in self.api.get(path).items()
        }

    def write_one_of_each(self) -> None:
        self.test_exchanges()
        self.test_classic_queue()
        self.test_quorum_queue()
        self.test_operator_policy()
        self.test_topic_permissions()
        self.test_global_parameter()
        self.write(f"vhosts/{self.vhost}", {"description": "EU", "tags": ["eu"], "default_queue_type": "quorum"})
        self.write_limits(f"vhost-limits/{self.vhost}", {"max-queues": 50})
        self.write_limits(f"user-limits/{self.vhost}", {"max-channels": 100})
        policy = {"pattern": "^classic$", "apply-to": "queues", "priority": 1, "definition": {"max-length": 5}}
        self.write(f"policies/{self.vhost}/short", policy)
        for target in ("q/quorum", "e/fanout"):
            binding = {"routing_key": "key", "arguments": ARGUMENTS}
            self.api.request("POST", f"bindings/{self.vhost}/e/headers/{target}", binding)

    def test_import_of_an_export_changes_nothing(self) -> None:
        self.write_one_of_each()
        self.test_federation_upstream()
        # With its queues in place, the shovel does not declare any between the exports.
        for queue in ("in", "out"):
            self.api.put(f"queues/{self.vhost}/{queue}", {"durable": True})
        self.test_shovel()
        links = [f"parameters/shovel/{self.vhost}/move", f"parameters/federation-upstream/{self.vhost}/eu"]
        with_passwords = [self.api.get(link) for link in links]

        for path in ("definitions", f"definitions/{self.vhost}"):
            exported = self.export(path)
            self.assertIn(["move"], rows(exported["parameters"], "name"))
            self.api.request("POST", path, exported)
            self.assertEqual(self.export(path), exported)
            # Understudy's exports redact the passwords, so equal exports do not show that they were kept.
            self.assertEqual([self.api.get(link) for link in links], with_passwords)

    def test_import_restores_what_was_exported(self) -> None:
        self.write_one_of_each()
        exported = self.export("definitions")
        self.channel.connection.close()
        self.api = Api()
        for path in (f"vhosts/{self.vhost}", f"users/{self.vhost}", "global-parameters/read-back"):
            self.api.request("DELETE", path)
        self.assertNotIn([self.vhost], rows(self.export("definitions")["queues"], "vhost"))
        self.api.request("POST", "definitions", exported)
        self.assertEqual(self.export("definitions"), exported)
