"""The files for Compose, Kubernetes and Helm say what they must, are what Kubernetes takes, and agree."""

import base64
import json
import os
import re
import shutil
import subprocess
import tomllib
import urllib.error
import urllib.request
from pathlib import Path

import jsonschema
import kubernetes_validate
import pytest
import yaml
from kit import metrics
from kit import standby as pairs
from kit.certificates import Authority
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.wait import eventually

ROOT = Path(__file__).resolve().parents[3]
DEPLOY = ROOT / "deploy"
KUBERNETES = "1.32"
CHART = DEPLOY / "helm/warren"
GO_PARTS = Path("/usr/share/gocode/src/github.com/Masterminds/sprig")
# What only charts have: the name of their release, and a secret that they make.
RELEASE = "app.kubernetes.io/instance"


def documents(text):
    return [document for document in yaml.safe_load_all(text) if document]


def kustomize(folder):
    for command in (["kustomize", "build"], ["kubectl", "kustomize"]):
        if shutil.which(command[0]):
            done = subprocess.run(
                [*command, DEPLOY / "kustomize" / folder], capture_output=True, text=True, check=False
            )
            assert done.returncode == 0, done.stderr
            return documents(done.stdout)
    pytest.skip("neither kustomize nor kubectl is installed")


@pytest.fixture(scope="session")
def render(tmp_path_factory):
    """Renders the chart with Helm's libraries, which can imitate a cluster, or else with Helm."""
    folder = tmp_path_factory.mktemp("chart")
    own = folder / "render"
    if shutil.which("go") and GO_PARTS.exists():
        outside = dict(os.environ, GO111MODULE="off", GOPATH="/usr/share/gocode", GOCACHE=str(folder))
        source = ROOT / "tests/operations/deploy/render/main.go"
        subprocess.run(["go", "build", "-o", own, source], env=outside, check=True)
    elif not shutil.which("helm"):
        pytest.skip("neither helm nor go with golang-github-masterminds-sprig-dev is installed")

    def rendered(values, cluster=None):
        """`cluster` maps a kind to the object that the chart finds; without it, this is `helm template`."""
        file, found = folder / "values.yaml", folder / "cluster.yaml"
        file.write_text(yaml.safe_dump(values))
        found.write_text(yaml.safe_dump(cluster))
        if own.exists():
            command = [own, CHART, "warren", "default", file, *([] if cluster is None else [found])]
        elif cluster is not None:
            pytest.skip("helm template never looks into a cluster")
        else:
            command = ["helm", "template", "warren", CHART, "--namespace", "default", "--values", file]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return documents(done.stdout)

    return rendered


def validate(objects):
    for one in objects:
        if one["apiVersion"].startswith("monitoring.coreos.com"):
            continue
        kubernetes_validate.validate(one, KUBERNETES, strict=True)


def named(objects):
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}


@pytest.mark.parametrize("folder", ["base", "dev", "openshift", "tls"])
def test_kubernetes_takes_what_kustomize_makes(folder):
    objects = kustomize(folder)
    validate(objects)
    # A claim that stays in the overlay without volumes would wait for a disk for ever.
    claims = named(objects)["StatefulSet/warren"]["spec"].get("volumeClaimTemplates")
    assert bool(claims) == (folder != "dev")


def test_pods_start_together_find_each_other_and_may_do_little():
    objects = named(kustomize("base"))
    headless = objects["Service/warren-nodes"]["spec"]
    assert headless["clusterIP"] == "None" and headless["publishNotReadyAddresses"] is True
    stateful = objects["StatefulSet/warren"]["spec"]
    assert (stateful["podManagementPolicy"], stateful["serviceName"]) == ("Parallel", "warren-nodes")
    # Kubernetes refuses to change these two: they are as they always were.
    assert stateful["selector"] == {"matchLabels": {"app.kubernetes.io/name": "warren"}}
    assert stateful["volumeClaimTemplates"][0]["metadata"]["labels"] == {"app.kubernetes.io/name": "warren"}
    pod = stateful["template"]["spec"]
    assert pod["securityContext"]["runAsNonRoot"] and pod["terminationGracePeriodSeconds"] > 60
    (container,) = pod["containers"]
    assert container["securityContext"]["readOnlyRootFilesystem"]
    paths = [container[f"{kind}Probe"]["httpGet"]["path"] for kind in ("startup", "liveness", "readiness")]
    assert paths == ["/health/startup", "/health/live", "/health/ready"]
    mounts = {mount["name"] for mount in container["volumeMounts"]}
    claims = {claim["metadata"]["name"] for claim in stateful["volumeClaimTemplates"]}
    assert mounts == {volume["name"] for volume in pod["volumes"]} | claims
    ports = {port["name"] for port in container["ports"]}
    for name in ("Service/warren", "Service/warren-nodes"):
        assert {port["targetPort"] for port in objects[name]["spec"]["ports"]} <= ports
    assert [
        (rule["resources"], rule.get("resourceNames"), rule["verbs"])
        for rule in objects["Role/warren"]["rules"]
    ] == [
        (["statefulsets"], ["warren"], ["get"]),
        (["persistentvolumeclaims"], None, ["list"]),
        (["endpointslices"], None, ["list"]),
    ]
    # An empty selector takes every pod of the namespace.
    assert objects["PodDisruptionBudget/warren"]["spec"]["selector"]
    assert objects["NetworkPolicy/warren"]["spec"]["podSelector"]


def test_monitors_made_for_rabbitmq_find_each_pod_once():
    objects = kustomize("base")
    services = [one for one in objects if one["kind"] == "Service"]
    found = [
        one["metadata"]["name"]
        for one in services
        if one["metadata"]["labels"]["app.kubernetes.io/component"] == "rabbitmq"
        and any(port["name"] == "prometheus" for port in one["spec"]["ports"])
    ]
    assert found == ["warren-nodes"]


def test_the_example_that_scales_workers_can_scrape_an_age_that_rises(render, binary, tmp_path):
    page = (ROOT / "docs/production/kubernetes.md").read_text().split("## Scaling workers")[1]
    monitor, scaler = documents(page.split("```yaml\n")[1].split("```")[0])
    (endpoint,), (trigger,) = monitor["spec"]["endpoints"], scaler["spec"]["triggers"]
    objects = named(render({}))
    service = objects["Service/warren-nodes"]
    assert monitor["spec"]["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
    assert endpoint["port"] in [port["name"] for port in service["spec"]["ports"]]
    rule = {"from": [{"namespaceSelector": {}}], "ports": [{"port": endpoint["port"]}]}
    assert rule in objects["NetworkPolicy/warren"]["spec"]["ingress"]

    cluster = Cluster(binary, tmp_path, size=1)
    (node,) = cluster.nodes
    # This is what the default requires of another host.
    node.options += ["--metrics-login", "objects"]
    url = f"http://127.0.0.1:{node.metrics_port}{endpoint['path']}"
    login = {"Authorization": "Basic " + base64.b64encode(b"prometheus:p").decode()}

    def age():
        with urllib.request.urlopen(urllib.request.Request(url, headers=login), timeout=60) as response:
            samples = metrics.parse(response.read().decode())
        kept = re.compile(endpoint["metricRelabelings"][0]["regex"])
        found = {
            name: value
            for name, labels, value in samples
            if kept.fullmatch(name) and labels["queue"] == "jobs"
        }
        is_complete = set(re.findall(r"warren_\w+", trigger["metadata"]["query"])) <= found.keys()
        return found["warren_queue_oldest_message_age_seconds"] if is_complete else -1

    with cluster:
        assert http(node, "PUT", "/users/prometheus", {"password": "p", "tags": "monitoring"})[0] == 201
        assert http(node, "PUT", "/queues/%2F/jobs", {"durable": True})[0] == 201
        eventually(lambda: age() == 0, "an unused queue has the age 0")
        job = {"routing_key": "jobs", "properties": {}, "payload": "", "payload_encoding": "string"}
        assert http(node, "POST", "/exchanges/%2F/amq.default/publish", job)[0] == 200
        first = eventually(lambda: max(age(), 0), "the message has an age")
        assert node.stop() == 0
        cluster.start()
        eventually(lambda: age() > first, "the age rises without a client, even under a new leader")
        with pytest.raises(urllib.error.HTTPError, match="401"):
            metrics.fetch(node, endpoint["path"])


def plain(thing):
    """Without what a chart has besides, and with settings as values."""
    if isinstance(thing, dict):
        return {key: plain(value) for key, value in thing.items() if key != RELEASE}
    return [plain(item) for item in thing] if isinstance(thing, list) else thing


def test_the_chart_makes_the_same_objects_as_kustomize(render):
    values = {"auth": {"password": "given", "clusterSecret": "0123456789abcdef"}}
    chart, base = plain(named(render(values))), plain(named(kustomize("base")))
    secret = chart.pop("Secret/warren-admin")
    assert set(secret["data"]) == {"username", "password", "cluster-secret"}
    hashed = next(name for name in base if name.startswith("ConfigMap/"))
    config, same = chart.pop("ConfigMap/warren-config"), base.pop(hashed)

    def settings(text):
        lines = text.replace("\n  ", " ").replace(",\n]", "]").splitlines()
        pairs = [line.split(" = ", 1) for line in lines if line.strip() and not line.startswith("#")]
        return {key: yaml.safe_load(value) for key, value in pairs}

    assert settings(config["data"]["warren.toml"]) == settings(same["data"]["warren.toml"])
    for objects in (chart, base):
        pod = objects["StatefulSet/warren"]["spec"]["template"]
        pod["metadata"].pop("annotations", None)
        for volume in pod["spec"]["volumes"]:
            volume.pop("configMap", None)
            volume.get("secret", {}).pop("items", None)
        pod["spec"]["containers"][0].pop("image")
        pod["spec"]["containers"][0].pop("imagePullPolicy", None)
    assert chart == base


def test_all_of_the_charts_values_together_make_what_kubernetes_takes(render):
    values = {
        "fullnameOverride": "rabbit",
        "commonLabels": {"team": "a"},
        "commonAnnotations": {"note": "{{ text }}"},
        "image": {"registry": "registry.example", "digest": "sha256:0", "pullSecrets": ["one"]},
        "auth": {"tls": {"enabled": True, "existingSecret": "certificate"}, "existingSecret": "mine"},
        "config": {"heartbeat_s": 30, "disk_free_limit": "2GB", "max_message_size_bytes": 134217728},
        "loadDefinition": {"enabled": True, "existingSecret": "definitions"},
        "ingress": {"enabled": True, "tls": [{"hosts": ["a.example"], "secretName": "web"}]},
        "service": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"]},
        "persistence": {"storageClass": "fast", "annotations": {"a": "b"}},
        "extraEnvVars": [{"name": "A", "value": "b"}],
        "extraVolumes": [{"name": "x", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "x", "mountPath": "/x"}],
        "nodeSelector": {"disk": "fast"},
        "tolerations": [{"operator": "Exists"}],
        "metrics": {"serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}}},
        "extraDeploy": [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "{{ .Release.Name }}"}}
        ],
    }
    jsonschema.validate(values, json.loads((CHART / "values.schema.json").read_text()))
    objects = named(render(values))
    validate(objects.values())
    assert "Secret/warren-admin" not in objects and "ConfigMap/warren" in objects
    settings = objects["ConfigMap/rabbit-config"]["data"]["warren.toml"]
    assert "max_message_size_bytes = 134217728\n" in settings and 'disk_free_limit = "2GB"\n' in settings


def test_the_charts_schema_takes_its_own_values_and_no_misspelt_ones():
    schema = json.loads((CHART / "values.schema.json").read_text())
    jsonschema.validate(yaml.safe_load((CHART / "values.yaml").read_text()), schema)
    jsonschema.validate(
        {"enabled": True, "global": {}, "config": {"heartbeat_s": "30", "log_format": "JSON"}}, schema
    )
    settings = [
        {"heartbeat": 30},
        {"heartbeat_s": "soon"},
        {"log_format": "xml"},
        {"proxy_protocol": "maybe"},
    ]
    wrongs = [{"replicas": 3}, {"replicaCount": "3"}, {"auth": {"clusterSecret": "short"}}]
    for wrong in wrongs + [{"config": setting} for setting in settings]:
        with pytest.raises(jsonschema.ValidationError):
            jsonschema.validate(wrong, schema)


def pod_of(objects):
    return named(objects)["StatefulSet/warren"]["spec"]["template"]


def jobs_of(objects):
    return [
        one["spec"]["template"]["spec"]["containers"][0]["args"] for one in objects if one["kind"] == "Job"
    ]


def test_secrets_that_were_drawn_stay_when_the_chart_is_upgraded(render):
    cluster = {"Secret": {"data": {"username": "YWRtaW4=", "password": "b2xk", "cluster-secret": "c2VjcmV0"}}}
    secret = named(render({}, cluster))["Secret/warren-admin"]
    assert secret["data"] == cluster["Secret"]["data"]
    assert secret["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}
    installed = render({}, {})
    assert named(installed)["Secret/warren-admin"]["data"]["password"] != "b2xk" and not jobs_of(installed)
    with pytest.raises(AssertionError, match="second upgrade"):
        render({"auth": {"password": "new"}}, cluster)


def test_without_a_cluster_every_render_is_the_same_and_a_job_generates_the_secrets(render):
    objects = render({})
    validate(objects)
    assert objects == render({})
    assert jobs_of(objects) == [["kubernetes", "fill-secret", "warren-admin"]]


def test_the_server_reads_numbers_as_the_values_give_them(render, binary, tmp_path):
    config = {"memory_high_watermark": 0.45, "cache_bytes": 2**33, "commit_delay_ms": 0, "log_format": None}
    file = tmp_path / "warren.toml"
    file.write_text(named(render({"config": config}))["ConfigMap/warren-config"]["data"]["warren.toml"])
    command = [binary, "server", "--check-config", "--config", file, "--cluster-secret", "0123456789abcdef"]
    read = tomllib.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
    assert [read[key] for key in config] == ["0.45", 2**33, 0, "text"]


def test_the_authentication_backends_get_their_keys_and_their_secret(render, binary, tmp_path):
    (tmp_path / "password").write_text("hunter2\n")
    keys = (
        "auth_backends.1 = ldap\nauth_ldap.servers.1 = localhost\nauth_ldap.other_bind.user_dn = cn=warren\n"
        f"auth_ldap.other_bind.password = $(<{tmp_path}/password)\n"
    )
    values = {"auth": {"backendSecret": "directory"}, "config": {"auth_config": keys}}
    jsonschema.validate(values, json.loads((CHART / "values.schema.json").read_text()))
    objects = render(values)
    validate(objects)
    pod = named(objects)["StatefulSet/warren"]["spec"]["template"]["spec"]
    volume = {"name": "warren-auth", "secret": {"secretName": "directory", "defaultMode": 0o440}}
    assert volume in pod["volumes"]
    mount = {"name": "warren-auth", "mountPath": "/run/secrets/warren-auth", "readOnly": True}
    assert mount in pod["containers"][0]["volumeMounts"]
    file = tmp_path / "warren.toml"
    file.write_text(named(objects)["ConfigMap/warren-config"]["data"]["warren.toml"])
    command = [binary, "server", "--check-config", "--config", file, "--cluster-secret", "0123456789abcdef"]
    printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert 'auth_backends.1 = "ldap"' in printed and "hunter2" not in printed


@pytest.mark.parametrize("rbac", [True, False])
def test_another_replica_count_restarts_no_pod(render, rbac):
    one, five = (pod_of(render({"replicaCount": count, "rbac": {"create": rbac}})) for count in (1, 5))
    assert one == five != pod_of(render({"config": {"heartbeat_s": 5}, "rbac": {"create": rbac}}))


@pytest.mark.parametrize(
    ("rbac", "replicas", "seeds"), [(True, 1, 3), (True, 5, 5), (False, 1, 1), (False, 5, 5)]
)
def test_a_new_cluster_needs_every_pod_that_may_hold_data(render, rbac, replicas, seeds):
    objects = named(render({"replicaCount": replicas, "rbac": {"create": rbac}}))
    settings = tomllib.loads(objects["ConfigMap/warren-config"]["data"]["warren.toml"])
    assert (len(settings["seeds"]), settings["expect"]) == (seeds, seeds)


def test_values_in_the_style_of_rabbitmqs_charts_are_accepted(render):
    empty = dict.fromkeys(["config", "commonAnnotations", "podSecurityContext", "containerSecurityContext"])
    values = {
        "commonLabels": {"app.kubernetes.io/name": "other", "app.kubernetes.io/part-of": "shop"},
        "podLabels": {"app.kubernetes.io/instance": "other"},
        "persistence": {"storageClass": "-"},
        "service": {"annotations": None},
        "extraDeploy": ["apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {{ .Release.Name }}-extra\n"],
    }
    objects = named(render(empty | values))
    validate(objects.values())
    spec = objects["StatefulSet/warren"]["spec"]
    labels = spec["template"]["metadata"]["labels"]
    assert spec["selector"]["matchLabels"].items() <= labels.items()
    assert labels["app.kubernetes.io/part-of"] == "shop" and "ConfigMap/warren-extra" in objects
    assert spec["volumeClaimTemplates"][0]["spec"]["storageClassName"] == ""


def test_the_ingress_and_the_probes_need_a_reachable_listener(render):
    values = {"ingress": {"enabled": True}, "config": {"http_listen": "none"}}
    tls = {"auth": {"tls": {"enabled": True, "existingSecret": "certificate"}}}
    (rule,) = named(render(values | tls))["Ingress/warren"]["spec"]["rules"]
    assert rule["http"]["paths"][0]["backend"]["service"]["port"] == {"name": "https"}
    for wrong in (values, {"config": {"metrics_listen": "127.0.0.1:15692"}}):
        with pytest.raises(AssertionError, match="reach"):
            render(wrong)


def test_an_upgrade_scales_first_only_if_kubectl_has_set_another_replica_count(render):
    for manager, replicas, jobs in (("kubectl", 5, 1), ("kubectl", 3, 0), ("helm", 5, 0)):
        owner = {"manager": manager, "fieldsV1": {"f:spec": {"f:replicas": {}}}}
        live = {"metadata": {"managedFields": [owner]}, "spec": {"replicas": replicas}}
        assert jobs_of(render({}, {"StatefulSet": live})) == [["kubernetes", "scale", "warren", "3"]] * jobs


def test_every_reachable_listener_is_in_the_service_and_the_network_policy(render):
    config = {
        "mqtt_listen": "0.0.0.0:1883",
        "web_stomp_listen": ["[::]:15674", "0.0.0.0:15674", "0.0.0.0:8080"],
        "stomp_listen": "127.0.0.1:61613",
        "http_listen": "none",
    }
    objects = render({"config": config, "service": {"ports": {"mqtt": 11883}}})
    validate(objects)
    ports = {"amqp": 5672, "mqtt": 1883, "web-stomp": 15674, "web-stomp-2": 8080}
    declared = {
        port["name"]: port["containerPort"] for port in pod_of(objects)["spec"]["containers"][0]["ports"]
    }
    assert declared == ports | {"prometheus": 15692, "cluster": 25672}
    service, policy = (named(objects)[f"{kind}/warren"]["spec"] for kind in ("Service", "NetworkPolicy"))
    assert {port["targetPort"]: port["port"] for port in service["ports"]} == ports | {"mqtt": 11883}
    assert {port["port"] for port in policy["ingress"][0]["ports"]} == set(ports)


def test_the_stream_protocol_is_exposed_with_its_advertised_address(render):
    config = {
        "stream_listen": "0.0.0.0:5552",
        "stream_tls_listen": "0.0.0.0:5551",
        "stream_advertised_host": "mq.example.com",
        "stream_advertised_tls_port": 443,
    }
    objects = render({"config": config, "service": {"ports": {"stream-tls": 443}}})
    validate(objects)
    service, policy = (named(objects)[f"{kind}/warren"]["spec"] for kind in ("Service", "NetworkPolicy"))
    ports = {port["targetPort"]: port["port"] for port in service["ports"]}
    assert (ports["stream"], ports["stream-tls"]) == (5552, 443)
    assert {"stream", "stream-tls"} <= {port["port"] for port in policy["ingress"][0]["ports"]}
    settings = named(objects)["ConfigMap/warren-config"]["data"]["warren.toml"].splitlines()
    assert {'stream_advertised_host = "mq.example.com"', "stream_advertised_tls_port = 443"} <= set(settings)


def test_openshift_assigns_the_ids_unless_the_release_already_runs_with_its_own(render):
    def user(values, cluster):
        return pod_of(render(values, cluster))["spec"]["securityContext"].get("runAsUser")

    openshift = {"apiVersions": ["security.openshift.io/v1"]}
    running = {
        "status": {"replicas": 3},
        "spec": {"template": {"spec": {"securityContext": {"runAsUser": 999}}}},
    }
    assert (user({}, {}), user({}, openshift), user({}, openshift | {"StatefulSet": running})) == (
        999,
        None,
        999,
    )
    assert user({"podSecurityContext": {"enabled": False}}, {}) is None
    assert user({"podSecurityContext": {"runAsUser": 1000680000}}, {}) == 1000680000


def test_spread_constraints_select_the_releases_pods_and_a_parent_chart_sets_the_registry(render):
    spread = {"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}
    shared = {"imageRegistry": "mirror.example", "imagePullSecrets": ["pull"]}
    objects = render({"topologySpreadConstraints": [spread], "global": shared})
    pod, selector = pod_of(objects)["spec"], named(objects)["StatefulSet/warren"]["spec"]["selector"]
    assert pod["topologySpreadConstraints"] == [spread | {"labelSelector": selector}]
    assert pod["containers"][0]["image"].startswith("mirror.example/warren:")
    assert pod["imagePullSecrets"] == [{"name": "pull"}]


PEERING = {"service": {"enabled": True}, "allowedCIDRs": ["198.51.100.0/24"]}
STANDBY = {
    "enabled": True,
    "primary": {"existingSecret": "east", "addresses": ["east.example:25672"]},
    "addresses": ["west.example:25672"],
}


def standby_job(objects):
    return named(objects)["Job/warren-standby"]


def test_a_standby_starts_held_and_admits_only_the_other_region(render):
    standby = PEERING | STANDBY | {"primary": STANDBY["primary"] | {"caKey": "ca.crt"}, "maxLag": "30s"}
    values = {"standby": standby, "config": {"http_path_prefix": "/mq"}}
    schema = json.loads((CHART / "values.schema.json").read_text())
    jsonschema.validate(values, schema)
    objects, primary = render(values), render({"config": values["config"]})
    validate(objects)
    pod_of(objects)["spec"]["containers"][0]["env"].remove({"name": "WARREN_STANDBY", "value": "true"})
    assert pod_of(objects) == pod_of(primary)
    assert set(named(objects)) - set(named(primary)) == {"Service/warren-peer", "Job/warren-standby"}
    service = named(objects)["Service/warren-peer"]["spec"]
    assert [port["targetPort"] for port in service["ports"]] == ["cluster"]
    assert service["loadBalancerSourceRanges"] == PEERING["allowedCIDRs"]
    rules = named(objects)["NetworkPolicy/warren"]["spec"]["ingress"]
    (rule,) = [rule for rule in rules if {"port": "cluster"} in rule["ports"]]
    assert rule["from"][1:] == [{"ipBlock": {"cidr": "198.51.100.0/24"}}]
    pod = standby_job(objects)["spec"]["template"]
    assert not service["selector"].items() <= pod["metadata"]["labels"].items()
    assert {"name": "WARREN_NODE", "value": "http://warren:15672/mq"} in pod["spec"]["containers"][0]["env"]
    assert "Job/warren-standby" not in named(render(values | {"replicaCount": 0}))
    for wrong in ({"maxLag": "soon"}, {"addresses": ["https://a:1"]}, {"allowedCIDRs": ["10.0.0.1"]}):
        with pytest.raises(jsonschema.ValidationError):
            jsonschema.validate({"standby": wrong}, schema)


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"standby": {"service": {"enabled": True}}}, "needs standby.allowedCIDRs"),
        ({"standby": {"enabled": True}}, "standby.primary.existingSecret"),
        ({"standby": STANDBY | {"addresses": []}}, "standby.addresses"),
        ({"standby": STANDBY, "config": {"http_listen": "none"}}, "config.http_listen"),
        ({"standby": STANDBY, "loadDefinition": {"enabled": True, "existingSecret": "a"}}, "start empty"),
    ],
)
def test_a_standby_that_could_not_pair_is_rejected_with_the_reason(render, values, reason):
    with pytest.raises(AssertionError, match=reason):
        render(values)


def test_the_standby_job_pairs_once_and_does_nothing_after_a_promotion(render, binary, tmp_path):
    (tmp_path / "warren").symlink_to(binary.resolve())
    own_login = ["--default-user", "west", "--default-password", "a b:$c'"]
    with (
        pairs.cluster(binary, tmp_path / "east", size=1, shards=2) as east,
        pairs.cluster(binary, tmp_path / "west", size=1, shards=2, options=[*own_login, "--standby"]) as west,
    ):
        # Not the advertised addresses, so that the status shows whether the options were passed.
        addresses = [[f"localhost:{cluster.nodes[0].cluster_port}"] for cluster in (east, west)]
        standby = STANDBY | {"primary": {"existingSecret": "east", "addresses": addresses[0]}}
        job = standby_job(render({"standby": standby | {"addresses": addresses[1], "maxLag": "90s"}}))
        assert job["metadata"]["annotations"]["helm.sh/hook"] == "post-install,post-upgrade"
        (container,) = job["spec"]["template"]["spec"]["containers"]
        secrets = {
            ("warren-admin", "username"): own_login[1],
            ("warren-admin", "password"): own_login[3],
        }

        def run_job():
            environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "WARREN_NODE": pairs.url(west)}
            for variable in container["env"]:
                source = variable.get("valueFrom", {}).get("secretKeyRef")
                if source and ((key := (source["name"], source["key"])) in secrets or not source["optional"]):
                    environment[variable["name"]] = secrets[key]
            command = container["command"] + container["args"]
            done = subprocess.run(
                command, env=environment, capture_output=True, text=True, timeout=90, check=False
            )
            return done.returncode, done.stdout + done.stderr

        status, output = run_job()
        assert status != 0 and "standby.primary.existingSecret" in output
        assert http(east.nodes[0], "PUT", "/queues/%2F/orders", {"durable": True})[0] == 201
        secrets["east", "url"] = pairs.url(east, "guest:guest")
        # An earlier attempt had a wrong address, and was interrupted.
        wrong = [f"--primary-address=127.0.0.1:{free_port()}", f"--standby-address=127.0.0.1:{free_port()}"]
        login = ["--user", f"{own_login[1]}:{own_login[3]}"]
        with subprocess.Popen(
            pairs.command(west, "start", secrets["east", "url"], *wrong, *login)
        ) as attempt:
            try:
                eventually(
                    lambda: west.nodes[0].http("/health/ready")["role"] == "standby", "it is a standby"
                )
            finally:
                attempt.kill()
        status, output = run_job()
        assert status == 0, output
        assert [pairs.status(cluster)["peer"]["addresses"] for cluster in (west, east)] == addresses
        assert pairs.status(east)["max_lag_ms"] == 90_000 and west.queue("orders")

        nothing = (0, "This cluster has been paired before; nothing to do.\n")
        assert run_job() == nothing
        pairs.promote(west)
        assert run_job() == nothing
        east.destroy()
        pairs.succeed(west, "remove")
        del secrets["east", "url"]
        assert run_job() == nothing
        assert (pairs.status(west)["state"], pairs.status(west)["epoch"]) == ("primary", 2)


def test_the_backup_job_skips_a_pod_that_is_down_and_keeps_the_newest_backups(render, binary, tmp_path):
    assert "CronJob/warren-backup" not in named(render({}))
    with pytest.raises(AssertionError, match="existingClaim"):
        render({"backup": {"enabled": True}})
    values = {"backup": {"enabled": True, "existingClaim": "backups", "keep": 2}, "replicaCount": 2}
    cron_job = named(render(values))["CronJob/warren-backup"]
    validate([cron_job])
    (container,) = cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    assert container["args"] == [f"http://warren-{ordinal}.warren-nodes:15672" for ordinal in (0, 1)]

    (tmp_path / "warren").symlink_to(binary.resolve())
    command = [part.replace("/backups", str(tmp_path / "backups")) for part in container["command"]]
    login = {"ADMIN_NAME": "admin", "ADMIN_PASSWORD": "a b:$c'"}
    assert {variable["name"] for variable in container["env"]} == set(login)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", **login}
    options = ["--default-user", login["ADMIN_NAME"], "--default-password", login["ADMIN_PASSWORD"]]
    with pairs.cluster(binary, tmp_path / "cluster", size=1, shards=2, options=options) as cluster:
        command += [f"http://127.0.0.1:{free_port()}", pairs.url(cluster)]
        for _ in range(3):
            subprocess.run(command, env=environment, check=True)
    assert len(list((tmp_path / "backups").iterdir())) == 2
    assert subprocess.run(command, env=environment, check=False).returncode == 1


def test_with_tls_the_jobs_trust_exactly_the_certificate_in_the_secret(render, binary, tmp_path):
    values = {
        "auth": {"tls": {"enabled": True, "existingSecret": "tls"}},
        "backup": {"enabled": True, "existingClaim": "backups"},
        "standby": STANDBY,
    }
    objects = render(values)
    validate(objects)
    backup = named(objects)["CronJob/warren-backup"]["spec"]["jobTemplate"]
    for job in standby_job(objects), backup:
        assert "http://" not in json.dumps(job)
        pod = job["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        (volume,) = [volume["secret"] for volume in pod["volumes"] if volume["name"] == "tls"]
        assert volume == {"secretName": "tls", "items": [{"key": "tls.crt", "path": "tls.crt"}]}
        (mount,) = [mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "tls"]
        assert {"name": "WARREN_CA", "value": f"{mount}/tls.crt"} in container["env"]
    assert container["args"][0] == "https://warren-0.warren-nodes:15671"

    authority, port = Authority(tmp_path), free_port()
    certificate, key = authority.issue("server", "/CN=server", san="DNS:mq.example.com")
    other, _ = authority.issue("other", "/CN=other", san="DNS:mq.example.com")
    (tmp_path / "warren").symlink_to(binary.resolve())
    command = [part.replace("/backups", str(tmp_path / "backups")) for part in container["command"]]
    command.append(f"https://127.0.0.1:{port}")
    environment = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "ADMIN_NAME": "guest",
        "ADMIN_PASSWORD": "guest",
    }
    options = ["--https-listen", f"127.0.0.1:{port}", "--tls-cert", str(certificate), "--tls-key", str(key)]
    with pairs.cluster(binary, tmp_path / "cluster", size=1, shards=1, options=options):
        for trusted, status in (other, 1), (authority.path, 1), (certificate, 0):
            done = subprocess.run(command, env=environment | {"WARREN_CA": str(trusted)}, check=False)
            assert done.returncode == status, trusted
    assert len(list((tmp_path / "backups").iterdir())) == 1


def test_compose_has_three_nodes_that_know_each_other_and_wait_for_none():
    compose = yaml.safe_load((DEPLOY / "compose/compose.yaml").read_text())
    nodes = compose["services"].values()
    assert len(nodes) == 3
    seeds = {seed for node in nodes for seed in node["environment"]["WARREN_SEEDS"].split(",")}
    assert seeds == {node["environment"]["WARREN_CLUSTER_ADVERTISE"] for node in nodes}
    assert all(
        node["environment"]["WARREN_CLUSTER_SECRET"].startswith("${WARREN_CLUSTER_SECRET:?") for node in nodes
    )
    assert len({node["environment"]["WARREN_NODE_NAME"] for node in nodes}) == 3
    ports = [port for node in nodes for port in node["ports"]]
    assert all(port.startswith("127.0.0.1:") for port in ports)
    assert len({port.split(":")[1] for port in ports}) == len(ports)
    assert sorted(node["volumes"][0].split(":")[0] for node in nodes) == sorted(compose["volumes"])
    assert not any("depends_on" in node for node in nodes)
