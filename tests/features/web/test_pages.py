"""Each page shows what is there, and does what its buttons say."""

import json
import re

import pytest
from kit import amqp
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect


def row(page, text):
    return page.get_by_role("row").filter(has_text=text)


def do(page, action):
    """Presses the button of the question that is open, and waits until it is answered."""
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name=action, exact=True).click()
    expect(dialog).to_be_hidden()


def test_the_overview_tells_how_it_is_and_leads_to_what_waits(desk, shop):
    page = desk.open("", "Overview")
    expect(page.locator(".health")).to_contain_text("Healthy")
    for node in ("n1", "n2", "n3"):
        expect(page.locator(".node").filter(has_text=node)).to_contain_text("Running")
    expect(page.locator("warren-plot canvas")).to_have_count(2)
    page.locator(".card").filter(has_text="Backlogs without consumers").get_by_role(
        "link", name="mails"
    ).click()
    expect(page.get_by_role("heading", level=1, name="mails")).to_be_visible()


def test_a_search_for_queues_is_kept_in_the_address(desk, shop):
    page = desk.open(f"queues/{shop.path}", "Queues")
    expect(page.locator("tbody tr")).to_have_count(5)
    page.keyboard.press("/")
    page.keyboard.type("^(mails|billing)$")
    expect(page.locator("main")).to_contain_text("No queues match the filter")
    page.get_by_label("Regex").check()
    expect(page.locator("tbody tr")).to_have_count(2)
    page.get_by_role("button", name="Has DLX").click()
    expect(page.locator("tbody tr")).to_have_count(1)
    assert "only=dead_letters" in page.url and "use_regex=true" in page.url
    page.reload()
    expect(page.locator("tbody tr")).to_have_count(1)
    expect(page.get_by_role("link", name="billing")).to_be_visible()


def test_an_update_of_the_page_keeps_what_is_being_typed(desk, shop):
    page = desk.open(f"queues/{shop.path}", "Queues")
    expect(page.locator("tbody tr")).to_have_count(5)
    # The menu button renders the page before the search starts.
    seen = page.locator("[data-search]").evaluate("""async (field) => {
        field.value = "mai";
        field.dispatchEvent(new Event("input"));
        document.querySelector(".burger").click();
        await new Promise(requestAnimationFrame);
        return [document.querySelector(".burger").ariaExpanded, field.value];
    }""")
    assert seen == ["true", "mai"]


def test_queues_are_ordered_by_a_click(desk, shop):
    page = desk.open(f"queues/{shop.path}", "Queues")
    page.get_by_role("button", name="Total", exact=True).click()
    expect(page.locator("th[aria-sort=descending]")).to_have_text(re.compile("Total"))
    expect(page.locator("tbody tr").last).to_contain_text("graveyard")


def test_several_queues_are_deleted_at_once(desk, shop):
    for name in ("old-1", "old-2"):
        assert http(shop.node, "PUT", f"/queues/{shop.path}/{name}", {"durable": True})[0] == 201
    page = desk.open(f"queues/{shop.path}?name=old", "Queues")
    expect(page.locator("tbody tr")).to_have_count(2)
    page.get_by_label("all on this page").check()
    page.get_by_role("button", name="Delete …").click()
    do(page, "Delete")
    expect(page.locator("main")).to_contain_text("No queues match the filter")
    assert http(shop.node, "GET", f"/queues/{shop.path}/old-1")[0] == 404


def test_a_queue_is_made_with_its_arguments(desk, shop):
    page = desk.open(f"queues/{shop.path}", "Queues")
    page.get_by_role("button", name="Add a new queue").click()
    page.get_by_label("Name", exact=True).fill("made here")
    page.get_by_role("button", name="max-length", exact=True).click()
    page.keyboard.type("5")
    do(page, "Add queue")
    expect(page.get_by_role("heading", level=1, name="made here")).to_be_visible()
    status, queue = http(shop.node, "GET", f"/queues/{shop.path}/made%20here")
    assert (status, queue["arguments"]) == (200, {"x-max-length": 5})
    page.get_by_role("button", name="Delete …").click()
    do(page, "Delete")
    expect(page.get_by_role("heading", level=1, name="Queues")).to_be_visible()


def test_a_queue_tells_which_policy_each_setting_comes_from(desk, shop):
    policy = {
        "pattern": "^billing$",
        "definition": {"max-length": 500, "message-ttl": 60_000},
        "apply-to": "queues",
    }
    assert http(shop.node, "PUT", f"/policies/{shop.path}/short", policy)[0] == 201
    page = desk.open(f"queues/{shop.path}/billing", "billing")
    settings = page.locator(".card").filter(has_text="Effective settings")
    expect(settings.get_by_role("row", name="max-length")).to_contain_text("policy short")
    # Of two limits the lower one counts.
    expect(settings.get_by_role("row", name="message-ttl")).to_contain_text("60000")
    expect(settings.get_by_role("row", name="message-ttl")).to_contain_text("argument: 3600000")
    expect(settings.get_by_role("row", name="dead-letter-exchange")).to_contain_text("argument")
    expect(page.locator(".card").filter(has_text="Bindings")).to_contain_text("order.paid.*")


def test_a_quorum_queue_shows_the_policy_values_that_override_its_arguments(desk, shop):
    arguments = {"x-queue-type": "quorum", "x-overflow": "drop-head", "x-delivery-limit": -1}
    policy = {"pattern": "^jobs$", "definition": {"overflow": "reject-publish", "delivery-limit": 3}}
    queue = f"/queues/{shop.path}/jobs"
    assert http(shop.node, "PUT", queue, {"durable": True, "arguments": arguments})[0] == 201
    assert http(shop.node, "PUT", f"/policies/{shop.path}/jobs", policy)[0] == 201
    page = desk.open(queue[1:], "jobs")
    expect(row(page, "overflow")).to_contain_text("policy jobs (argument: drop-head)")
    expect(row(page, "delivery-limit")).to_contain_text("policy jobs (argument: -1)")
    assert http(shop.node, "DELETE", queue)[0] == 204
    assert http(shop.node, "DELETE", f"/policies/{shop.path}/jobs")[0] == 204


def test_a_message_is_published_from_the_page_and_counted_within_seconds(desk, shop):
    page = desk.open(f"queues/{shop.path}/graveyard", "graveyard")
    page.get_by_role("button", name="Publish message …").click()
    page.get_by_label("Payload").fill("hello")
    do(page, "Publish message")
    expect(page.locator(".facts").first).to_contain_text(re.compile(r"Ready\s*1"))
    page.get_by_role("button", name="Purge …").click()
    do(page, "Purge")
    expect(page.locator(".facts").first).to_contain_text(re.compile(r"Ready\s*0"))


def test_an_exchange_is_a_picture_of_where_it_sends_to(desk, shop):
    page = desk.open(f"exchanges/{shop.path}/orders", "orders")
    picture = page.locator(".diagram")
    expect(picture.get_by_role("link", name="billing")).to_be_visible()
    # What is behind the exchange `audit` is shown, too.
    expect(picture.get_by_role("link", name="archive")).to_be_visible()
    page.get_by_role("button", name="Add binding …").click()
    page.get_by_label("Name", exact=True).fill("graveyard")
    page.get_by_label("Routing key").last.fill("order.dead")
    do(page, "Bind")
    expect(picture.get_by_role("link", name="graveyard")).to_be_visible()
    picture.get_by_role("button", name="unbind graveyard").click()
    do(page, "Unbind")
    expect(picture.get_by_role("link", name="graveyard")).to_be_hidden()


def test_an_exchange_shows_its_message_rates(desk, shop):
    page = desk.open(f"exchanges/{shop.path}/amq.fanout", "amq.fanout")
    rates = page.locator(".card").filter(has_text="Message rates")
    expect(rates).to_contain_text("Currently idle")
    message = {"routing_key": "", "payload": "x", "payload_encoding": "string", "properties": {}}

    def shows_a_rate():
        assert http(shop.node, "POST", f"/exchanges/{shop.path}/amq.fanout/publish", message)[0] == 200
        return re.search(r"Publish \(In\)\s*[\d.]*[1-9]", rates.inner_text())

    eventually(shows_a_rate, "the incoming rate is above zero")
    # The exchange has no bindings.
    expect(rates).to_contain_text(re.compile(r"Publish \(Out\)\s*0/s"))


def test_a_queue_shows_who_holds_its_deliveries(desk, shop, nodes):
    client = amqp.Client(*nodes[1].address).login(vhost=shop.vhost, name="<b>mailer</b>")
    client.confirm_channel(1)
    client.declare(1, "outbox", durable=True)
    client.publish_confirmed(1, "", "outbox", b"1", b"2", b"3")
    client.call(1, "basic.qos", prefetch_count=2)
    client.consume(1, "outbox", "sender-1")
    client.deliveries(2)
    consumer = row(desk.open(f"queues/{shop.path}/outbox", "outbox"), "sender-1")
    expect(consumer.get_by_role("link")).to_have_text("<b>mailer</b>")
    expect(consumer).to_contain_text(f"127.0.0.1:{client.socket.getsockname()[1]}, user guest")
    expect(consumer.locator("td.c-unacked")).to_have_text("2")
    expect(consumer.locator("td.c-oldest")).to_have_text(re.compile(r"\d+ (s|min)"))
    client.call(1, "channel.close")
    client.channel(2)
    client.call(2, "queue.delete", queue="outbox")
    client.close()


def test_a_connection_is_closed_with_a_reason(desk, shop, nodes):
    client = amqp.Client(*nodes[1].address).login(vhost=shop.vhost)
    client.channel(1)
    client.call(1, "basic.consume", queue="mails", consumer_tag="reader-1")
    port = client.socket.getsockname()[1]
    page = desk.open("consumers?search=reader-1", "Consumers")
    expect(row(page, "reader-1")).to_contain_text("mails")
    page = desk.open("channels", "Channels")
    expect(row(page, str(port))).to_be_visible()
    page = desk.open(f"connections?search={port}", "Connections")
    page.get_by_role("link", name=str(port)).click()
    page.get_by_role("button", name="Force close …").click()
    page.get_by_label("Reason").fill("lunch")
    do(page, "Force close")
    while (method := client.recv()).name != "connection.close":
        pass
    assert method.reply_text.endswith("lunch")


def test_users_get_permissions_whose_reach_is_shown_first(desk, shop):
    page = desk.open("users", "Users")
    page.get_by_role("button", name="Add a user").click()
    page.get_by_label("Username", exact=True).fill("clerk")
    page.get_by_label("Password").fill("secret")
    page.get_by_role("checkbox", name="management can").check()
    do(page, "Add user")
    row(page, "clerk").get_by_role("button", name="Set permissions …").click()
    page.get_by_label("Virtual host").select_option(shop.vhost)
    page.get_by_label("read").fill("^(mails|archive)$")
    expect(page.get_by_role("dialog")).to_contain_text("matches 2 queues")
    do(page, "Save")
    status, permission = http(shop.node, "GET", f"/permissions/{shop.path}/clerk")
    assert (status, permission["read"]) == (200, "^(mails|archive)$")
    row(page, "clerk").get_by_role("button", name="Delete …").click()
    do(page, "Delete")
    expect(row(page, "clerk")).to_be_hidden()


def test_a_policy_shows_what_it_reaches_and_what_it_loses_against(desk, shop):
    strong = {"pattern": ".*", "definition": {"max-length": 9}, "apply-to": "queues", "priority": 9}
    assert http(shop.node, "PUT", f"/policies/{shop.path}/strong", strong)[0] == 201
    page = desk.open("policies", "Policies")
    expect(row(page, "strong")).to_be_visible()
    page.get_by_role("button", name="Add a policy").click()
    page.get_by_label("Virtual host").select_option(shop.vhost)
    page.get_by_label("Name", exact=True).fill("weak")
    page.get_by_label("Pattern").fill("^mail")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("matches 1 queue, 0 exchanges: mails")
    expect(dialog).to_contain_text("higher priority: strong")
    page.get_by_label("Definition").fill("max-length = 100")
    do(page, "Add policy")
    expect(row(page, "weak")).to_contain_text("100")
    for name in ("strong", "weak"):
        assert http(shop.node, "DELETE", f"/policies/{shop.path}/{name}")[0] == 204


def test_virtual_hosts_limits_and_parameters_are_edited(desk, nodes):
    page = desk.open("vhosts", "Virtual hosts")
    page.get_by_role("button", name="Add a new virtual host").click()
    page.get_by_label("Name", exact=True).fill("rooms")
    do(page, "Add virtual host")
    expect(row(page, "rooms")).to_be_visible()
    page = desk.open("limits", "Limits")
    page.locator(".card").filter(has_text="Virtual host limits").get_by_role("button", name="Add …").click()
    page.get_by_role("dialog").get_by_label("Virtual host").select_option("rooms")
    page.get_by_label("Value").fill("3")
    expect(page.get_by_role("dialog")).to_contain_text("Current usage: 0.")
    do(page, "Save")
    expect(row(page, "rooms")).to_contain_text(re.compile(r"max-queues\s*3"))
    page = desk.open("parameters", "Parameters")
    page.locator(".card").filter(has_text="Global parameters").get_by_role("button", name="Add …").click()
    page.get_by_label("Name", exact=True).fill("on-call")
    page.get_by_label("Value").fill('{"phone": 5}')
    do(page, "Save")
    expect(row(page, "on-call")).to_contain_text('{"phone":5}')
    page = desk.open("vhosts", "Virtual hosts")
    row(page, "rooms").get_by_role("button", name="Delete …").click()
    expect(page.get_by_role("dialog")).to_contain_text("deletes 0 queues")  # Not those of other vhosts.
    page.get_by_label("Type").fill("rooms")
    do(page, "Delete virtual host")
    expect(row(page, "rooms")).to_be_hidden()
    assert http(nodes[0], "DELETE", "/global-parameters/on-call")[0] == 204


def test_a_shovel_is_made_seen_at_work_and_deleted(desk, shop, nodes):
    page = desk.open("links", "Shovels and federation")
    page.get_by_role("button", name="Add a new shovel").click()
    page.get_by_label("Name", exact=True).fill("mover")
    page.get_by_label("Source queue").fill("left")
    page.get_by_label("Destination queue").fill("right")
    do(page, "Add shovel")
    expect(row(page, "mover")).to_contain_text(re.compile("(?<!not )running"))
    expect(row(page, "mover")).to_contain_text("this cluster")
    row(page, "mover").get_by_role("button", name="Delete …").click()
    do(page, "Delete")
    expect(row(page, "mover")).to_be_hidden()
    for queue in ("left", "right"):
        assert http(nodes[0], "DELETE", f"/queues/%2F/{queue}")[0] == 204


def test_a_new_shovel_reads_from_the_vhost_that_it_is_added_to(desk, shop, nodes):
    for vhost in ("%2F", shop.path):
        assert http(nodes[0], "PUT", f"/queues/{vhost}/inbox", {"durable": True})[0] == 201
        body = {"routing_key": "inbox", "payload": vhost, "payload_encoding": "string", "properties": {}}
        assert http(nodes[0], "POST", f"/exchanges/{vhost}/amq.default/publish", body)[1]["routed"]

    def peek(vhost, queue):
        options = {"count": 5, "ackmode": "ack_requeue_true", "encoding": "auto"}
        status, messages = http(nodes[0], "POST", f"/queues/{vhost}/{queue}/get", options)
        return [message["payload"] for message in messages] if status == 200 else []

    page = desk.open("links", "Shovels and federation")
    page.get_by_role("button", name="Add a new shovel").click()
    page.get_by_role("dialog").locator("select[name=vhost]").select_option(shop.vhost)
    page.get_by_label("Name", exact=True).fill("tenant")
    page.get_by_label("Source queue").fill("inbox")
    page.get_by_label("Destination queue").fill("outbox")
    do(page, "Add shovel")
    eventually(lambda: peek(shop.path, "outbox") == [shop.path], "the shovel has moved its vhost's message")
    assert peek("%2F", "inbox") == ["%2F"]
    expect(row(page, "tenant").get_by_text(f"in {shop.vhost}")).to_have_count(2)
    assert http(nodes[0], "DELETE", f"/parameters/shovel/{shop.path}/tenant")[0] == 204
    for vhost, queue in ("%2F", "inbox"), (shop.path, "inbox"), (shop.path, "outbox"):
        assert http(nodes[0], "DELETE", f"/queues/{vhost}/{queue}")[0] == 204


def test_an_import_shows_first_what_it_would_change(desk, nodes, tmp_path):
    status, definitions = http(nodes[0], "GET", "/definitions")
    assert status == 200
    definitions["vhosts"].append({"name": "imported"})
    path = tmp_path / "definitions.json"
    path.write_text(json.dumps(definitions))
    page = desk.open("", "Overview")
    with page.expect_download() as download:
        page.get_by_role("button", name="Export definitions").click()
    assert download.value.suggested_filename.startswith("definitions-")
    page.get_by_role("button", name="Import definitions …").click()
    page.get_by_role("dialog").get_by_label("Definitions file").set_input_files(path)
    expect(page.get_by_role("dialog")).to_contain_text("create vhost 'imported'")
    do(page, "Import")
    assert http(nodes[0], "DELETE", "/vhosts/imported")[0] == 204


def test_anything_is_found_by_its_name(desk, shop):
    page = desk.open("cluster", "Cluster")
    page.keyboard.press("f")
    page.get_by_label("Search queues, exchanges and connections").fill("gravey")
    expect(page.locator(".finder li")).to_have_count(1)
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", level=1, name="graveyard")).to_be_visible()


def test_a_clerk_sees_only_what_is_his(window, shop, nodes):
    assert http(nodes[0], "PUT", "/users/eve", {"password": "eve", "tags": "management"})[0] == 201
    eve = window(nodes[0]).login("eve", "eve")
    expect(eve.page.get_by_role("link", name="Users")).to_be_hidden()
    expect(eve.page.locator(".totals")).to_contain_text("0 queues")
    page = eve.open(f"queues/{shop.path}/mails")
    expect(page.locator("main")).to_contain_text("not authorised")
    assert http(nodes[0], "DELETE", "/users/eve")[0] == 204


def test_a_node_is_drained_and_taken_back(desk):
    page = desk.open("cluster", "Cluster")
    second = page.locator(".node").filter(has_text="n2")
    second.get_by_role("button", name="Drain …").click()
    do(page, "Drain")
    expect(second).to_contain_text("Shard leaders0")
    expect(second).to_contain_text("Drained")
    expect(second).to_contain_text("which no other node can take")
    expect(second).not_to_contain_text("Replicas moved")
    second.get_by_role("button", name="Undrain …").click()
    do(page, "Undrain")
    expect(second).to_contain_text("Running")


@pytest.mark.limit(180)
def test_a_failover_is_seen_while_it_happens(desk, cluster, shop):
    victim = cluster.nodes[2]
    page = desk.open("cluster", "Cluster")
    expect(page.locator(".node").filter(has_text="n3")).to_contain_text("Running")
    victim.kill()
    assert not victim.running
    expect(page.locator(".node").filter(has_text="n3")).to_contain_text("Unreachable")
    expect(page.locator(".health")).to_contain_text("n3 is unreachable")
    # Everything can be looked at and changed meanwhile.
    expect(page.locator("main")).to_contain_text("All shards have a leader")
    page.locator(".health").click()
    expect(page.locator(".problems")).to_contain_text("Nodes are down or unreachable: n3.")
    for address, title in [
        ("", "Overview"),
        ("queues", "Queues"),
        ("exchanges", "Exchanges"),
        ("connections", "Connections"),
    ]:
        desk.open(address, title)
    page = desk.open(f"queues/{shop.path}/mails", "mails")
    expect(page.locator(".head")).to_contain_text("2 of 3 replicas online")
    victim.start()
    victim.wait_ready()
    expect(page.locator(".health")).to_contain_text("Healthy")


def test_a_node_that_dies_leaves_its_page_as_it_was(window, cluster, shop):
    last = cluster.nodes[2]
    there = window(last).login()
    page = there.open(f"queues/{shop.path}/mails", "mails")
    last.kill()
    assert not last.running
    expect(page.locator(".health")).to_contain_text("Disconnected")
    expect(page.get_by_role("heading", level=1, name="mails")).to_be_visible()
    last.start()
    last.wait_ready()
    # Without a new login: the cluster knows the session.
    expect(page.locator(".health")).to_contain_text("Healthy")
    eventually(lambda: last.http("/api/whoami")["name"] == "guest", "it answers others, too")
