#!/bin/sh
# link-commands update|remove: links rabbitmqctl and the other commands into /usr/sbin, unless RabbitMQ's own are
# installed. The links are not files of the package, so RabbitMQ's package can replace them without a conflict.
set -eu
action=${1:?usage: link-commands update|remove}
own=/usr/lib/warren/bin
# dpkg's PATH may lack some of these.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin

# Whether another program has this name.
is_taken() (
    IFS=:
    for directory in $PATH; do
        if [ -e "$directory/$1" ] && [ "$(readlink -f "$directory/$1")" != /usr/bin/warren ]; then exit 0; fi
    done
    exit 1
)

for target in "$own"/*; do
    name=${target##*/}
    link=/usr/sbin/$name
    # A mixture would send some commands of a script to each broker.
    if [ "$action" = remove ] || is_taken rabbitmqctl || is_taken "$name"; then
        if [ "$(readlink "$link")" = "$target" ]; then rm "$link"; fi
    elif [ ! -L "$link" ]; then
        ln -s "$target" "$link"
    fi
done
