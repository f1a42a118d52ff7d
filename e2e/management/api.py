"""A minimal client for the management API of the broker under test."""

import base64
import http.client
import json
from dataclasses import dataclass
from typing import Any

HOST = "127.0.0.1"
# rabbit-hole's tests hard-code both ports.
AMQP_PORT = 5672
HTTP_PORT = 15672


class ApiError(Exception):
    pass


@dataclass(frozen=True)
class Api:
    """Sends requests as `user`, whose password equals its name. Paths are relative to /api/ and already escaped."""

    user: str = "guest"

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Returns the decoded response, or None if it is empty. Raises ApiError unless the status is 2xx."""
        credentials = base64.b64encode(f"{self.user}:{self.user}".encode()).decode()
        headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json"}
        connection = http.client.HTTPConnection(HOST, HTTP_PORT, timeout=30)
        try:
            connection.request(method, f"/api/{path}", None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise ApiError(f"{method} /api/{path}: {error!r}") from error
        finally:
            connection.close()
        if not 200 <= response.status < 300:
            raise ApiError(f"{method} /api/{path}: {response.status} {text}")
        return json.loads(text) if text else None

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def put(self, path: str, body: object = None) -> None:
        self.request("PUT", path, body)

    def add_user(self, name: str, tags: str, *vhosts: str) -> None:
        """Creates a user with full permissions in `vhosts`."""
        self.put(f"users/{name}", {"password": name, "tags": tags})
        for vhost in vhosts:
            self.put(f"permissions/{vhost}/{name}", {"configure": ".*", "write": ".*", "read": ".*"})
