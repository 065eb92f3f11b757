# One program, the C library, bash and BusyBox: no compiler, no package manager.
#
#   ./warren.sh package
#   docker build -f deploy/docker/Dockerfile -t warren .
#
# The first command also writes this image to dist/, for `docker load` and `podman load`.
ARG BASE_IMAGE=docker.io/library/debian:bookworm-slim

FROM ${BASE_IMAGE} AS files
COPY deploy/docker /docker
COPY dist /dist
RUN apt-get update && mkdir /program && tar -xzf /dist/warren-*-"$(uname -m)"-linux.tar.gz -C /program --strip-components 1 \
 && /docker/rootfs.sh /program/bin/warren /root-of-image

FROM scratch
COPY --from=files /root-of-image /
# Where RabbitMQ's image has them, so that its Compose files work unchanged: rabbitmq.conf, RABBITMQ_DEFAULT_USER and so
# on mean here what they mean there, and a volume at /var/lib/rabbitmq holds the data if there is one.
ENV RABBITMQ_CONFIG_FILE=/etc/rabbitmq/rabbitmq.conf RABBITMQ_CONFIG_FILES=/etc/rabbitmq/conf.d RABBITMQ_ENABLED_PLUGINS_FILE=/etc/rabbitmq/enabled_plugins
VOLUME /var/lib/warren
# Numeric, for Kubernetes' runAsNonRoot. Any other uid works as well.
USER 999:999
WORKDIR /var/lib/warren
# AMQP without and with TLS, HTTP API and pages, metrics, other nodes; where they are on, MQTT, STOMP, both over WebSocket.
EXPOSE 5672 5671 15672 15671 15692 25672 1883 8883 61613 61614 15675 15674
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/docker-entrypoint.sh"]
CMD ["server"]
# OCI images have none of this; Docker's do. Kubernetes asks the HTTP paths itself.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/warren", "check", "ready"]
LABEL org.opencontainers.image.title="Warren" \
      org.opencontainers.image.description="A message broker that RabbitMQ's clients cannot tell from RabbitMQ" \
      org.opencontainers.image.licenses="Apache-2.0"
