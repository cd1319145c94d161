#!/usr/bin/env bash
# Fetches other people's Kafka clients, each from its own registry and in the version its list names, into CONFORMANCE_DIR, which is not
# kept: install.sh librdkafka java older-java … What is there already stays as it is, and needs no network.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(realpath -m "${CONFORMANCE_DIR:-$here/../../.conformance}")
mkdir -p "$work" || exit 1

need() { command -v "$1" >/dev/null || { echo "conformance: '$1' is not installed; it is needed for $2" >&2; exit 1; }; }
# Fills a folder by what a list names, unless this very list has filled it. One that is half filled would be taken for a whole one.
fill() { # folder list command…
    local folder=$1 list=$2
    shift 2
    cmp -s "$list" "$folder/list" && return
    rm -rf "$folder"
    { mkdir -p "$folder" && "$@" && cp "$list" "$folder/list"; } || { rm -rf "$folder"; exit 1; }
}
venv() { # folder list [python]
    need python3 "librdkafka, kafka-python and the admin API"
    packages() { "$3" -m venv "$1" && "$1/bin/pip" install -q --disable-pip-version-check -r "$2"; }
    fill "$work/$1" "$here/$2" packages "$work/$1" "$here/$2" "${3:-python3}"
}
jars() { # folder list
    need java "the Java client and Kafka's tools"
    need mvn "the Java client and Kafka's tools"
    fill "$work/$1" "$here/java/$2" mvn -q -B -f "$here/java/$2" dependency:copy-dependencies -DoutputDirectory="$work/$1"
}
modules() { # folder list
    need npm "the Node.js clients"
    packages() { cp "$2" "$1/package.json" && (cd "$1" && npm install --silent --no-package-lock --no-fund --no-audit); }
    fill "$work/$1" "$here/node/$2" packages "$work/$1" "$here/node/$2"
    cp "$here"/node/*.js "$work/$1/"
}
conda_packages() { # folder list purpose
    need micromamba "$3"
    packages() { rmdir "$1" && micromamba create -q -y -p "$1" -c conda-forge -f "$2"; }
    fill "$work/$1" "$here/$2" packages "$work/$1" "$here/$2"
}
# The packages are only unpacked, so that nothing changes outside the folder.
debian_packages() { # folder list purpose
    need apt-get "$3"
    packages() (
        cd "$1" && apt-get update -qq && xargs apt-get download -qq <"$2" || exit 1
        for package in *.deb; do dpkg -x "$package" . && rm "$package" || exit 1; done
    )
    fill "$work/$1" "$here/$2" packages "$work/$1" "$here/$2"
}
go_program() { # name list [package]
    need go franz-go
    (cd "$here/go" && go build -modfile="$2" -o "$work/$1" "${3:-.}") || exit 1
}
for client in "$@"; do
    case $client in
        librdkafka | kafka-python | logins | share-librdkafka | share-stories | share-mirror | static-members) venv python python/requirements.txt ;;
        older-librdkafka | older-kafka-python)
            # The wheels that contain librdkafka 2.0 exist only up to Python 3.11.
            conda_packages older-interpreter python/older-interpreter.txt "the older Python clients"
            venv older-python python/older.txt "$work/older-interpreter/bin/python3" ;;
        java) jars jars pom.xml; jars logging-jars logging.xml ;;
        tools | security-tools | share-tools | java-examples) jars jars pom.xml ;;
        older-java) "$here/install.sh" older-jdk || exit 1; jars older-jars older.xml ;;
        # Before 3.9.1, Kafka's SASL logins call Subject.getSubject, which fails on Java 24 and later.
        older-jdk) conda_packages older-jdk java/older-jdk.txt "the older Kafka releases" ;;
        admin-api) venv admin admin/requirements.txt ;;
        single-sign-on)
            "$here/install.sh" librdkafka java || exit 1
            jars keycloak keycloak.xml
            [ ! -d "$work/keycloak/server" ] || continue
            (cd "$work/keycloak" && mkdir -p unpacked && tar -xzf ./*.tar.gz -C unpacked --strip-components=1 &&
                mv unpacked server) || exit 1 ;;
        serializers) venv serializers python/serializers.txt ;;
        schema-validation)
            "$here/install.sh" serializers share-java || exit 1
            go_program lines-franz-go go.mod ./lines ;;
        truncation | compaction | mixed-group | sticky-group | consumer-group | share-java)
            venv python python/requirements.txt; jars jars pom.xml ;;
        connect | streams | streams-moves) venv python python/requirements.txt; jars programs-jars programs.xml ;;
        streams-group) jars jars pom.xml; jars programs-jars programs.xml ;;
        mirror) venv python python/requirements.txt; jars mirror-jars mirror.xml ;;
        soak) "$here/install.sh" librdkafka java {share,soak}-franz-go system-tests || exit 1 ;;
        system-tests) jars system-tests-jars system-tests.xml ;;
        matrix)
            "$here/install.sh" {,older-}{librdkafka,java,kafkajs} || exit 1
            need go "the Go clients"
            (cd "$here/matrix/go" && go build -o "$work/go-readers" .) || exit 1 ;;
        monitoring)
            venv python python/requirements.txt
            [ ! -x "$work/prometheus/usr/bin/prometheus" ] || continue
            need apt-get "Debian's Prometheus"
            # The package is only unpacked, because installing it would start a server.
            (mkdir -p "$work/prometheus" && cd "$work/prometheus" && apt-get update -qq &&
                apt-get download -qq prometheus && dpkg -x prometheus_*.deb . && rm prometheus_*.deb) || exit 1 ;;
        haproxy)
            venv python python/requirements.txt
            [ ! -x "$work/haproxy/usr/sbin/haproxy" ] || continue
            need apt-get "Debian's HAProxy"
            # It is only unpacked too, with the libraries that this machine lacks.
            (mkdir -p "$work/haproxy" && cd "$work/haproxy" && apt-get update -qq &&
                apt-get install -s --reinstall --no-install-recommends haproxy | awk '$1 == "Inst" { print $2 }' |
                xargs apt-get download -qq && for deb in *.deb; do dpkg -x "$deb" . && rm "$deb" || exit 1; done) || exit 1 ;;
        migration) "$here/install.sh" matrix streams mirror || exit 1 ;;
        kafka-[0-9].[0-9] | debezium) jars "$client-jars" "$client.xml" ;;
        mysql)
            [ -z "${MYSQL_DIR:-}" ] || continue
            conda_packages mysql migration/mysql.txt "Debezium's database, unless MYSQL_DIR names an installation of MySQL" ;;
        archive) "$here/install.sh" matrix "archive-${STORE:-s3}" || exit 1 ;;
        archive-s3) need curl "requests to the S3 server"; "$here/install.sh" garage || exit 1 ;;
        # These two suites also restore a cluster from S3.
        archive-azure)
            "$here/install.sh" archive-s3 || exit 1
            modules azurite azurite.json ;;
        archive-google)
            "$here/install.sh" archive-s3 || exit 1
            need go fake-gcs-server
            need openssl "the key of a service account"
            fill "$work/fake-gcs" "$here/archive/fake-gcs.txt" \
                env GOBIN="$work/fake-gcs" go install "$(cat "$here/archive/fake-gcs.txt")" ;;
        garage) conda_packages garage archive/garage.txt "the S3 server" ;;
        kdc) conda_packages kdc kerberos/krb5.txt "MIT's KDC" ;;
        kerberos)
            "$here/install.sh" kdc java || exit 1
            debian_packages kcat kerberos/kcat.txt "Debian's kcat"
            go_program kerberos-franz-go go.mod ./kerberos ;;
        rust) ;; # `make build` makes it
        franz-go) go_program franz-go go.mod ;;
        share-franz-go) venv python python/requirements.txt; go_program share-franz-go go.mod ./share ;;
        soak-franz-go) go_program soak-franz-go go.mod ./soak ;;
        older-franz-go) go_program older-franz-go older.mod ;;
        kafkajs) modules node package.json ;;
        older-kafkajs) modules older-node older.json ;;
        platformatic) modules platformatic platformatic.json ;;
        *) echo "conformance: no client is called '$client'" >&2; exit 1 ;;
    esac
done
