"""Clients of a container."""

import http.client
import ssl

import pika


def tls_context(certificates, *, identified=False):
    ca, certificate, key = certificates
    context = ssl.create_default_context(cafile=ca)
    if identified:
        context.load_cert_chain(certificate, key)
    return context


def round_trip(box, login=("guest", "guest"), *, host="127.0.0.1", tls=None, **options):
    """Publishes a message and gets it back."""
    parameters = pika.ConnectionParameters(
        host,
        credentials=pika.PlainCredentials(*login),
        ssl_options=tls and pika.SSLOptions(tls, host),
        **options,
    )
    with box.network, pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("round-trip", durable=True)
        channel.basic_publish("", "round-trip", b"hello")
        assert channel.basic_get("round-trip", auto_ack=True)[2] == b"hello"


def http_status(box, port, request="GET /", *, host="127.0.0.1", tls=None):
    if tls:
        connection = http.client.HTTPSConnection(host, port, context=tls, timeout=60)
    else:
        connection = http.client.HTTPConnection(host, port, timeout=60)
    with box.network:
        connection.request(*request.split())
    status = connection.getresponse().status
    connection.close()
    return status
