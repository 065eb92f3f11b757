"""Revokes each right during each long-lived operation, with each backend that can revoke one.

A revocation takes seconds, so all operations run side by side on one node, each in its own vhost. A message
for an operation is published to `amq.topic` with the routing key `own`. The tokens' counterparts, expiry and
renewal, are in test_oauth2_protocols.py.
"""

import contextlib
import json
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest
from kit import amqp, amqp10, ldap, mqtt, stomp, stream
from kit.auth_server import AuthServer
from kit.cluster import free_port
from kit.http import http
from kit.stream_codec import Code
from kit.wait import eventually
from kit.websocket import BINARY, WebSocket

from .oauth2_broker import warren

TIMEOUT_S = 90
SEARCH_DONE, UNAVAILABLE = 0x65, 52
SETTINGS = f"""
heartbeat = 0
auth_backends.1 = internal
auth_backends.2.authn = http
auth_backends.2.authz = internal
auth_backends.3 = http
auth_backends.4 = ldap
deprecated_features.permit.amqp_address_v1 = true
auth_http.request_timeout = 60000
auth_ldap.servers.1 = 127.0.0.1
auth_ldap.timeout = 60000
auth_ldap.user_dn_pattern = uid=${{username}},{ldap.PEOPLE}
"""


class Operation:
    """A client that receives the messages of its vhost without acknowledging them."""

    rights = ("vhost", "queue")
    # The durable queue that must keep the unacknowledged message.
    keeps = None
    # The subprotocol, if the client uses a WebSocket.
    web = None

    def __init__(self, node, vhost, login):
        self.node, self.vhost, self.login = node, vhost, login
        self.admin = amqp.Client(*node.address, TIMEOUT_S).login(vhost=vhost)
        self.admin.confirm_channel(1)
        self.start()

    def declare(self, **arguments):
        self.admin.declare(1, "q", durable=True, arguments=arguments)
        self.admin.call(1, "queue.bind", queue="q", exchange="amq.topic", routing_key="own")

    def socket(self):
        if not self.web:
            return None
        port = {"mqtt": self.node.web_mqtt_port, "v12.stomp": self.node.web_stomp_port}
        socket = WebSocket(port.get(self.web, self.node.http_port), protocols=[self.web], kind=BINARY)
        socket.settimeout(TIMEOUT_S)
        return socket

    def publish(self, body):
        self.admin.publish_confirmed(1, "amq.topic", "own", body, delivery_mode=2)

    def assert_running(self):
        self.publish(b"unacknowledged")
        self.receive()

    def has_no_consumer(self, queue):
        return self.admin.declare(1, queue, passive=True).consumer_count == 0

    def close(self):
        self.client.abort()


class Amqp(Operation):
    keeps = "q"

    def connect(self):
        self.client = amqp.Client(*self.node.address, TIMEOUT_S)
        if socket := self.socket():
            self.client.socket.close()
            self.client.socket = socket
        self.client.login(*self.login, self.vhost).channel(1)

    def start(self):
        self.declare()
        self.connect()
        self.client.consume(1, "q")

    def receive(self):
        self.client.expect("basic.deliver")

    def await_end(self, _):
        self.client.expect("basic.cancel")
        if self.keeps:
            eventually(lambda: self.has_no_consumer("q"), "the leader drops the consumer")

    def close(self):
        self.client.socket.close()


class WebAmqp(Amqp):
    web = "amqp"


class AmqpStream(Amqp):
    rights, keeps = ("queue",), None

    def start(self):
        self.declare(**{"x-queue-type": "stream"})
        self.connect()
        self.client.call(1, "basic.qos", prefetch_count=10)
        self.client.consume(1, "q", arguments={"x-stream-offset": "first"})


class AmqpExclusive(Amqp):
    rights, keeps = ("queue", "exchange", "topic"), None

    def bind(self):
        self.connect()
        self.client.declare(1, "q", exclusive=True)
        self.client.call(1, "queue.bind", queue="q", exchange="amq.topic", routing_key="own")

    def start(self):
        self.bind()
        self.client.consume(1, "q")

    def is_bound(self):
        return http(self.node, "GET", f"/bindings/{self.vhost}/e/amq.topic/q/q")[1] != []

    def await_end(self, right):
        self.client.expect("basic.cancel")
        eventually(lambda: self.is_bound() == (right == "queue"), "the binding follows")


class AmqpExclusivePolling(AmqpExclusive):
    rights = ("exchange", "topic")

    def start(self):
        self.bind()

    def receive(self):
        assert self.client.get(1, "q")

    def await_end(self, _):
        eventually(lambda: not self.is_bound(), "the binding is removed", TIMEOUT_S, every_s=0.5)


class AmqpDirectReply(Amqp):
    rights, keeps = ("vhost",), None

    def start(self):
        self.admin.declare(1, "q", durable=True)
        self.connect()
        self.client.consume(1, "amq.rabbitmq.reply-to", no_ack=True)
        self.client.publish(1, "", "q", reply_to="amq.rabbitmq.reply-to")
        self.reply_to = eventually(lambda: self.admin.get(1, "q", True), "the request").content.properties[
            "reply_to"
        ]

    def publish(self, body):
        self.admin.publish_confirmed(1, "", self.reply_to, body)


class AmqpPolling(Amqp):
    """Fetches messages with `basic.get`. Each fetch is checked, but a backend is asked only now and then."""

    def start(self):
        self.declare()
        self.connect()

    def receive(self):
        assert self.client.get(1, "q")

    def await_end(self, _):
        def is_refused():
            self.client.send(1, "basic.get", queue="q")
            return self.client.recv().name == "channel.close"

        eventually(is_refused, "a fetch is refused", TIMEOUT_S, every_s=0.5)


class Amqp10(Operation):
    keeps, address = "q", amqp10.queue_address("q")

    def start(self):
        self.declare()
        self.client = amqp10.Connection(self.node.address, TIMEOUT_S, self.socket())
        self.session = self.client.login(*self.login, vhost=self.vhost).session()
        self.receiver = self.session.receiver(self.address, credit=10)

    def receive(self):
        self.receiver.receive()

    def await_end(self, _):
        assert self.session.ended().condition == "amqp:unauthorized-access"


class WebAmqp10(Amqp10):
    rights, web = ("queue",), "amqp"


class Amqp10Exchange(Amqp10):
    rights, keeps, address = ("topic",), None, "/exchange/amq.topic/own"


class StompQueue(Operation):
    keeps = "q"

    def subscribe(self, destination, **headers):
        self.client = stomp.Client(self.socket()) if self.web else stomp.Client.tcp(self.node.stomp_port)
        self.client.stream.settimeout(TIMEOUT_S)
        self.client.login("1.2", *self.login, host=self.vhost)
        self.client.subscribe("1", destination, ack="client", **headers)

    def start(self):
        self.declare()
        self.subscribe("/amq/queue/q")

    def receive(self):
        self.client.expect("MESSAGE")

    def await_end(self, _):
        self.client.expect_error("Server cancelled subscription")


class StompTopic(StompQueue):
    rights = ("exchange", "topic")

    def start(self):
        self.subscribe("/topic/own", x_queue_name="q", durable="true", auto_delete="false")


class WebStompTopic(StompTopic):
    rights, web = ("vhost", "queue", "topic"), "v12.stomp"


class Mqtt(Operation):
    rights = ("vhost", "queue", "exchange", "topic")
    queue, filter, expiry_s = "mqtt-subscription-cqos1", "own", 0

    def connect(self, user, password, **options):
        client = mqtt.Client(("127.0.0.1", self.node.mqtt_port), 5, "c", TIMEOUT_S, self.socket())
        return client.open(user=f"{self.vhost}:{user}", password=password, keep_alive=0, **options)

    def start(self, **options):
        self.client = self.connect(*self.login, session_expiry=self.expiry_s, **options)
        assert self.client.subscribe(self.filter, qos=1) == [1]

    def receive(self):
        self.client.expect(mqtt.PUBLISH)

    def await_end(self, right):
        if right in ("vhost", "queue"):
            assert self.client.gone() == 0x87
            return

        def only_the_marker_arrives():
            self.publish(b"probe")
            self.admin.publish_confirmed(1, "", self.queue, b"marker")
            return self.client.message().payload == b"marker" or not self.client.message()

        eventually(only_the_marker_arrives, "the subscription ends", TIMEOUT_S, every_s=0.5)


class WebMqtt(Mqtt):
    rights, web = ("vhost", "topic"), "mqtt"


class MqttPersistent(Mqtt):
    keeps, expiry_s = Mqtt.queue, 600


class MqttShared(Mqtt):
    filter, expiry_s = "$share/g/own", 600
    keeps = "mqtt-subscription-$share/g/own"

    def await_end(self, _):
        eventually(lambda: self.has_no_consumer(self.keeps), "the member leaves", TIMEOUT_S, every_s=0.5)


class MqttWill(Mqtt):
    rights = ("vhost",)
    will: tuple[object, ...] = ("will", b"gone", 1, 0)

    def start(self):
        self.admin.declare(1, "wills", durable=True)
        self.admin.call(1, "queue.bind", queue="wills", exchange="amq.topic", routing_key="will")
        super().start(will=self.will)

    def await_end(self, right):
        super().await_end(right)
        # A client's earlier will is published or dropped before its next CONNACK.
        self.connect("guest", "guest").disconnect()
        assert not self.admin.get(1, "wills", True)


class MqttDelayedWill(MqttWill):
    """The client has gone, and its will waits for its delay."""

    expiry_s, will = 3600, (*MqttWill.will, {"will_delay": 3600})

    def is_waiting(self) -> bool:
        return bool(http(self.node, "GET", f"/queues/{self.vhost}/mqtt-will-c")[0] == 200)

    def start(self):
        super().start()
        self.client.abort()
        eventually(self.is_waiting, "the will waits", TIMEOUT_S)

    def assert_running(self):
        assert self.is_waiting()

    def await_end(self, _):
        eventually(lambda: not self.is_waiting(), "the will is cancelled", TIMEOUT_S, every_s=0.5)
        assert not self.admin.get(1, "wills", True)


class Stream(Operation):
    properties = ()

    def start(self):
        self.declare(**{"x-queue-type": "stream"})
        self.client = stream.Connection(("127.0.0.1", self.node.stream_port), TIMEOUT_S)
        self.client.login(self.vhost, heartbeat=0, user=self.login[0], password=self.login[1])
        self.subscription = self.client.subscribe("q", properties=dict(self.properties))
        if self.properties:
            self.subscription.activate()

    def receive(self):
        self.subscription.chunk()

    def await_end(self, _):
        assert self.client.wait(lambda frame: frame.code == Code.NOT_AVAILABLE).stream == "q"


class StreamGroup(Stream):
    rights, properties = ("queue",), (("single-active-consumer", "true"), ("name", "group"))


class Internal:
    """A backend's `controls` are the events that must end nothing. Each returns a probe for whether the node
    has noticed it."""

    controls = ("blink",)

    def __init__(self, node, vhost):
        self.node, self.vhost, self.login = node, vhost, (vhost, "secret")
        put(node, f"/users/{vhost}", {"password": "secret", "tags": ""})
        self.set_read(".*")

    def set_read(self, read):
        put(
            self.node,
            f"/permissions/{self.vhost}/{self.vhost}",
            {"configure": ".*", "write": ".*", "read": read},
        )

    def revoke(self, right):
        if right == "user":
            assert http(self.node, "DELETE", f"/users/{self.vhost}")[0] == 204
        elif right == "vhost":
            assert http(self.node, "DELETE", f"/permissions/{self.vhost}/{self.vhost}")[0] == 204
        elif right == "topic":
            limits = {"exchange": "amq.topic", "write": ".*", "read": "^other"}
            put(self.node, f"/topic-permissions/{self.vhost}/{self.vhost}", limits)
        else:
            self.set_read({"queue": "^amq\\.topic$", "exchange": "^(q$|mqtt-)"}[right])

    def blink(self):
        self.revoke("vhost")
        self.set_read(".*")
        return lambda: True


class Mixed(Internal):
    """The HTTP backend checks the password, and the internal database has the permissions."""

    def __init__(self, node, vhost):
        super().__init__(node, vhost)
        self.login = (node.service.add_user(vhost, "external"), "external")


class Http:
    controls = ("blink", "outage")

    def __init__(self, node, vhost):
        self.service, self.login = node.service, (vhost, "secret")
        self.service.add_user(vhost)

    def respond(self, check):
        self.service.add_user(self.login[0], check=check)

    def revoke(self, right):
        def check(path, sent):
            is_read = path == "vhost" or sent["permission"] == "read"
            return (
                "deny" if is_read and right == (sent["resource"] if path == "resource" else path) else "allow"
            )

        self.respond(check)

    def blink(self):
        asked = []

        def check(path, _):
            asked.append(path)
            return "deny" if path == "vhost" and asked.count(path) == 1 else "allow"

        self.respond(check)
        return lambda: asked.count("vhost") > 1

    def outage(self):
        asked = []
        self.respond(lambda path, _: asked.append(path) or 503)
        return lambda: asked.count("vhost") > 1


class Ldap:
    """Each query needs the user not to be in a group, which the directory lacks. While the proxy responds for
    the group with an empty result, the query holds. The directory's own response makes it fail."""

    controls = ("outage",)

    def __init__(self, node, vhost):
        self.proxy, self.vhost, self.login = node.proxy, vhost, ("bob", ldap.password("bob"))
        self.proxy.faults |= {self.group(right): ldap.result(SEARCH_DONE, 0) for right in Mqtt.rights}

    @staticmethod
    def settings():
        def query(right):
            return f"{{'not', {{in_group, \"cn={right}-${{vhost}},{ldap.GROUPS}\"}}}}"

        resources = ", ".join(f"{{resource, {kind}, {query(kind)}}}" for kind in ("queue", "exchange"))
        queries = {"vhost": query("vhost"), "resource": f"{{for, [{resources}]}}", "topic": query("topic")}
        return "".join(f"auth_ldap.queries.{kind}_access = {text}\n" for kind, text in queries.items())

    def group(self, right):
        return f"cn={right}-{self.vhost},".encode()

    def revoke(self, right):
        del self.proxy.faults[self.group(right)]

    def outage(self):
        before = self.proxy.injected.count(self.group("vhost"))
        self.proxy.faults |= {
            self.group(right): ldap.result(SEARCH_DONE, UNAVAILABLE) for right in Mqtt.rights
        }
        return lambda: self.proxy.injected.count(self.group("vhost")) > before + 1


OPERATIONS = [
    Amqp, WebAmqp, AmqpStream, AmqpExclusive, AmqpExclusivePolling, AmqpDirectReply, AmqpPolling,
    Amqp10, WebAmqp10, Amqp10Exchange, StompQueue, StompTopic, WebStompTopic,
    Mqtt, WebMqtt, MqttPersistent, MqttShared, MqttWill, Stream, StreamGroup,
]  # fmt: skip
ONE_OF_EACH_KIND = [Amqp, Amqp10, StompTopic, MqttPersistent, MqttShared, Stream]
BACKENDS = [Internal, Http, Ldap]


@dataclass(frozen=True)
class Case:
    backend: type
    operation: type
    event: str

    def __str__(self):
        return f"{self.backend.__name__}-{self.operation.__name__}-{self.event}".lower()


REVOCATIONS = [
    Case(backend, one, right) for backend in BACKENDS for one in OPERATIONS for right in one.rights
]
REVOCATIONS += [Case(Mixed, one, one.rights[0]) for one in (*ONE_OF_EACH_KIND, MqttWill)]
REVOCATIONS += [Case(Internal, one, "user") for one in ONE_OF_EACH_KIND]
CONTROLS = [
    Case(backend, one, control)
    for backend in BACKENDS
    for one in ONE_OF_EACH_KIND
    for control in backend.controls
]
# The will of a user with internal permissions is checked when it is due.
REVOCATIONS += [Case(backend, MqttDelayedWill, "vhost") for backend in (Http, Ldap)]
CONTROLS += [Case(backend, MqttDelayedWill, "outage") for backend in (Http, Ldap)]


def put(node, path, body):
    status, response = http(node, "PUT", path, body)
    assert status < 300, (path, response)


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    ports = {"web_mqtt": free_port(), "web_stomp": free_port()}
    with (
        ldap.Slapd(tmp_path_factory.mktemp("slapd")) as slapd,
        ldap.Proxy(slapd) as proxy,
        AuthServer() as service,
    ):
        settings = f"{SETTINGS}auth_ldap.port = {proxy.port}\n{Ldap.settings()}{service.settings()}"
        settings += "".join(f"{name}.tcp.listener = 127.0.0.1:{port}\n" for name, port in ports.items())
        with warren(binary, tmp_path_factory.mktemp("revocation"), settings) as node:
            node.proxy, node.service = proxy, service
            node.web_mqtt_port, node.web_stomp_port = ports.values()
            yield node


def start(node, case):
    vhost = str(case)
    put(node, f"/vhosts/{vhost}", {})
    backend = case.backend(node, vhost)
    operation = case.operation(node, vhost, backend.login)
    operation.assert_running()
    return backend, operation


def expect_end(case, operation):
    def is_disconnected():
        connections = http(operation.node, "GET", f"/vhosts/{case}/connections")[1]
        return {one["user"] for one in connections} == {"guest"}

    if case.event == "user":
        eventually(is_disconnected, "the node closes the connection", TIMEOUT_S, every_s=0.5)
    else:
        operation.await_end(case.event)
    operation.close()
    if queue := operation.keeps:
        message = eventually(lambda: operation.admin.get(1, queue, True), "the message returns")
        assert message.body == b"unacknowledged"


def expect_survival(operation, was_noticed):
    eventually(was_noticed, "the node asks the backend again", TIMEOUT_S)
    operation.assert_running()


def test_a_revocation_ends_every_operation_and_a_blink_or_an_outage_ends_none(node):
    # WebSockets open last, because their clients answer the node's pings only while they read.
    cases = sorted(CONTROLS + REVOCATIONS, key=lambda case: bool(case.operation.web))
    with ThreadPoolExecutor(4) as pool:
        running = dict(zip(cases, pool.map(lambda case: start(node, case), cases), strict=True))
    with ThreadPoolExecutor(len(REVOCATIONS)) as pool, contextlib.ExitStack() as stack:
        for _, operation in running.values():
            stack.callback(operation.admin.abort)
            stack.callback(operation.close)
        noticed = {case: getattr(running[case][0], case.event)() for case in CONTROLS}
        for case in REVOCATIONS:
            running[case][0].revoke(case.event)
        checks = {case: pool.submit(expect_end, case, running[case][1]) for case in REVOCATIONS}
        failures = {str(case): check.exception() for case, check in checks.items()}
        # The later revocations have taken effect, so the earlier events would have too.
        checks = {case: pool.submit(expect_survival, running[case][1], noticed[case]) for case in CONTROLS}
        failures |= {str(case): check.exception() for case, check in checks.items()}
    assert {case: repr(error) for case, error in failures.items() if error} == {}


def test_a_lost_vhost_ends_a_ui_session_there_and_refuses_the_next_consumer(node):
    backend, consumer = start(node, case := Case(Http, Amqp, "session"))
    (user, password), cookies = backend.login, urllib.request.HTTPCookieProcessor()
    node.service.add_user(user, tags="management")
    login = json.dumps({"name": user, "password": password}).encode()
    url, ui = f"http://127.0.0.1:{node.http_port}/api", {"x-warren-pages": "1"}
    browser = urllib.request.build_opener(cookies)
    browser.open(urllib.request.Request(f"{url}/session", login, ui)).close()

    def may_fetch():
        get = json.dumps({"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}).encode()
        try:
            browser.open(urllib.request.Request(f"{url}/queues/{case}/q/get", get, ui)).close()
        except urllib.error.HTTPError as error:
            assert error.code == 401
            return False
        return True

    # The node checks consumers every 5 s, so the consumer ends while the declaration's grant is recent.
    time.sleep(8.5)
    assert may_fetch()
    logins = len(node.service.calls(user, "user"))
    consumer.client.declare(1, "q", passive=True)
    node.service.add_user(
        user, tags="management", check=lambda path, _: "deny" if path == "vhost" else "allow"
    )
    consumer.client.expect("basic.cancel")
    consumer.client.send(1, "basic.consume", queue="q")
    consumer.client.expect("channel.close", 1, reply_code=403)
    eventually(lambda: not may_fetch(), "the session is refused", TIMEOUT_S, every_s=0.5)
    assert len(node.service.calls(user, "user")) == logins, "the refusal waited for the next login"
    consumer.close()
    consumer.admin.abort()
