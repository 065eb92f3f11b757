"""The TLS listeners that RabbitMQ's keys configure, with the certificates that its users have."""

import socket
import ssl
import subprocess
import urllib.request

import pytest
from kit import amqp, mqtt, stomp, stream, websocket
from kit import cluster as clusters
from kit.certificates import Authority

LISTENERS = ("prometheus", "web_mqtt", "web_stomp")


def issue(folder, name, issuer, extensions=None, days=30):
    """Without extensions, the result is an X.509 v1 certificate."""

    def openssl(line):
        return subprocess.run(["openssl", *line.split()], cwd=folder, check=True, capture_output=True).stdout

    openssl(
        f"req -new -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes "
        f"-subj /CN={name.partition('-')[0]} -keyout {name}.key -out {name}.csr"
    )
    sign = f"x509 -req -in {name}.csr -CA {issuer}.pem -CAkey {issuer}.key -days {days} -out {name}.pem"
    (folder / "extensions").write_text(extensions or "")
    openssl(f"{sign} -set_serial 1" + (" -extfile extensions" if extensions else ""))
    if not extensions and b"Version: 1" not in openssl(f"x509 -in {name}.pem -noout -text"):
        pytest.skip("this OpenSSL cannot issue X.509 v1 certificates")


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    root = Authority(folder, "root")
    for name in LISTENERS:
        root.issue(name, f"/CN={name}")
    root.issue("client", "/CN=guest")
    return folder


def context(folder, client=None, version=ssl.TLSVersion.TLSv1_3):
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    made.load_verify_locations(folder / "root-ca.pem")
    made.maximum_version = version
    if client:
        made.load_cert_chain(folder / f"{client}.pem", folder / f"{client}.key")
    return made


def node_with(binary, tmp_path, keys):
    (tmp_path / "rabbitmq.conf").write_text(keys)
    cluster = clusters.Cluster(binary, tmp_path / "nodes", size=1)
    cluster.nodes[0].options = ["--config", str(tmp_path / "rabbitmq.conf")]
    return cluster


def test_metrics_and_websocket_listeners_have_their_own_certificates(binary, tmp_path, folder):
    ports = {name: clusters.free_port() for name in LISTENERS}
    keys = "".join(
        f"{name}.ssl.ip = 127.0.0.1\n{name}.ssl.port = {port}\n{name}.ssl.certfile = {folder}/{name}.pem\n"
        f"{name}.ssl.keyfile = {folder}/{name}.key\n{name}.ssl.cacertfile = {folder}/root-ca.pem\n"
        for name, port in ports.items()
    )
    keys += "prometheus.ssl.verify = verify_peer\nweb_mqtt.ssl.verify = verify_peer\n"

    def open_websocket(name, client, **options):
        def wrap(plain):
            secured = context(folder, client).wrap_socket(plain, server_hostname="localhost")
            assert secured.getpeercert()["subject"] == ((("commonName", name),),)
            return secured

        return websocket.WebSocket(ports[name], wrap=wrap, **options)

    def scrape(client):
        url = f"https://127.0.0.1:{ports['prometheus']}/metrics"
        with urllib.request.urlopen(url, context=context(folder, client), timeout=20) as response:
            return response.read()

    as_mqtt = {"protocols": ("mqtt",), "kind": websocket.BINARY}
    with node_with(binary, tmp_path, keys):
        assert b"rabbitmq_connections" in scrape("client")
        client = mqtt.Client(None, client_id="web", transport=open_websocket("web_mqtt", "client", **as_mqtt))
        assert client.open().subscribe("web") == [0]
        # As in RabbitMQ, a certificate is required with `verify_peer`, and not without `verify`.
        stomp.Client(open_websocket("web_stomp", None, protocols=("v12.stomp",))).login()
        with pytest.raises(OSError):
            scrape(None)
        with pytest.raises(OSError):
            open_websocket("web_mqtt", None, **as_mqtt)


def test_stream_listeners_advertise_their_own_addresses(binary, tmp_path, folder):
    plain, secure = clusters.free_port(), clusters.free_port()
    keys = (
        f"stream.listeners.tcp.1 = 127.0.0.1:{plain}\nstream.listeners.ssl.1 = 127.0.0.1:{secure}\n"
        f"ssl_options.certfile = {folder}/web_mqtt.pem\nssl_options.keyfile = {folder}/web_mqtt.key\n"
        "stream.advertised_host = mq.example\nstream.advertised_tls_port = 443\n"
        "stream.frame_max = 65536\nstream.heartbeat = 7\n"
    )
    with node_with(binary, tmp_path, keys):
        connected = socket.create_connection(("127.0.0.1", secure), 20)
        secured = context(folder).wrap_socket(connected, server_hostname="localhost")
        for options, port in (({"address": ("127.0.0.1", plain)}, plain), ({"transport": secured}, 443)):
            with stream.Connection(**options).login() as client:
                assert client.opened == {"advertised_host": "mq.example", "advertised_port": str(port)}
                assert (client.offered.frame_max, client.offered.heartbeat) == (65536, 7)


def test_v1_certificates_work_and_the_ca_file_completes_the_chain(binary, tmp_path, folder):
    issue(folder, "middle", "root-ca", "basicConstraints=critical,CA:TRUE")
    issue(folder, "localhost", "middle")
    issue(folder, "guest", "middle")
    issue(folder, "guest-expired", "middle", days=-1)
    # This CA has the right name, but another key.
    issue(folder, "middle-other", "root-ca", "basicConstraints=critical,CA:TRUE")
    issue(folder, "guest-other", "middle-other")
    (folder / "cas.pem").write_text(
        (folder / "root-ca.pem").read_text() + (folder / "middle.pem").read_text()
    )
    port = clusters.free_port()
    keys = (
        f"listeners.ssl.1 = 127.0.0.1:{port}\nssl_options.certfile = {folder}/localhost.pem\n"
        f"ssl_options.keyfile = {folder}/localhost.key\nssl_options.cacertfile = {folder}/cas.pem\n"
        "ssl_options.verify = verify_peer\nauth_mechanisms.1 = EXTERNAL\nauth_mechanisms.2 = PLAIN\n"
        "ssl_cert_login_from = common_name\n"
    )

    def log_in(name, version):
        client = amqp.Client("127.0.0.1", port)
        client.socket = context(folder, name, version).wrap_socket(client.socket, server_hostname="localhost")
        client.start()
        client.send(0, "connection.start-ok", mechanism="EXTERNAL", response="", locale="en_US")
        client.expect("connection.tune", 0)

    with node_with(binary, tmp_path, keys):
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            log_in("guest", version)
            for name in ("guest-expired", "guest-other"):
                with pytest.raises((OSError, amqp.ClosedByPeer)):
                    log_in(name, version)
