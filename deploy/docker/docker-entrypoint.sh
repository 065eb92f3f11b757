#!/bin/sh
# The image's entrypoint, at the same path as in RabbitMQ's image. The arguments are a program to run
# (`rabbitmq-server`, `sh -c ...`), or else a Warren command (`server`, `status`).
set -eu
case ${1:-} in
    '') exec warren server ;;
    # These are Warren commands as well as programs or shell builtins.
    -* | help | top | users) exec warren "$@" ;;
    */*) exec "$@" ;;
esac
if [ -n "$(command -v "$1")" ]; then exec "$@"; fi
exec warren "$@"
