"""The pod that RabbitMQ's cluster operator creates, reduced to what its containers can observe.

`test_cluster_operator.py` runs it in namespaces, and `test_on_kubernetes.py` runs it as a StatefulSet.
"""

LOGIN = {"user": "default_user_a1", "password": "generated-password"}
PLUGINS = ["rabbitmq_peer_discovery_k8s", "rabbitmq_prometheus", "rabbitmq_management"]
HOME, MNESIA = "/var/lib/rabbitmq", "/var/lib/rabbitmq/mnesia"
EMPTY_DIRS = {HOME: "home", "/operator": "plugins"}
STARTUP_PROBE = "/api/health/checks/reached-target-cluster-size"
LEGACY_STARTUP_PROBE = "rabbitmqctl eval 'rabbit_nodes:reached_target_cluster_size().'"
GRACE_S = 7 * 24 * 3600
PRE_STOP = [
    "/bin/bash",
    "-c",
    f"""[ -z "$(cat /etc/pod-info/skipPreStopChecks)" ] || exit 0
    rabbitmq-upgrade await_online_quorum_plus_one -t {GRACE_S} &&
        rabbitmq-upgrade await_online_synchronized_mirror -t {GRACE_S}
    rabbitmq-upgrade drain -t {GRACE_S}""",
]
# The commands that the operator runs in a pod after a creation, a change of plugins, and a rolling restart.
COMMANDS = [
    ["bash", "-c", "rabbitmqctl enable_feature_flag all"],
    ["sh", "-c", f"rabbitmq-plugins set {' '.join(PLUGINS)} rabbitmq_mqtt"],
    ["sh", "-c", "rabbitmq-queues rebalance all"],
]
INIT = [
    "sh",
    "-ec",
    f"""cd {HOME}
    cp /tmp/erlang-cookie-secret/.erlang.cookie .
    cp /tmp/rabbitmq-plugins/enabled_plugins /operator/
    echo '[default]' >.rabbitmqadmin.conf
    sed -e s/default_user/username/ -e s/default_pass/password/ /tmp/default_user.conf >>.rabbitmqadmin.conf
    chmod 600 .erlang.cookie .rabbitmqadmin.conf
    sleep 0""",
]


def conf(keys):
    return "".join(f"{key} = {value}\n" for key, value in keys.items())


DEFAULT_USER = conf({"default_user": LOGIN["user"], "default_pass": LOGIN["password"]})


def init_files(plugins=()):
    return {
        "/tmp/erlang-cookie-secret/.erlang.cookie": "generated-cookie-of-32-letters__",
        "/tmp/rabbitmq-plugins/enabled_plugins": f"[{','.join([*PLUGINS, *plugins])}].",
        "/tmp/default_user.conf": DEFAULT_USER,
    }


def files(replicas, additional=None):
    defaults = {
        "auth_mechanisms.1": "PLAIN",
        "auth_mechanisms.2": "AMQPLAIN",
        "cluster_formation.k8s.address_type": "hostname",
        "cluster_formation.k8s.host": "kubernetes.default",
        "cluster_formation.peer_discovery_backend": "rabbit_peer_discovery_k8s",
        "cluster_formation.target_cluster_size_hint": replicas,
        "cluster_name": "warren",
        "cluster_partition_handling": "pause_minority",
        "disk_free_limit.absolute": "2GB",
        "log.console": "true",
        "queue_master_locator": "min-masters",
    }
    # The test's machine may have less than 2 GB of free space.
    own = {"total_memory_available_override_value": 1717986919, "disk_free_limit.absolute": "50MB"}
    return {
        "/etc/rabbitmq/conf.d/10-operatorDefaults.conf": conf(defaults),
        "/etc/rabbitmq/conf.d/11-default_user.conf": DEFAULT_USER,
        "/etc/rabbitmq/conf.d/90-userDefinedConfiguration.conf": conf(own | (additional or {})),
        "/etc/pod-info/skipPreStopChecks": "",
    }


def variables(pod, namespace):
    return {
        "K8S_HOSTNAME_SUFFIX": f".warren-nodes.{namespace}",
        "K8S_SERVICE_NAME": "warren-nodes",
        "RABBITMQ_ENABLED_PLUGINS_FILE": "/operator/enabled_plugins",
        "RABBITMQ_NODENAME": f"rabbit@{pod}.warren-nodes.{namespace}",
        "RABBITMQ_USE_LONGNAME": "true",
        # Not the operator's: fewer shards let five debug builds share two cores.
        "WARREN_SHARDS": "4",
    }


def objects(image, namespace, replicas):
    """The Kubernetes objects, with the names that `Release` expects."""
    labels = {"app.kubernetes.io/name": "warren"}

    def key(path):
        return path.rpartition("/")[2]

    def container(name, paths, **fields):
        mounts = [{"name": name, "mountPath": path} for path, name in (EMPTY_DIRS | {MNESIA: "data"}).items()]
        mounts += [{"name": "files", "mountPath": path, "subPath": key(path)} for path in paths]
        context = {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
        }
        return {"name": name, "image": image, "volumeMounts": mounts, "securityContext": context, **fields}

    def resource(kind, name, version="v1", **fields):
        return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}

    env = [{"name": "MY_POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]
    env += [{"name": name, "value": value} for name, value in variables("$(MY_POD_NAME)", namespace).items()]
    timing = {"initialDelaySeconds": 10, "periodSeconds": 10, "timeoutSeconds": 5}
    broker = container(
        "rabbitmq",
        files(replicas),
        env=env,
        startupProbe={"httpGet": {"path": STARTUP_PROBE, "port": 15672}, "failureThreshold": 30, **timing},
        readinessProbe={"tcpSocket": {"port": 5672}, **timing},
        lifecycle={"preStop": {"exec": {"command": PRE_STOP}}},
    )
    volumes = [{"name": name, "emptyDir": {}} for name in EMPTY_DIRS.values()]
    user = {"runAsUser": 999, "fsGroup": 0, "runAsNonRoot": True}
    pod = {
        "securityContext": user | {"seccompProfile": {"type": "RuntimeDefault"}},
        "terminationGracePeriodSeconds": GRACE_S,
        "initContainers": [container("setup-container", init_files(), command=INIT)],
        "containers": [broker],
        "volumes": [*volumes, {"name": "files", "configMap": {"name": "warren"}}],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    statefulset = {
        "replicas": replicas,
        "serviceName": "warren-nodes",
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    headless = {"selector": labels, "clusterIP": "None", "publishNotReadyAddresses": True}
    ports = [{"name": "amqp", "port": 5672}, {"name": "management", "port": 15672}]
    texts = {key(path): text for path, text in (init_files() | files(replicas)).items()}
    return [
        resource(
            "Secret", "warren-admin", stringData={"username": LOGIN["user"], "password": LOGIN["password"]}
        ),
        resource("ConfigMap", "warren", data=texts),
        resource("Service", "warren-nodes", spec=headless | {"ports": [{"port": 25672}]}),
        resource("Service", "warren", spec={"selector": labels, "ports": ports}),
        resource("StatefulSet", "warren", "apps/v1", spec=statefulset),
    ]
