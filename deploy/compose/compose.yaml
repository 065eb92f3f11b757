# A cluster of three nodes.
#
#   WARREN_DEFAULT_PASSWORD=... WARREN_CLUSTER_SECRET=$(openssl rand -base64 32) \
#     docker compose -f deploy/compose/compose.yaml up --build
#
# Keep both values in a .env file in this directory, because the nodes need the same secret on every start.
#
# AMQP is on ports 5672 to 5674, the stream protocol on 5552 to 5554, and the HTTP API on 15672 to 15674, on localhost
# only. You can kill or restart any node. `docker compose down --volumes` deletes all messages.
name: warren

x-node: &node
  image: ${WARREN_IMAGE:-warren:latest}
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  environment: &environment
    WARREN_SEEDS: warren-1:25672,warren-2:25672,warren-3:25672
    WARREN_EXPECT: "3"
    WARREN_STREAM_LISTEN: 0.0.0.0:5552
    # Stream clients reconnect to the advertised address, so it must be the published one. For clients in other
    # containers, remove the advertised host and ports.
    WARREN_STREAM_ADVERTISED_HOST: 127.0.0.1
    # Authenticates the nodes to each other.
    WARREN_CLUSTER_SECRET: ${WARREN_CLUSTER_SECRET:?set a cluster secret of at least 16 bytes}
    # Creates an administrator instead of guest.
    WARREN_DEFAULT_USER: ${WARREN_DEFAULT_USER:-admin}
    WARREN_DEFAULT_PASSWORD: ${WARREN_DEFAULT_PASSWORD:?set a password for the administrator}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536
  healthcheck:
    test: ["CMD", "/usr/bin/warren", "check", "ready"]
    interval: 5s
    timeout: 5s
    retries: 6
    start_period: 60s
  # Must be longer than shutdown_timeout_ms, so that the graceful shutdown can finish.
  stop_grace_period: 60s
  restart: unless-stopped
  # The nodes need no depends_on: each waits for its peers.

services:
  warren-1:
    <<: *node
    hostname: warren-1
    environment:
      <<: *environment
      WARREN_NODE_NAME: warren@warren-1
      WARREN_CLUSTER_ADVERTISE: warren-1:25672
      WARREN_STREAM_ADVERTISED_PORT: "5552"
    ports: ["127.0.0.1:5672:5672", "127.0.0.1:5552:5552", "127.0.0.1:15672:15672", "127.0.0.1:15692:15692"]
    volumes: ["data-1:/var/lib/warren"]
  warren-2:
    <<: *node
    hostname: warren-2
    environment:
      <<: *environment
      WARREN_NODE_NAME: warren@warren-2
      WARREN_CLUSTER_ADVERTISE: warren-2:25672
      WARREN_STREAM_ADVERTISED_PORT: "5553"
    ports: ["127.0.0.1:5673:5672", "127.0.0.1:5553:5552", "127.0.0.1:15673:15672", "127.0.0.1:15693:15692"]
    volumes: ["data-2:/var/lib/warren"]
  warren-3:
    <<: *node
    hostname: warren-3
    environment:
      <<: *environment
      WARREN_NODE_NAME: warren@warren-3
      WARREN_CLUSTER_ADVERTISE: warren-3:25672
      WARREN_STREAM_ADVERTISED_PORT: "5554"
    ports: ["127.0.0.1:5674:5672", "127.0.0.1:5554:5552", "127.0.0.1:15674:15672", "127.0.0.1:15694:15692"]
    volumes: ["data-3:/var/lib/warren"]

volumes:
  data-1:
  data-2:
  data-3:
