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
RUN apt-get update && apt-get install -y --no-install-recommends python3 \
 && mkdir /program && tar -xzf /dist/warren-*-"$(uname -m)"-linux.tar.gz -C /program --strip-components 1 \
 && /docker/rootfs.sh /program/bin/warren /root-of-image && /docker/documents.py /program /root-of-image

FROM scratch
COPY --from=files /root-of-image /
# Makes Warren read /etc/rabbitmq, so that Compose files for RabbitMQ work unchanged. Do not set RABBITMQ_CONFIG_FILE or
# similar variables here: they would override rabbitmq-env.conf.
ENV RABBITMQ_CONF_ENV_FILE=/etc/rabbitmq/rabbitmq-env.conf
# If a volume is mounted where RabbitMQ stores its data, the data goes there instead.
VOLUME /var/lib/warren
# Numeric, for Kubernetes' runAsNonRoot. Any other uid works as well.
USER 999:999
WORKDIR /var/lib/warren
# AMQP, AMQPS, HTTP, HTTPS, metrics and the cluster port; then MQTT, STOMP, their WebSocket ports and the stream
# protocol, if they are enabled.
EXPOSE 5672 5671 15672 15671 15692 25672 1883 8883 61613 61614 15675 15674 5552 5551
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/docker-entrypoint.sh"]
CMD ["server"]
# Only Docker's image format has health checks. Kubernetes uses the HTTP probes instead.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/warren", "check", "ready"]
LABEL org.opencontainers.image.title="Warren" \
      org.opencontainers.image.description="A clustered message broker that replaces RabbitMQ without changes to its clients" \
      org.opencontainers.image.licenses="Apache-2.0"
