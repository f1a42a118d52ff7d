"""Proton against three brokers, by each route to the primary."""

import base64
import contextlib
import http.client
import json
import os
import time
import unittest
import uuid

import brokers
import pika
from proton import ConnectionException, Delivery, Described, Message, Timeout, symbol, timestamp, ulong
from proton.reactor import AtMostOnce, Filter, Selector
from proton.utils import BlockingConnection, ConnectionClosed, LinkDetached

cluster = brokers.Understudy(gateway=True)


def setUpModule():
    unittest.enterModuleContext(cluster)
    cluster.await_in_sync()
    cluster.add_user("reader", "secret")
    cluster.set_permission("reader", "^$", "^$", "^open")
    cluster.add_vhost("other", "reader")
    cluster.add_user("writer", "secret")
    cluster.set_permission("writer", ".*", ".*", ".*")
    cluster.set_topic_permission("writer", "amq.topic", "^open$", "^$")


def read_api(path):
    with contextlib.closing(http.client.HTTPConnection(cluster.management_address, timeout=30)) as api:
        api.request("GET", f"/api/{path}", headers={"Authorization": b"Basic " + base64.b64encode(b"guest:guest")})
        return json.load(api.getresponse())


class OnThePrimary(unittest.TestCase):
    def address(self):
        return cluster.primary_address()

    def connect(self, user="guest", password="guest", **options):
        options |= {"user": user, "password": password, "allowed_mechs": "PLAIN"}
        return BlockingConnection(self.address(), timeout=30, **options)

    def setUp(self):
        self.connection = self.connect()
        self.addCleanup(self.connection.close)
        self.channel = self.enterContext(
            pika.BlockingConnection(pika.URLParameters(f"amqp://{self.address()}"))
        ).channel()
        self.channel.confirm_delivery()
        self.queue = self.declare()

    def tearDown(self):
        self.assertEqual(cluster.complaints(), [])

    def declare(self, prefix="q", arguments=None):
        return self.channel.queue_declare(f"{prefix}-{uuid.uuid4()}", durable=True, arguments=arguments).method.queue

    def check_listing(self, links):
        # An attach is answered after the descriptions of earlier links have arrived.
        with self.assertRaisesRegex(LinkDetached, "not-found"):
            self.connection.create_sender("/queues/none", name=str(uuid.uuid4()))
        [row] = [row for row in read_api("connections") if row.get("container_id") == self.connection.conn.container]
        self.assertEqual((row["protocol"], row["links"]), ("AMQP 1-0", links))

    def test_the_connection_is_listed_with_its_links(self):
        receiver = self.connection.create_receiver(self.queue, name="r", options=Selector("n = 1"))
        self.check_listing(
            [{"session": 0, "name": "r", "role": "receiver", "address": self.queue, "selector": "n = 1"}]
        )
        self.assertRegex(cluster.administer("connection", "list"), rf"receiver +{self.queue} +r +n = 1")
        receiver.close()
        self.check_listing([])

    def test_a_binding_with_arguments_is_listed_and_removed(self):
        responses = self.connection.create_receiver("/management")
        requests = self.connection.create_sender("/management")

        def request(method, path):
            requests.send(Message(subject=method, address=path))
            return responses.receive().body

        for number in [1, 2]:
            self.channel.queue_bind(self.queue, "amq.headers", "a b", {"n": number})
        path = f"/bindings?src=amq.headers&dstq={self.queue}&key=a+b"
        [location] = [row["location"] for row in request("GET", path) if row["arguments"] == {"n": 1}]
        request("DELETE", location)
        self.assertEqual([row["arguments"] for row in request("GET", path)], [{"n": 2}])

    def test_a_delay_does_not_bypass_topic_permissions(self):
        connection = self.connect("writer", "secret")
        self.addCleanup(connection.close)
        sender, delay = connection.create_sender("/exchange/amq.topic"), {symbol("x-opt-delivery-delay"): 1}
        sent = [sender.send(Message(subject=key, annotations=delay), error_states=[]) for key in ["open", "closed"]]
        self.assertEqual([each.remote_state for each in sent], [Delivery.ACCEPTED, Delivery.REJECTED])

    def test_stream_filters_are_echoed_and_applied(self):
        stream, wanted = self.declare(arguments={"x-queue-type": "stream"}), uuid.uuid4()
        sender = self.connection.create_sender(stream)
        for identifier, number in [(uuid.uuid4(), 1), (wanted, 2), (wanted, 3)]:
            sender.send(Message(id=identifier, properties={"n": number}))
        properties = pika.BasicProperties(message_id=wanted.urn, headers={"n": 5})
        self.channel.basic_publish("", stream, b"", properties)
        filters = {
            symbol("rabbitmq:stream-offset-spec"): timestamp(1),
            symbol("p"): Described(ulong(0x173), {symbol("message-id"): wanted}),
            symbol("sql-filter"): Described(ulong(0x120), "n % 2 = 1"),
        }
        receiver = self.connection.create_receiver(stream, options=Filter(filters))
        echoed = receiver.remote_source.filter
        echoed.next()
        self.assertEqual(echoed.get_object(), filters)
        self.assertEqual([receiver.receive().annotations["x-stream-offset"] for _ in range(2)], [2, 3])

    def test_messages_arrive_unchanged(self):
        sender, receiver = self.connection.create_sender(self.queue), self.connection.create_receiver(self.queue)
        for body in [None, "", "é", {"a": [1, 2.5]}, os.urandom(3 << 20)]:
            fields = {"id": uuid.uuid4(), "subject": "s", "properties": {"n": ulong(2**63), "CC": "x"}, "body": body}
            sender.send(Message(**fields))
            received = receiver.receive()
            receiver.accept()
            self.assertEqual({name: getattr(received, name) for name in fields}, fields)

    def test_a_0_9_1_server_answers_a_1_0_request(self):
        replies = self.connection.create_receiver(None, dynamic=True)
        request = Message(b"ping", inferred=True, id="7", reply_to=replies.remote_source.address, properties={"k": 1})
        self.connection.create_sender(f"/queues/{self.queue}").send(request)
        _, properties, body = self.channel.basic_get(self.queue, auto_ack=True)
        self.assertEqual((body, properties.message_id, properties.headers), (b"ping", "7", {"k": 1}))
        self.channel.basic_publish("", properties.reply_to, b"pong", pika.BasicProperties(correlation_id="7"))
        reply = replies.receive()
        self.assertEqual((reply.body, reply.correlation_id), (b"pong", "7"))

    def test_a_1_0_server_answers_a_direct_reply_request(self):
        replies = self.channel.consume("amq.rabbitmq.reply-to", auto_ack=True, inactivity_timeout=0.05)
        next(replies)
        self.channel.basic_publish("", self.queue, b"ping", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))
        requests = self.connection.create_receiver(self.queue)
        sent = self.connection.create_sender(requests.receive().reply_to).send(Message(b"pong", inferred=True))
        self.assertEqual(sent.remote_state, Delivery.ACCEPTED)
        deadline = time.monotonic() + 30
        self.assertEqual(next(body for _, _, body in replies if body or time.monotonic() > deadline), b"pong")

    def test_a_dead_letter_keeps_its_content_and_gains_its_history(self):
        source = self.declare(arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": self.queue})
        self.connection.create_sender(source).send(Message("m", subject="s", annotations={symbol("x-opt-own"): 1}))
        receiver, letters = self.connection.create_receiver(source), self.connection.create_receiver(self.queue)
        receiver.receive()
        receiver.reject()
        letter = letters.receive()
        [death] = letter.annotations["x-opt-deaths"].elements
        self.assertEqual((letter.body, letter.subject, letter.annotations["x-opt-own"]), ("m", "s", 1))
        self.assertEqual((death["queue"], death["reason"], death["count"]), (source, "rejected", 1))

    def test_settled_messages_are_stored_when_the_link_has_closed(self):
        sender = self.connection.create_sender(self.queue, options=AtMostOnce())
        for number in range(3000):
            sender.send(Message(number))
        self.connection.wait(lambda: sender.queued == 0)
        sender.close()
        self.assertEqual(self.channel.queue_declare(self.queue, passive=True).method.message_count, 3000)

    def test_permissions_apply_to_each_link(self):
        connection, readable = self.connect("reader", "secret"), self.declare("open")
        self.addCleanup(connection.close)
        receiver = connection.create_receiver(readable)
        for address in [self.queue, f"/queues/{self.queue}", "/exchanges/amq.fanout", "open-but-missing"]:
            for attach in [connection.create_sender, connection.create_receiver]:
                with self.assertRaisesRegex(LinkDetached, "unauthorized-access"):
                    attach(address, name=str(uuid.uuid4()))
        self.channel.basic_publish("", readable, b"m")
        self.assertEqual(receiver.receive().body, b"m")

    def test_the_user_id_is_checked(self):
        with self.assertRaisesRegex(LinkDetached, "authenticated user was 'guest'"):
            self.connection.create_sender(self.queue).send(Message("m", user_id=b"reader"))

    def test_a_wrong_password_or_virtual_host_is_refused(self):
        with self.assertRaisesRegex(ConnectionException, "unauthorized-access"):
            self.connect("reader", "wrong")
        with self.assertRaisesRegex(ConnectionClosed, "vhost none not found"):
            self.connect(virtual_host="vhost:none").create_sender(self.queue)

    def test_the_hostname_selects_the_virtual_host(self):
        connection = self.connect("reader", "secret", virtual_host="vhost:other")
        self.addCleanup(connection.close)
        with self.assertRaisesRegex(LinkDetached, "in vhost 'other'"):
            connection.create_receiver(f"/queues/{self.queue}")

    def failover_servers(self):
        servers = self.connection.conn.remote_properties.get(symbol("failover-server-list"), [])
        return sorted("{scheme}://{network-host}:{port:d}".format_map(server) for server in servers)

    def test_the_replicas_are_announced(self):
        self.assertEqual(self.failover_servers(), sorted(f"amqp://{broker['amqp']}" for broker in cluster.brokers))

    def test_an_idle_client_gets_heartbeats(self):
        connection = self.connect(heartbeat=2)
        self.addCleanup(connection.close)
        before = connection.conn.transport.frames_input
        with self.assertRaises(Timeout):
            connection.wait(lambda: False, timeout=2.5)
        self.assertGreater(connection.conn.transport.frames_input, before)


class ThroughABackup(OnThePrimary):
    def address(self):
        return cluster.address_of(cluster.backups()[0])


class ThroughTheGateway(OnThePrimary):
    def address(self):
        return cluster.gateway_address

    def test_the_replicas_are_announced(self):
        """Not here: the client would leave the gateway."""
        self.assertEqual(self.failover_servers(), [])

    def test_links_are_still_listed_after_a_switchover(self):
        self.connection.create_sender(self.queue, name="kept")
        cluster.switch_over()
        cluster.await_in_sync()
        self.check_listing([{"session": 0, "name": "kept", "role": "sender", "address": self.queue}])
        metrics = cluster.primary_metrics()
        self.assertEqual([metrics[f"understudy_amqp10_{name}"] for name in ["connections", "links"]], [1, 1])

    def test_the_status_of_a_shovel_names_its_address(self):
        target = self.declare()
        source = {"src-protocol": "amqp10", "src-uri": f"amqp://{self.address()}", "src-address": self.queue}
        cluster.administer(
            "parameter", "set", "shovel", "s", json.dumps(source | {"dest-uri": "amqp://", "dest-queue": target})
        )
        self.addCleanup(cluster.administer, "parameter", "clear", "shovel", "s")
        self.channel.basic_publish("", self.queue, b"m")
        self.assertEqual(self.connection.create_receiver(target).receive().body, b"m")
        [status] = read_api("shovels")
        fields = [status.get(name) for name in ["src_protocol", "src_address", "src_queue", "dest_protocol"]]
        self.assertEqual(fields, ["amqp10", self.queue, None, "amqp091"])


class DuringAnAlarm(unittest.TestCase):
    def test_a_receiver_drains_the_backlog_that_blocks_a_sender_on_its_connection(self):
        for vhost, address in ("direct", cluster.addresses()[0]), ("gateway", cluster.gateway_address):
            with self.subTest(vhost):
                cluster.add_vhost(vhost, "writer")
                cluster.administer("limit", "set", "max-stored-bytes", "4Mi", "--vhost", vhost)
                options = {"user": "writer", "password": "secret", "virtual_host": f"vhost:{vhost}"}
                connection = BlockingConnection(address, timeout=30, allowed_mechs="PLAIN", **options)
                self.addCleanup(connection.close)
                sender, sent = connection.create_sender("q").link, []
                connection.wait(lambda link=sender: link.credit)
                while sender.credit > 0:
                    sent += [sender.send(Message(bytes(10_000), id=len(sent) + number)) for number in range(10)]
                    connection.wait(lambda link=sender, all=sent: link.credit <= 0 or all[-10].settled)
                self.assertLess(len(sent), 460)
                receiver = connection.create_receiver("q", credit=20)
                for number in range(len(sent)):
                    self.assertEqual(receiver.receive().id, number)
                    receiver.accept()
                connection.wait(lambda link=sender: link.credit > 0)
                self.assertEqual({each.remote_state for each in sent}, {Delivery.ACCEPTED})

    def test_a_sender_on_a_new_connection_gets_no_credit(self):
        flags = [f"--broker-arg=--disk-free-watermark={2**60}"]
        alarmed = self.enterContext(brokers.Understudy(flags))
        connection = BlockingConnection(alarmed.addresses()[0], timeout=30)
        sender = connection.create_sender("q").link
        # Its answer follows any credit for the sender.
        connection.create_receiver("q")
        self.assertEqual(sender.credit, 0)

    def test_a_large_message_waits_like_any_other(self):
        flags = [f"--broker-arg=--disk-free-watermark={2**60}", "--broker-arg=--send-timeout-ms=1000"]
        alarmed = self.enterContext(brokers.Understudy(flags))
        sender = BlockingConnection(alarmed.addresses()[0], timeout=30).create_sender("q")
        with self.assertRaises(Timeout):
            sender.send(Message(bytes(2 << 20)), timeout=3)


if __name__ == "__main__":
    unittest.main()
