"""Sessions: on every node, until they are ended; changes by them come from our own pages only."""

import json
import urllib.error
import urllib.request

import pytest
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect

from .proxy import Proxy

OWN = {"x-warren-pages": "1"}


def ask(node, method, path, body=None, headers=None, cookie=None):
    """Status, headers and JSON of an answer to whoever has only this cookie."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{node.http_port}/api{path}", data, method=method)
    for key, value in {**(headers or {}), **({"cookie": cookie} if cookie else {})}.items():
        request.add_header(key, value)
    try:
        with urllib.request.urlopen(request, timeout=60) as answer:
            status, head, text = answer.status, answer.headers, answer.read()
    except urllib.error.HTTPError as error:
        status, head, text = error.code, error.headers, error.read()
    return status, head, json.loads(text) if text else None


def log_in(node, name="guest", password="guest", **headers):
    status, head, user = ask(
        node, "POST", "/session", {"name": name, "password": password}, {**OWN, **headers}
    )
    assert (status, user["name"]) == (200, name)
    return head["set-cookie"]


def test_a_session_is_known_to_every_node_and_ends_on_all(nodes):
    cookie = log_in(nodes[0]).split(";")[0]
    for node in nodes:
        assert ask(node, "GET", "/whoami", cookie=cookie)[0] == 200
    assert ask(nodes[1], "DELETE", "/session", headers=OWN, cookie=cookie)[0] == 204
    for node in nodes:
        assert ask(node, "GET", "/whoami", cookie=cookie)[0] == 401


def test_a_cookie_is_hidden_from_scripts_and_other_sites(nodes):
    flags = {flag.strip() for flag in log_in(nodes[0]).split(";")[1:]}
    assert {"HttpOnly", "SameSite=Strict", "Max-Age=43200"} == flags
    assert "Secure" in log_in(nodes[0], **{"x-forwarded-proto": "https"})


def test_a_change_with_a_cookie_comes_from_our_own_pages_only(nodes):
    cookie = log_in(nodes[0]).split(";")[0]
    path, body = "/global-parameters/from-elsewhere", {"value": 1}
    status, _, answer = ask(nodes[0], "PUT", path, body, cookie=cookie)
    assert (status, answer["error"]) == (401, "not_authorised")
    assert http(nodes[0], "GET", path)[0] == 404
    assert ask(nodes[0], "PUT", path, body, OWN, cookie)[0] == 201
    assert http(nodes[0], "DELETE", path)[0] == 204
    # Another site cannot log somebody in, either.
    assert ask(nodes[0], "POST", "/session", {"name": "guest", "password": "guest"})[0] == 401
    # And no browser is told that it may send the header from there.
    status, head, _ = ask(nodes[0], "OPTIONS", path, headers={"origin": "http://evil.example"})
    assert status == 200 and not [name for name in head if name.lower().startswith("access-control")]


def test_a_new_password_ends_sessions(nodes):
    assert http(nodes[0], "PUT", "/users/sam", {"password": "one", "tags": "management"})[0] == 201
    cookie = log_in(nodes[0], "sam", "one").split(";")[0]
    assert ask(nodes[2], "GET", "/whoami", cookie=cookie)[0] == 200
    assert http(nodes[0], "PUT", "/users/sam", {"password": "two", "tags": "management"})[0] == 204
    for node in nodes:
        eventually(lambda: ask(node, "GET", "/whoami", cookie=cookie)[0] == 401, "the session is over")
    assert http(nodes[0], "DELETE", "/users/sam")[0] == 204


def test_sessions_are_neither_listed_nor_exported(nodes):
    log_in(nodes[0])
    for path in ("/global-parameters", "/definitions"):
        assert "session" not in json.dumps(http(nodes[0], "GET", path)[1])


def test_a_wrong_password_is_told_and_the_page_stays_after_a_new_login(window, nodes, shop):
    here = window(nodes[0])
    here.page.goto(here.base)
    here.page.get_by_label("Username").fill("guest")
    here.page.get_by_label("Password").fill("wrong")
    here.page.get_by_role("button", name="Log in").click()
    expect(here.page.get_by_role("alert")).to_contain_text("Login failed")
    here.page.get_by_label("Password").fill("guest")
    here.page.get_by_role("button", name="Log in").click()
    page = here.open(f"queues/{shop.path}?name=mails", "Queues")
    expect(page.locator("tbody tr")).to_have_count(1)
    # The session ends elsewhere. What is asked next brings the login, over the page as it is.
    cookie = here.context.cookies(f"{here.base}api/")[0]
    session = f"{cookie['name']}={cookie['value']}"
    assert ask(nodes[1], "DELETE", "/session", headers=OWN, cookie=session)[0] == 204
    page.get_by_label("Filter by name").fill("billing")
    page.get_by_label("Username").fill("guest")
    page.get_by_label("Password").fill("guest")
    page.get_by_role("button", name="Log in").click()
    expect(page.get_by_role("link", name="billing")).to_be_visible()
    assert "name=billing" in page.url


@pytest.mark.parametrize("next_user", ["guest", "second-admin"])
def test_an_action_is_not_resumed_after_a_login(window, nodes, next_user):
    assert (
        http(nodes[0], "PUT", "/users/second-admin", {"password": "guest", "tags": "administrator"})[0] < 300
    )
    assert http(nodes[0], "PUT", "/vhosts/doomed", {})[0] < 300
    here = window(nodes[0]).login()
    page = here.open("vhosts", "Virtual hosts")
    page.get_by_role("row").filter(has_text="doomed").get_by_role("button", name="Delete").click()
    page.get_by_label("Type").fill("doomed")
    # The session ends while the request is in flight, so the page cannot have noticed it before.
    cookie = here.context.cookies(f"{here.base}api/")[0]
    deletions = []

    def end_session(route):
        deletions.append(route.request.method)
        ask(nodes[1], "DELETE", "/session", headers=OWN, cookie=f"{cookie['name']}={cookie['value']}")
        route.continue_()

    page.route("**/api/vhosts/doomed?*", end_session)
    page.get_by_role("button", name="Delete virtual host").click()
    expect(page.get_by_label("Username")).to_be_visible()
    for key in ["Escape", "Escape"] + ["Tab"] * 8:
        page.keyboard.press(key)
        expect(page.get_by_label("Username")).to_be_visible()
        assert page.evaluate("!document.activeElement.closest('main, aside')")
    page.get_by_label("Username").fill(next_user)
    page.get_by_label("Password").fill("guest")
    page.get_by_role("button", name="Log in").click()
    expect(page.get_by_label("Username")).to_be_hidden()
    if next_user == "guest":
        expect(page.get_by_role("alert")).to_contain_text("The session had ended")
    else:
        expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.get_by_title(f"Logged in as {next_user}")).to_be_visible()
    assert deletions == ["DELETE"]
    assert http(nodes[0], "DELETE", "/vhosts/doomed")[0] == 204
    assert http(nodes[0], "DELETE", "/users/second-admin")[0] == 204


def test_a_form_outlasts_an_expired_session_and_runs_only_when_submitted_again(window, place):
    here, path = window(place.node).login(), f"/queues/{place.path}/late"
    page = here.open(f"queues/{place.path}", "Queues")
    page.get_by_role("button", name="Add a new queue").click()
    page.get_by_label("Name", exact=True).fill("late")
    here.context.add_cookies([cookie | {"expires": 1} for cookie in here.context.cookies()])
    assert here.context.cookies() == []
    submit = page.get_by_role("button", name="Add queue")
    submit.click()
    page.get_by_label("Username").fill("guest")
    page.get_by_label("Password").fill("guest")
    page.get_by_role("button", name="Log in").click()
    expect(page.get_by_label("Username")).to_be_hidden()
    expect(page.get_by_role("alert")).to_contain_text("The session had ended")
    assert http(place.node, "GET", path)[0] == 404
    submit.click()
    expect(page.get_by_role("heading", level=1, name="late")).to_be_visible()
    assert http(place.node, "GET", path)[0] == 200


@pytest.mark.parametrize("holds_back", [False, True])
def test_pages_work_below_a_path_and_through_a_proxy_that_holds_streams_back(window, nodes, shop, holds_back):
    with Proxy(nodes[0].http_port, "/tools/warren", holds_back) as proxy:
        here = window(nodes[0])
        here.base = f"http://127.0.0.1:{proxy.port}/tools/warren/"
        here.login()
        assert here.context.cookies(f"{here.base}api/")[0]["path"] == "/tools/warren/api"
        assert here.context.cookies(f"http://127.0.0.1:{proxy.port}/other/") == []
        page = here.open(f"queues/{shop.path}/graveyard", "graveyard")
        expect(page.locator(".facts").first).to_contain_text("Ready")
        shop.publish("", "graveyard", "x")
        expect(page.locator(".health")).to_contain_text("Healthy")
        expect(page.locator(".facts").first).not_to_contain_text("Ready0")
        assert http(nodes[0], "DELETE", f"/queues/{shop.path}/graveyard/contents")[0] == 204
        assert proxy.held > 0 if holds_back else proxy.held == 0
