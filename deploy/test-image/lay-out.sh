#!/usr/bin/env bash
# Lays out what kuorum-test adds to kuorum: a shell, Kafka's tools and the start scripts, at the
# paths that they have in the images of Apache, Bitnami, Confluent and Strimzi.
#
#   deploy/test-image/lay-out.sh ROOT BUSYBOX BASH
#
# EMULATOR runs a BUSYBOX of another architecture.
set -euo pipefail
here=$(dirname "$0")
root=$1
scripts=/usr/lib/kuorum

link() { # target path…
    local path
    for path in "${@:2}"; do
        mkdir -p "$root${path%/*}"
        ln -sf "$1" "$root$path"
    done
}

tool() { # name target
    link "$2" "/usr/bin/$1" "/bin/$1" {/opt,/opt/bitnami}"/kafka/bin/$1.sh"
}

script() { # line path…
    local path
    for path in "${@:2}"; do
        printf '#!/bin/bash\nset -e\n%s\n' "$1" | install -D /dev/stdin "$root$path"
    done
}

install -D "$2" "$root$scripts/busybox"
install -D "$3" "$root$scripts/bash"
install "$here"/{kafka-*,launch,nc,netstat,runner,zookeeper-server-start}.sh "$root$scripts"
for applet in $("${EMULATOR:-env}" "$2" --list); do link $scripts/busybox {/usr,}"/bin/$applet"; done
# BusyBox's shell would prefer its own nc, and lacks the /dev/tcp that health checks use.
link $scripts/bash {/usr,}/bin/{sh,bash}
link $scripts/nc.sh {/usr,}/bin/nc
link $scripts/netstat.sh {/usr,}/bin/netstat
link $scripts/runner.sh {/usr,}/bin/{env,timeout}

link /usr/local/bin/kuorum /usr/{local/,}bin/cub
for name in kafka-{acls,topics,cluster,broker-api-versions,console-{producer,consumer},consumer-groups}; do
    tool "$name" /usr/local/bin/kuorum
done
for name in kafka-{configs,server-start,storage} zookeeper-server-start; do
    tool "$name" "$scripts/$name.sh"
done

link $scripts/launch.sh /etc/{kafka,confluent}/docker/launch /usr/bin/start-kafka.sh \
    {/opt/bitnami/scripts/kafka,}/run.sh
script 'exec "$@"' {/opt/bitnami/scripts/kafka,}/entrypoint.sh /__cacert_entrypoint.sh
# The server configures itself, but callers append their own steps to these scripts.
script '' /etc/{kafka,confluent}/docker/{configure,ensure} /opt/bitnami/scripts/kafka/setup.sh
for directory in /etc/{kafka,confluent}/docker; do
    script "$directory/configure; $directory/ensure; exec $directory/launch" "$directory/run"
    echo 'set -e' >"$root$directory/bash-config"
done

mkdir -p "$root"/{etc/kafka/secrets,opt/kafka/config/kraft,opt/bitnami/kafka/config} \
    "$root"/{mnt/shared/config,run/kuorum,usr/sbin}
touch "$root/etc/kafka/kafka.properties"
cp "$here/server.properties" "$root/opt/kafka/config"
sed 's/quorum.bootstrap.servers=/quorum.voters=1@/' "$here/server.properties" \
    >"$root/opt/kafka/config/kraft/server.properties"
# Callers write here as the vendor's user, whose id differs from image to image.
chmod -R a+w "$root"/{etc/{kafka,confluent},opt/{kafka,bitnami},mnt/shared,run/kuorum}
