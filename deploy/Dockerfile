# `make image` builds both images from finished static programs, which deploy/package/image.sh lays
# out as the build context. Nothing is pulled and nothing is run.

FROM scratch AS kuorum
COPY root/ /
# A new volume takes the owner of the directory that it is mounted on.
COPY --chown=65532:65532 volumes/ /var/lib/kafka/data/
COPY --chown=65532:65532 volumes/ /bitnami/kafka/
COPY --chown=65532:65532 volumes/ /tmp/kraft-combined-logs/
COPY --chown=65532:65532 volumes/ /tmp/kafka-logs/
COPY --chown=65532:65532 volumes/ /data/
ENV PATH=/usr/local/bin:/bin
USER 65532:65532
VOLUME /var/lib/kafka/data
EXPOSE 9092 9112 9132
LABEL org.opencontainers.image.title="Kuorum" \
      org.opencontainers.image.description="A replicated log that speaks the Kafka protocol" \
      org.opencontainers.image.licenses="Apache-2.0"
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s CMD ["kuorum-server", "health"]
# There is no entry point, so that a command such as `kuorum status` or `sh -c …` replaces the server.
CMD ["kuorum-server"]

# Testcontainers' Kafka module starts the server from a shell script.
FROM kuorum AS kuorum-test
COPY test/ /
# That script exports the advertised listeners, which a health check would not see.
HEALTHCHECK NONE
