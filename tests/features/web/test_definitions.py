"""The import dialog does what its plan shows."""

import json
import uuid

import pytest
from kit.http import http
from playwright.sync_api import expect


@pytest.fixture
def name(nodes):
    made = f"import-{uuid.uuid4().hex[:6]}"
    yield made
    for path in f"/vhosts/{made}", f"/vhosts/{made}-copy", f"/users/{made}":
        http(nodes[0], "DELETE", path)


def choose(desk, path, document):
    path.write_text(json.dumps(document), encoding="utf-16")
    page = desk.open("", "Overview")
    page.get_by_role("button", name="Import definitions …").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Definitions file").set_input_files(path)
    return dialog, dialog.get_by_role("button", name="Import", exact=True)


def test_an_unrelated_file_is_refused(desk, tmp_path):
    dialog, button = choose(desk, tmp_path / "package.json", {"name": "shop", "version": "1.0.0"})
    expect(dialog).to_contain_text("no definitions found")
    button.click()
    expect(dialog.get_by_role("alert")).to_contain_text("no definitions found")


def test_the_export_of_one_vhost_goes_into_its_own_vhost_or_a_chosen_one(desk, nodes, name, tmp_path):
    node = nodes[0]
    for path in f"/vhosts/{name}", f"/vhosts/{name}-copy", f"/queues/{name}/jobs":
        assert http(node, "PUT", path, {})[0] == 201
    exported = http(node, "GET", f"/definitions/{name}")[1]
    assert http(node, "DELETE", f"/vhosts/{name}")[0] == 204
    for choice, vhost in ("", name), (f"{name}-copy", f"{name}-copy"):
        dialog, button = choose(desk, tmp_path / "one.json", exported)
        dialog.get_by_label("Virtual host").select_option(choice)
        expect(dialog).to_contain_text(f"create queue 'jobs' in vhost '{vhost}'")
        button.click()
        expect(dialog).to_be_hidden()
        assert http(node, "GET", f"/queues/{vhost}/jobs")[0] == 200


def test_a_password_is_replaced_only_as_shown_and_accepted(desk, nodes, name, tmp_path):
    def has(password):
        return http(nodes[0], "GET", "/whoami", user=f"{name}:{password}")[0] == 200

    def set_user(password):
        assert http(nodes[0], "PUT", f"/users/{name}", {"password": password, "tags": "management"})[0] < 300

    set_user("first")
    user = {"name": name, "password": "leaked", "tags": "administrator"}
    dialog, button = choose(desk, tmp_path / "old.json", {"users": [user]})
    expect(dialog).to_contain_text(f"the password of user '{name}' is replaced")
    expect(dialog).to_contain_text("administrator")
    button.click()
    assert has("first")
    set_user("second")
    dialog.get_by_role("checkbox").check()
    button.click()
    expect(dialog.get_by_role("checkbox")).not_to_be_checked()
    assert has("second")
    dialog.get_by_role("checkbox").check()
    button.click()
    expect(dialog).to_be_hidden()
    assert has("leaked")
