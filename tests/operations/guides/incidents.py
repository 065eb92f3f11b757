"""What has happened before a guide's reader runs a command."""

import shlex

CLIENT = """
import ssl, sys, time, pika
parameters = pika.URLParameters(sys.argv[1])
parameters.ssl_options = pika.SSLOptions(ssl.create_default_context(cafile="ca.pem"), parameters.host)
parameters.client_properties = {"connection_name": "checkout"}
connection = pika.BlockingConnection(parameters)
channel = connection.channel()
"""


def client(program, password="$(cat app.password)"):
    """A command for desk.example that runs a pika program as the application's user."""
    url = f'"amqps://app:{password}@one.example:5671/shop"'
    return f"scp root@one.example:app.password .; python3 -c {shlex.quote(CLIENT + program)} {url}"


HOLD = "channel.basic_qos(prefetch_count=1); next(channel.consume('orders')); connection.sleep(600)"
MISROUTE = "channel.confirm_delivery(); channel.basic_publish('orders.in', 'New', 'order 105')"
MISSPELL = "channel.queue_declare('orders.nwe', passive=True)"
# A page, the start of a command on it, and the host and script that precede it.
INCIDENTS = [
    ("cannot-connect", "journalctl", "desk", f"! ({client('', password='wrong')})"),
    # This starts early, because a consumer is reported after a minute.
    ("cannot-connect", "warren check", "desk", f"({client(HOLD)}) >/dev/null 2>&1 &"),
    ("missing-messages", "warren doctor", "desk", client(MISROUTE)),
    ("blocked-publishers", "warren doctor", "one", "warren limits set max-bytes 10 --vhost shop"),
    ("logs", "warren timeline --since 12h --vhost", "desk", f"! ({client(MISSPELL)})"),
    # The timeline omits a problem that ends before its next check.
    (
        "blocked-publishers",
        "warren limits set",
        "one",
        "until warren timeline | grep -q blocked; do sleep 1; done",
    ),
    ("nodes", "warren nodes replace", "three", 'kill -KILL "$(cat /run/warren.pid)"'),
]


def prepare(lab, step):
    for page, command, host, script in INCIDENTS:
        if step.page == page and step.script.startswith(command):
            status, output = lab.hosts[host].run(script)
            assert status == 0, output
