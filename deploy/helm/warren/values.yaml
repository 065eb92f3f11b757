# Values are named as in RabbitMQ's charts where possible. values.schema.json rejects unknown keys.

image:
  # Default: global.imageRegistry, unless the repository names a registry.
  registry: ""
  repository: warren
  # Default: the chart's appVersion.
  tag: ""
  # An image digest (sha256:...). Overrides the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets, in addition to global.imagePullSecrets.
  pullSecrets: []

nameOverride: ""
fullnameOverride: ""
# Labels and annotations to add to all objects.
commonLabels: {}
commonAnnotations: {}

# Number of nodes. Changing it restarts no pods: new pods join the cluster, and surplus pods leave it before they stop.
# 0 pauses the cluster. Resume it with the previous number.
replicaCount: 3

auth:
  # The administrator. A later change of the name or password is applied to the running cluster.
  username: admin
  # Default: generated once and kept in the Secret, which, like the volumes, survives `helm uninstall`.
  password: ""
  # Authenticates the nodes to each other; at least 16 bytes. Default: generated once.
  clusterSecret: ""
  # An existing Secret with the keys username, password and cluster-secret. Replaces the three values above.
  existingSecret: ""
  # An existing Secret with the passwords, keys and CA certificates of the authentication backends. It is mounted at
  # /run/secrets/warren-auth, for use in config.auth_config. Restart the pods after a change.
  backendSecret: ""
  tls:
    # Enables AMQPS on port 5671 and HTTPS on port 15671.
    enabled: false
    # A Secret of type kubernetes.io/tls, such as one from cert-manager. A renewed certificate is used within a minute.
    existingSecret: ""

# Any setting of `warren server --help`, for all nodes. A listener, such as mqtt_listen: "[::]:1883", is also added
# to the Service and the NetworkPolicy.
config:
  log_format: json
  # Must be shorter than terminationGracePeriodSeconds.
  shutdown_timeout_ms: 60000
  # The stream protocol. For clients outside Kubernetes, advertise the address of the load balancer.
  # stream_listen: "[::]:5552"
  # stream_advertised_host: mq.example.com
  # stream_advertised_port: 5552
  # Authentication backends. The administrator above can log in only if the chain has `internal`.
  # auth_config: |
  #   auth_backends.1 = ldap
  #   auth_backends.2 = internal
  #   auth_ldap.servers.1 = ldap.example.com
  #   auth_ldap.use_starttls = true
  #   auth_ldap.ssl_options.cacertfile = /run/secrets/warren-auth/ca.crt
  #   auth_ldap.dn_lookup_attribute = uid
  #   auth_ldap.dn_lookup_base = ou=people,dc=example,dc=com
  #   auth_ldap.dn_lookup_bind.user_dn = cn=warren,dc=example,dc=com
  #   auth_ldap.dn_lookup_bind.password = $(</run/secrets/warren-auth/ldap-password)

# Definitions in RabbitMQ's JSON format, imported at startup.
loadDefinition:
  enabled: false
  existingSecret: ""
  file: definitions.json

# Replication between this cluster and one in another region. See README.md.
standby:
  # Holds a new, empty cluster, and runs a Job that makes it a standby. Neither has an effect after the first copy, so
  # the value can stay after a promotion. Leave it false on the primary.
  enabled: false
  primary:
    # An existing Secret with the primary's HTTP address and an administrator's login, such as
    # https://admin:PASSWORD@east.example:15671. It can be deleted after pairing.
    existingSecret: ""
    urlKey: url
    # The Secret's key for the CA certificate of that address. Default: trust the public root CAs.
    caKey: ""
    # The HOST:PORT addresses at which this cluster reaches the primary's cluster port.
    addresses: []
  # The HOST:PORT addresses at which the primary reaches this cluster's cluster port.
  addresses: []
  # The lag above which the primary blocks publishers, such as 30s. Default: never block them.
  maxLag: ""
  # Time limit for the Job, which waits for the first copy. The copy continues if the Job times out.
  timeoutSeconds: 3600
  # Set the following on both clusters, because each connects to the other.
  # The source addresses of the other region's nodes. The NetworkPolicy and the load balancer admit them.
  allowedCIDRs: []
  # A Service, NAME-peer, that exposes the cluster port to the other region. It must pass TCP through unchanged.
  service:
    enabled: false
    type: LoadBalancer
    port: 25672
    # Default: assigned by Kubernetes.
    nodePort: 0
    annotations: {}

# A CronJob that backs up the cluster to a volume.
backup:
  enabled: false
  # The name of an existing PersistentVolumeClaim. It needs space for one backup more than `keep`.
  existingClaim: ""
  schedule: "0 2 * * *"
  # The number of backups to keep.
  keep: 7
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi

# Kubernetes does not allow changing these after installation.
persistence:
  enabled: true
  # Default: the cluster's default class. "-" selects volumes without a class. global.storageClass is not used.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 10Gi
  annotations: {}

service:
  type: ClusterIP
  annotations: {}
  # Service ports. Other listeners use their container port, unless you add them by name: mqtt, stomp, stream, ...
  ports:
    amqp: 5672
    amqpTls: 5671
    manager: 15672
    managerTls: 15671
  loadBalancerSourceRanges: []

ingress:
  enabled: false
  className: ""
  hostname: warren.local
  # For another path, set config.http_path_prefix to the same value, or let the Ingress controller strip it.
  path: /
  annotations: {}
  # [{ hosts: [...], secretName: ... }]
  tls: []

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

# Overrides fields of the pod's security context. By default the user, group and fsGroup are 999, except on OpenShift,
# which assigns them. With `enabled: false` the chart sets none of the three.
podSecurityContext: {}
# Overrides fields of the container's security context.
containerSecurityContext: {}

# Default: prefer a different host for each pod.
affinity: {}
# A constraint without a labelSelector selects this release's pods. Default: prefer an even spread over zones.
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Time for a pod to move its replicas to other nodes during a scale-down.
terminationGracePeriodSeconds: 3600
podLabels: {}
podAnnotations: {}
extraEnvVars: []
extraVolumes: []
extraVolumeMounts: []
sidecars: []
initContainers: []

pdb:
  create: true
  maxUnavailable: 1

networkPolicy:
  enabled: true

serviceAccount:
  create: true
  # Default: the release's full name.
  name: ""
  annotations: {}

rbac:
  # Lets pods read their StatefulSet, and the namespace's volume claims and EndpointSlices. Without it, zones are not
  # discovered, and you must run `warren nodes remove` before you scale down.
  create: true

metrics:
  # Requires the Prometheus Operator. RabbitMQ's ServiceMonitor and PodMonitor also select these pods.
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}

# Additional objects, rendered as templates.
extraDeploy: []
