"""Single sign-on in a browser, against the OpenID provider `oidc-provider` from npm."""

import json
import os
import re
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
from kit.certificates import Authority
from kit.cluster import Cluster, free_port
from kit.tokens import Key
from playwright.sync_api import expect

MODULES = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren")) / "web"
PUBLIC, CONFIDENTIAL = "Log in with Production", "Log in with Staging"
SETTINGS = """
auth_backends.1 = oauth2
auth_backends.2 = internal
auth_oauth2.issuer = {issuer}
auth_oauth2.https.cacertfile = {ca}
auth_oauth2.signing_keys.portal = {portal_key}
auth_oauth2.scope_prefix = mq.
auth_oauth2.additional_scopes_key = roles
auth_oauth2.resource_servers.1.id = production
auth_oauth2.resource_servers.2.id = staging
auth_oauth2.resource_servers.3.id = portal

management.path_prefix = /mq
management.oauth_enabled = true
management.oauth_disable_basic_auth = false
management.oauth_client_id = public
management.oauth_scopes = openid api
management.oauth_resource_servers.1.id = production
management.oauth_resource_servers.1.label = Production
management.oauth_resource_servers.1.oauth_authorization_endpoint_params.resource = urn:production
management.oauth_resource_servers.1.oauth_token_endpoint_params.resource = urn:production
management.oauth_resource_servers.2.id = staging
management.oauth_resource_servers.2.label = Staging
management.oauth_resource_servers.2.oauth_client_id = confidential
management.oauth_resource_servers.2.oauth_client_secret = the-client-secret
management.oauth_resource_servers.2.oauth_authorization_endpoint_params.resource = urn:staging
management.oauth_resource_servers.2.oauth_token_endpoint_params.resource = urn:staging
management.oauth_resource_servers.3.id = portal
management.oauth_resource_servers.3.oauth_initiated_logon_type = idp_initiated
management.oauth_resource_servers.3.oauth_provider_url = {issuer}/portal
"""


@pytest.fixture(scope="module")
def site(binary, tmp_path_factory):
    """A node below a path prefix, and the provider that it trusts."""
    if not (MODULES / "node_modules/oidc-provider").is_dir():
        pytest.skip("oidc-provider is not installed; `./warren.sh test` installs it")
    directory = tmp_path_factory.mktemp("sso")
    authority, cluster, port = Authority(directory), Cluster(binary, directory, 1), free_port()
    [node], portal_key = cluster.nodes, Key("RS256", kid="portal")
    issuer, ui = f"https://localhost:{port}", f"http://127.0.0.1:{node.http_port}/mq/"
    (directory / "portal.pem").write_text(portal_key.pem())
    conf, roles, portal = directory / "rabbitmq.conf", directory / "roles.json", directory / "portal.html"
    conf.write_text(SETTINGS.format(issuer=issuer, ca=authority.path, portal_key=directory / "portal.pem"))
    node.options += ["--config", str(conf), "--shards", "1", "--log-level", "debug"]
    # The kit's own probe is below the path prefix.
    node.is_ready = lambda: node.http("/health/ready")
    certificate, key = authority.issue("provider", "/CN=localhost")
    settings = {
        "port": port,
        "certificate": certificate,
        "key": key,
        "ui": ui,
        "roles": roles,
        "portal": portal,
    }
    script = Path(__file__).with_name("oidc_provider.js")
    command = ["node", script, json.dumps(settings | {"modules": MODULES}, default=str)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as provider:
        try:
            assert "listening\n" in iter(provider.stdout.readline, "")
            with cluster:
                yield SimpleNamespace(node=node, ui=ui, portal=portal, roles=roles, portal_key=portal_key)
        finally:
            provider.kill()


@pytest.fixture
def page(window, site):
    site.roles.write_text(json.dumps({"alice": ["mq.tag:administrator"], "bob": ["mq.read:*/*"]}))
    opened = window(site.node, ignore_https_errors=True)

    def on_failure(request):
        # A navigation aborts the requests of the previous page.
        if request.failure != "net::ERR_ABORTED":
            opened.wrong.append(f"{request.url}: {request.failure}")

    opened.page.on("requestfailed", on_failure)
    return opened.page


def return_to_ui(page, site, button):
    """Clicks a button of the provider. Unlike `goto`, a click does not wait for the page that it loads."""
    page.get_by_role("button", name=button).click()
    page.wait_for_url(f"{site.ui}**")


def sign_in(page, site, button, account):
    page.get_by_role("button", name=button).click()
    page.get_by_label("Account").fill(account)
    return_to_ui(page, site, "Sign in")


def whoami(page, site):
    response = page.request.get(f"{site.ui}api/whoami")
    return response.json() if response.ok else response.status


@pytest.mark.parametrize("button", [PUBLIC, CONFIDENTIAL])
def test_login_refresh_and_logout(page, site, button):
    page.clock.install()
    page.goto(f"{site.ui}#/queues")
    sign_in(page, site, button, "alice")
    # If the login fails, this shows the error of the UI or of the provider.
    expect(page.locator("body")).to_contain_text("Log out alice")
    expect(page.get_by_role("heading", level=1, name="Queues")).to_be_visible()
    assert page.url == f"{site.ui}#/queues"
    assert whoami(page, site)["tags"] == ["administrator"]

    # The provider rotates refresh tokens, so the second round fails if the UI keeps the first one.
    for tag in ("monitoring", "policymaker"):
        site.roles.write_text(json.dumps({"alice": [f"mq.tag:{tag}"]}))
        with page.expect_request_finished(lambda request: request.method == "PUT"):
            page.clock.fast_forward("07:00")
        assert whoami(page, site)["tags"] == [tag]
        page.reload()
        expect(page.get_by_role("heading", level=1, name="Queues")).to_be_visible()

    page.get_by_role("button", name="Log out alice").click()
    page.get_by_role("button", name="Sign out").click()
    page.wait_for_url(site.ui)
    assert (whoami(page, site), page.evaluate("localStorage.length")) == (401, 0)
    page.get_by_role("button", name=button).click()
    expect(page.get_by_label("Account")).to_be_visible()
    assert not re.search("eyJ|the-client-secret", site.node.log_path.read_text())


def test_a_user_without_a_tag_gets_the_reason_and_can_switch_accounts(page, site):
    page.goto(site.ui)
    sign_in(page, site, PUBLIC, "bob")
    expect(page.get_by_role("alert")).to_contain_text("needs one of the tags management")
    page.get_by_role("button", name="Use another account").click()
    return_to_ui(page, site, "Sign out")
    sign_in(page, site, PUBLIC, "alice")
    expect(page.get_by_role("button", name="Log out alice")).to_be_visible()


def test_a_response_with_the_wrong_state_or_an_error_is_refused(page, site):
    page.goto(site.ui)
    page.get_by_role("button", name=PUBLIC).click()
    expect(page.get_by_label("Account")).to_be_visible()
    page.goto(f"{site.ui}js/oidc-oauth/login-callback.html?code=c&state=other")
    expect(page.get_by_role("alert")).to_contain_text("not started in this tab")
    page.get_by_role("button", name=PUBLIC).click()
    return_to_ui(page, site, "Cancel")
    expect(page.get_by_role("alert")).to_have_text("The provider refused the login: <b>cancelled</b>")


def test_the_password_form_works_beside_single_sign_on(page, site):
    page.goto(site.ui)
    page.get_by_label("Username").fill("guest")
    page.get_by_label("Password").fill("guest")
    page.get_by_role("button", name="Log in", exact=True).click()
    expect(page.get_by_role("button", name="Log out guest")).to_be_visible()


@pytest.mark.parametrize(
    ("claims", "text"),
    [
        ({"scope": "mq.tag:management"}, "Log out alice"),
        ({"scope": "mq.read:*/*"}, "needs one of the tags"),
        ({"scope": "mq.tag:management", "exp": 1}, "did not accept"),
    ],
)
def test_a_portal_on_another_site_can_post_a_token(page, site, claims, text):
    token = site.portal_key.token(aud="portal", groups=["group"] * 2000, **claims)
    form = f'<form method="post" action="{site.ui}login"><button name="access_token" value="{token}">Open'
    site.portal.write_text(form)
    page.goto(site.ui)
    page.get_by_role("button", name="Log in with portal").click()
    return_to_ui(page, site, "Open")
    expect(page.get_by_text(text)).to_be_visible()


def test_the_client_secret_stays_on_the_node_and_serves_only_users_grants(page, site):
    assert "the-client-secret" not in page.request.get(f"{site.ui}api/session/methods").text()
    code = {"grant_type": "authorization_code", "code_verifier": "v" * 43}
    code |= {"code": "x&grant_type=client_credentials", "redirect_uri": site.ui}
    for grant, status, reason in [
        ({"grant_type": "client_credentials"}, 400, "grant_type must be"),
        (code, 400, "invalid_grant"),
        (code | {"code_verifier": ""}, 400, "code_verifier must not be empty"),
        ({"grant_type": "refresh_token", "refresh_token": "x"}, 401, ""),
    ]:
        body, headers = {"resource_server": "staging"} | grant, {"x-warren-pages": "1"}
        response = page.request.post(f"{site.ui}api/session/token", data=body, headers=headers)
        assert response.status == status
        assert reason in response.text()
