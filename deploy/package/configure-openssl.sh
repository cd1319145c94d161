#!/usr/bin/env bash
# Runs perl for the openssl-src crate (OPENSSL_SRC_PERL), without the -static that a static glibc
# build adds. Given that flag, OpenSSL's Configure silently builds a library that is not thread-safe.
arguments=()
for argument; do
    [ "$argument" = -static ] || arguments+=("$argument")
done
exec perl "${arguments[@]}"
