"""AMQP 1.0 with TLS, client certificates and tokens, by each route to the primary, and the drain of a gateway."""

import base64
import json
import os
import signal
import subprocess
import tempfile
import time
import unittest
import uuid
from pathlib import Path

import brokers
from proton import ConnectionException, Delivery, Message, SSLDomain, symbol
from proton.reactor import LinkOption
from proton.utils import BlockingConnection, ConnectionClosed, LinkDetached

ISSUER, AUDIENCE = "https://issuer.invalid", "orders"
# A token is accepted this long after its expiry (docs/tokens.md).
ALLOWANCE_SECONDS = 30
SHORT_LIFE_SECONDS = 3
TIMEOUT_SECONDS = 30


def setUpModule():
    global home, cluster, certificates, gateway
    home = Path(unittest.enterModuleContext(tempfile.TemporaryDirectory()))
    for name in ("issuer", "stranger"):
        openssl(f"genpkey -algorithm ed25519 -out {name}.key")
    openssl("req -x509 -key stranger.key -subj /CN=guest -out stranger.crt")
    public = openssl("pkey -in issuer.key -pubout -outform DER")[-32:]
    key = {"kty": "OKP", "crv": "Ed25519", "kid": "key", "x": encode(public)}
    (home / "keys.json").write_text(json.dumps({"keys": [key]}))
    flags = [f"token-issuer={ISSUER}", f"token-audience={AUDIENCE}", f"token-jwks-file={home}/keys.json"]
    options = [f"--broker-arg=--{flag}" for flag in (*flags, "login-failure-delay-ms=0")]
    cluster = unittest.enterModuleContext(brokers.Understudy(["--tls=0", *options]))
    cluster.await_in_sync()
    for name in ("alice", "bob"):
        cluster.administer("user", "add", f"oidc:{name}", "--no-password")
        cluster.set_permission(f"oidc:{name}", "^open", ".*", "^open")
    certificates = Path(cluster.brokers_directory, "amqps")
    gateway = start_gateway()


def start_gateway():
    """It has TLS on both sides."""
    options = [f"--tls-cert={certificates}/tls.crt", f"--tls-key={certificates}/tls.key"]
    options += [f"--broker-ca={certificates}/ca.crt", "--drain-timeout-ms=3000", "--accept-delay-ms=0"]
    # No session expires during a test.
    options += ["--session-timeout-ms=300000"]
    addresses = [it["amqps"] for it in cluster.brokers]
    started = brokers.Gateway(addresses, home / f"gateway-{uuid.uuid4()}.log", options, tls=True)
    unittest.addModuleCleanup(started.close)
    started.await_ready()
    return started


class ManagementPair(LinkOption):
    def apply(self, link):
        link.source.address = link.target.address = "/management"
        link.snd_settle_mode, link.properties = link.SND_SETTLED, {symbol("paired"): True}


def openssl(arguments):
    return subprocess.check_output(["openssl", *arguments.split()], cwd=home)


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def token(seconds=600, signer="issuer", **claims):
    """A token that the brokers accept for up to this many seconds."""
    expiry = int(time.time()) + seconds - ALLOWANCE_SECONDS
    parts = {"alg": "EdDSA", "kid": "key"}, {"iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "exp": expiry} | claims
    signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
    (home / "signed").write_text(signed)
    return f"{signed}.{encode(openssl(f'pkeyutl -sign -rawin -inkey {signer}.key -in signed'))}"


def renew(connection, secret):
    """Returns the status of the response."""
    requests = connection.create_sender("/management", name="pair", options=ManagementPair())
    responses = connection.create_receiver("/management", name="pair", credit=1, options=ManagementPair())
    requests.send(Message(secret.encode(), id="1", address="/auth/tokens", subject="PUT", reply_to="$me"))
    return responses.receive().subject


def direct_routes():
    addresses = {it["name"]: it["amqps"] for it in cluster.brokers}
    return {"primary": addresses.pop(cluster.primary), "backup": addresses.popitem()[1]}


def routes():
    return direct_routes() | {"gateway": gateway.address}


class Access(unittest.TestCase):
    def connect(self, address, password=None, certificate=None):
        """Logs in with EXTERNAL if there is no password."""
        domain = SSLDomain(SSLDomain.MODE_CLIENT)
        domain.set_trusted_ca_db(f"{certificates}/ca.crt")
        domain.set_peer_authentication(SSLDomain.VERIFY_PEER_NAME)
        if certificate:
            domain.set_credentials(f"{certificate}.crt", f"{certificate}.key", None)
        options = {"user": "guest", "password": password} if password else {}
        options |= {"allowed_mechs": "PLAIN" if password else "EXTERNAL", "ssl_domain": domain, "sni": "localhost"}
        connection = BlockingConnection(f"amqps://{address}", timeout=TIMEOUT_SECONDS, **options)
        self.addCleanup(connection.close)
        return connection

    def tearDown(self):
        self.assertEqual(cluster.complaints(), [])
        for log in home.glob("gateway-*.log"):
            self.assertNotRegex(log.read_text(), " ERROR |panicked at")

    def assert_works_as(self, user, connection):
        """The broker refuses a `user-id` that is not the connection's user. The body takes several frames."""
        queue, body = f"open-{uuid.uuid4()}", os.urandom(300_000)
        connection.create_sender(queue).send(Message(body, user_id=user.encode()))
        self.assertEqual(connection.create_receiver(queue).receive().body, body)

    def test_a_password_logs_in_over_tls(self):
        for route, address in routes().items():
            with self.subTest(route):
                self.assert_works_as("guest", self.connect(address, "guest"))

    def test_a_certificate_logs_in(self):
        for route, address in direct_routes().items():
            with self.subTest(route):
                self.assert_works_as("guest", self.connect(address, certificate=certificates / "client"))

    def test_external_needs_a_trusted_certificate(self):
        for route, address in direct_routes().items():
            with self.subTest(route):
                with self.assertRaisesRegex(ConnectionException, "unauthorized-access"):
                    self.connect(address)
                with self.assertRaisesRegex(ConnectionException, "SSL Failure"):
                    self.connect(address, certificate=home / "stranger")

    def test_the_gateway_does_not_offer_external(self):
        with self.assertRaisesRegex(ConnectionException, "unauthorized-access.*mech=none"):
            self.connect(gateway.address, certificate=certificates / "client")

    def test_a_token_logs_in_with_the_permissions_of_its_user(self):
        for route, address in routes().items():
            with self.subTest(route):
                connection = self.connect(address, token())
                self.assert_works_as("oidc:alice", connection)
                with self.assertRaisesRegex(LinkDetached, "unauthorized-access"):
                    connection.create_receiver("closed")

    def test_an_invalid_token_is_refused(self):
        for route, address in routes().items():
            for fault in ({"seconds": -5}, {"signer": "stranger"}, {"aud": "other"}, {"sub": "nobody"}):
                with self.subTest(route, **fault), self.assertRaisesRegex(ConnectionException, "unauthorized-access"):
                    self.connect(address, token(**fault)).create_sender("open")

    def test_an_invalid_renewal_closes_the_connection(self):
        for route, address in routes().items():
            for fault in ({"signer": "stranger"}, {"sub": "bob"}):
                connection = self.connect(address, token())
                with self.subTest(route, **fault), self.assertRaisesRegex(ConnectionClosed, "not-allowed"):
                    renew(connection, token(**fault))

    def test_only_a_renewed_connection_outlives_its_token(self):
        pairs = {}
        for route, address in routes().items():
            lasting, short = token(), token(SHORT_LIFE_SECONDS)
            pairs[route] = self.connect(address, short), self.connect(address, short)
            self.assertEqual(renew(pairs[route][0], lasting), "204")
        for route, (renewed, expiring) in pairs.items():
            with self.subTest(route):
                with self.assertRaisesRegex(ConnectionClosed, "the token has expired"):
                    expiring.wait(lambda: False)
                self.assert_works_as("oidc:alice", renewed)
        for route in direct_routes():
            pairs[route][0].close()
        # The gateway must resume the session with the new token.
        cluster.switch_over()
        cluster.await_in_sync()
        self.assert_works_as("oidc:alice", pairs["gateway"][0])

    def test_a_drain_settles_what_it_has_read_and_requeues_deliveries(self):
        draining, queue = start_gateway(), f"open-{uuid.uuid4()}"
        connection = self.connect(draining.address, "guest")
        sender, receiver = connection.create_sender(queue), connection.create_receiver(queue, credit=0)
        sent = [sender.send(Message(0))]
        self.assertEqual(receiver.receive().body, 0)
        draining.send_signal(signal.SIGTERM)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        with self.assertRaisesRegex(ConnectionClosed, "amqp:connection:forced"):
            while time.monotonic() < deadline:
                sent.append(sender.link.send(Message(len(sent))))
                connection.wait(lambda: len(sent) < 4 or sent[-4].remote_state)
        accepted = [number for number, delivery in enumerate(sent) if delivery.remote_state == Delivery.ACCEPTED]
        connection.close()
        self.assertEqual(draining.exit_status(TIMEOUT_SECONDS), 0)

        connection = self.connect(gateway.address, "guest")
        connection.create_sender(queue).send(Message("end"))
        receiver = connection.create_receiver(queue, credit=500)
        self.assertEqual(list(iter(lambda: receiver.receive().body, "end")), accepted)


if __name__ == "__main__":
    unittest.main()
