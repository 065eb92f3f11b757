"""Messages are stored on the volume that outlives the container, and an existing store stays in use."""

import os
import re
import subprocess

import pytest
from kit import amqp
from kit.cluster import ROOT

HOME, MNESIA, SYSTEM = "/var/lib/rabbitmq", "/var/lib/rabbitmq/mnesia", "/var/lib/warren"
ENV_FILE = "/etc/rabbitmq/rabbitmq-env.conf"
UNIT = (ROOT / "deploy/systemd/warren.service").read_text()
# The variables that systemd derives from the unit.
SERVICE = dict(re.findall(r"^Environment=(\w+)=(.*)", UNIT, re.M)) | {
    "STATE_DIRECTORY": "/var/lib/" + re.search(r"^StateDirectory=(.*)", UNIT, re.M)[1],
    "RABBITMQ_CONF_ENV_FILE": "",
}
EARLIER_SERVICE = SERVICE | {"WARREN_DATA_DIR": SYSTEM}
ON_DISK = {"/etc/warren/warren.toml": 'data_dir = "/disk"\n'}


@pytest.fixture
def volume(image, tmp_path_factory):
    def create(owner=999):
        path = tmp_path_factory.mktemp("volume")
        path.chmod(0o755)
        os.chown(path, owner, owner)
        return path

    return create


@pytest.fixture
def create(container):
    def with_files(mounts, variables=None, files=None, **options):
        box = container(mounts=mounts, variables={"WARREN_SHARDS": "1"} | (variables or {}), **options)
        for path, text in (files or {}).items():
            box.write(path, text)
        return box

    return with_files


def visit(box):
    """Starts the node, publishes one message and stops the node. Returns the earlier number of messages."""
    with box.start().network:
        client = amqp.Client("127.0.0.1", 5672).login()
    client.confirm_channel(1)
    client.declare(1, "orders", durable=True)
    found = client.ready(1, "orders")
    client.publish_confirmed(1, "", "orders", b"order", delivery_mode=2)
    client.close()
    # This command needs the admin socket, so root must find the node's directory too.
    box.exec("rabbitmqctl suspend_listeners", user="0:0", variables={"STATE_DIRECTORY": ""})
    assert box.stop() == 0
    return found


def output(box, status):
    assert box.start(ready=None).wait() == status
    return box.log()


@pytest.mark.parametrize(
    ("point", "variables", "files"),
    [
        (HOME, {}, {}),
        (MNESIA, {}, {}),
        (f"{MNESIA}/rabbit@a", {"RABBITMQ_NODENAME": "rabbit@a"}, {}),
        ("/bitnami/rabbitmq/mnesia", {}, {}),
        ("/data", {"RABBITMQ_MNESIA_BASE": "/data/new"}, {}),
        ("/data", {"RABBITMQ_MNESIA_BASE": "/tmp", "RABBITMQ_MNESIA_DIR": "/data"}, {}),
        ("/quorum queues", {"RABBITMQ_QUORUM_DIR": "/quorum queues"}, {}),
        (HOME, {"RABBITMQ_MNESIA_BASE": "/etc/rabbitmq/not-a-volume"}, {}),
        (SYSTEM, {"RABBITMQ_MNESIA_BASE": "/etc/rabbitmq/not-a-volume"}, {}),
        ("/data", {}, {ENV_FILE: "MNESIA_BASE=/data\n"}),
    ],
)
def test_a_new_container_finds_the_messages_on_rabbitmqs_volume(create, volume, point, variables, files):
    mounts = {point: volume()}
    assert [visit(create(mounts, variables, files, hostname=name)) for name in "ab"] == [0, 1]


@pytest.mark.parametrize("point", [HOME, MNESIA])
def test_a_new_node_refuses_a_root_owned_volume_until_the_remedy_is_applied(create, volume, point):
    mounts = {point: volume(owner=0)}
    assert "chown -R 999" in output(create(mounts), 78)
    os.chown(mounts[point], 999, 0)
    assert [visit(create(mounts)) for _ in range(2)] == [0, 1]


@pytest.mark.parametrize("earlier_starts", [0, 1])
def test_a_start_as_root_works_and_the_owners_next_start_names_the_remedy(create, volume, earlier_starts):
    mounts, remedy = {SYSTEM: volume()}, f"chown -R 999 '{SYSTEM}'"
    for _ in range(earlier_starts):
        visit(create(mounts))
    as_root = create(mounts, user="0:0")
    assert visit(as_root) == earlier_starts and remedy in as_root.log()
    assert remedy in output(create(mounts), 1)
    # Another user must not be advised to change the owner.
    log = output(create({"/disk": mounts[SYSTEM]}, {"WARREN_DATA_DIR": "/disk"}, user="1000:1000"), 1)
    assert "Permission denied" in log and "chown" not in log
    subprocess.run(["chown", "-R", "999", mounts[SYSTEM]], check=True)
    as_owner = create(mounts)
    assert visit(as_owner) == earlier_starts + 1 and "chown" not in as_owner.log()


def test_rabbitmqs_own_data_is_reported_and_its_writable_directory_is_used(create, volume):
    home = volume(owner=0)
    (home / "mnesia/rabbit@old/msg_stores").mkdir(parents=True)
    os.chown(home / "mnesia", 999, 999)
    first = create({HOME: home})
    assert [visit(first), visit(create({HOME: home}))] == [0, 1]
    assert "warren migrate" in first.log()


def test_a_path_that_needs_a_shell_stops_only_a_new_node(create, volume):
    mounts, files = {SYSTEM: volume()}, {ENV_FILE: "MNESIA_BASE=$(cat /etc/disk)\n"}
    assert "MNESIA_BASE" in output(create(mounts, files=files), 78)
    assert [visit(create(mounts)), visit(create(mounts, files=files))] == [0, 1]


@pytest.mark.parametrize(("point", "directory"), [(SYSTEM, "."), (HOME, "warren")])
def test_a_store_outside_the_volume_is_kept_until_it_is_copied_there(create, volume, point, directory):
    mounts = {point: volume()}
    assert visit(create(mounts)) == 0
    mounts[MNESIA] = volume(owner=0)
    box = create(mounts)
    assert visit(box) == 1 and "outside RabbitMQ's data volume" in box.log()
    subprocess.run(["cp", "-a", mounts[point] / directory, mounts[MNESIA] / "warren"], check=True)
    assert visit(box) == 2 and "outside" not in box.log()
    assert visit(create({MNESIA: mounts[MNESIA]})) == 3


def test_a_store_is_found_after_a_variable_has_named_another_volume(create, volume):
    mounts = {"/bitnami/rabbitmq/mnesia": volume(), "/data": volume()}
    assert [visit(create(mounts)), visit(create(mounts, {"RABBITMQ_MNESIA_BASE": "/data"}))] == [0, 1]


def test_an_unused_store_does_not_override_data_dir_in_the_image(create, volume):
    mounts = {SYSTEM: volume(), "/disk": volume()}
    assert visit(create(mounts, {"WARREN_DATA_DIR": SYSTEM})) == 0
    assert visit(create(mounts, files=ON_DISK)) == 0


def test_the_service_uses_data_dir_from_its_file(create, volume):
    # The volume of a RabbitMQ on the same host does not concern the service.
    mounts = {SYSTEM: volume(), "/disk": volume(), HOME: volume()}
    assert visit(create(mounts, SERVICE)) == 0
    box = create(mounts, SERVICE, ON_DISK)
    assert visit(box) == 0 and f"previous store in {SYSTEM}" in box.log()
    assert visit(create({"/disk": mounts["/disk"]}, SERVICE, ON_DISK)) == 1


def test_the_service_names_the_remedy_for_a_read_only_directory(create, volume):
    assert "ReadWritePaths=/disk" in output(create({"/disk:ro": volume()}, SERVICE, ON_DISK), 78)


@pytest.mark.parametrize("has_outdated_copy", [False, True])
def test_an_upgraded_service_keeps_the_store_that_its_earlier_unit_chose(create, volume, has_outdated_copy):
    mounts = {SYSTEM: volume(), "/disk": volume()}
    earlier = create(mounts, EARLIER_SERVICE, ON_DISK)
    assert visit(earlier) == 0
    if has_outdated_copy:
        subprocess.run(["cp", "-aT", mounts[SYSTEM], mounts["/disk"]], check=True)
    assert visit(earlier) == 1
    box = create(mounts, SERVICE, ON_DISK)
    assert [visit(box), visit(box)] == [2, 3] and "ignoring data_dir" in box.log()
    files = ON_DISK | {"/etc/default/warren": "WARREN_HEARTBEAT_S=5\n"}
    checked = output(
        create(mounts, {"RABBITMQ_CONF_ENV_FILE": ""}, files, command=["server", "--check-config"]), 0
    )
    assert f'data_dir = "{SYSTEM}"' in checked and "ignoring data_dir" in checked
    assert "also has WARREN_HEARTBEAT_S" in checked
