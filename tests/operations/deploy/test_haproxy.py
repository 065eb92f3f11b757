"""HAProxy's health checks. It takes a server out of the pool unless the status is 2xx or 3xx."""

import base64
import socket

from kit import amqp
from kit.cluster import Cluster

LOGIN = b"Authorization: Basic " + base64.b64encode(b"guest:guest") + b"\r\n"


def test_every_usual_check_passes(binary, tmp_path):
    with Cluster(binary, tmp_path, size=1) as cluster:
        (node,) = cluster.nodes
        for port, request, headers in [
            (node.http_port, b"OPTIONS /", b""),
            (node.http_port, b"HEAD /", b""),
            (node.http_port, b"GET /", b""),
            (node.http_port, b"OPTIONS /index.html", b""),
            (node.http_port, b"OPTIONS /api/overview", b""),
            (node.http_port, b"GET /api/aliveness-test/%2F", LOGIN),
            (node.http_port, b"GET /api/healthchecks/node", LOGIN),
            (node.http_port, b"GET /api/health/checks/local-alarms", LOGIN),
            (node.metrics_port, b"GET /metrics", b""),
        ]:
            # HAProxy sends HTTP/1.0, without a Host header.
            with socket.create_connection(("127.0.0.1", port), 60) as check:
                check.sendall(request + b" HTTP/1.0\r\n" + headers + b"\r\n")
                assert check.makefile("rb").readline().split()[1] == b"200", request
        # A `tcp-check` sends an invalid protocol header, and expects the broker's.
        client = amqp.Client("127.0.0.1", node.amqp_port)
        client.send_bytes(b"PING\r\n\r\n")
        assert client.socket.makefile("rb").read(4) == b"AMQP"
        client.abort()
