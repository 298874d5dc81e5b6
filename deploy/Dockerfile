# Builds an image with the orchestra binary on Debian 12. Run this from the repository root:
#   docker build -f deploy/Dockerfile -t orchestra:0.1.0 .
#
# These arguments and swift-versions.json pin the inputs of the build. See "Update the pinned versions" in README.md.
ARG SWIFT_IMAGE=swift:6.3.1-bookworm
ARG DEBIAN_IMAGE=debian:bookworm-20250520-slim
ARG DEBIAN_SNAPSHOT=20261201T000000Z

FROM ${SWIFT_IMAGE} AS build
ARG DEBIAN_SNAPSHOT
COPY deploy/pin-debian /usr/local/sbin/
RUN pin-debian "$DEBIAN_SNAPSHOT"
WORKDIR /source
# Install and resolve dependencies first, so that these layers stay cached when only the sources change. Silos need
# librdkafka 2.4 or later, because older versions busy-wait in transactions.
COPY scripts/setup scripts/build-librdkafka scripts/
RUN scripts/setup --release && scripts/build-librdkafka /opt/librdkafka
COPY Package.swift deploy/swift-versions.json ./
# SwiftPM keeps the pinned versions if Package.swift allows them. If it selects any other version, diff fails the build.
RUN cp swift-versions.json Package.resolved \
    && swift package resolve \
    && grep -vE '"(originHash|revision)"' Package.resolved | diff swift-versions.json -
# SwiftPM requires every folder that Package.swift references, even though only one product is built.
COPY Sources Sources
COPY Tests Tests
COPY Benchmarks Benchmarks
RUN swift build -c release --static-swift-stdlib -Xswiftc -use-ld=lld --force-resolved-versions --product orchestra \
    && install -s .build/release/orchestra /usr/local/bin/orchestra

FROM ${DEBIAN_IMAGE}
ARG DEBIAN_SNAPSHOT
COPY deploy/pin-debian /usr/local/sbin/
RUN pin-debian "$DEBIAN_SNAPSHOT"

# `orchestra new` generates the rest of this file for applications too. A test keeps the two in sync.
# Use the librdkafka that scripts/build-librdkafka built, because Debian 12's version busy-waits in transactions.
COPY --from=build /opt/librdkafka/librdkafka.so.1 /usr/local/lib/
RUN apt-get update \
    && apt-get install -y --no-install-recommends \
        ca-certificates curl libavro23 libcurl4 liblz4-1 libsasl2-2 libsqlite3-0 libssl3 libstdc++6 libzstd1 \
        libcmark-gfm-extensions0.29.0.gfm.6 \
    && rm -rf /var/lib/apt/lists/* \
    && ldconfig \
    && groupadd --gid 10001 orchestra \
    && useradd --uid 10001 --gid orchestra --home-dir /var/lib/orchestra --create-home --shell /usr/sbin/nologin orchestra
# The executable is always named `orchestra`, because the hooks and commands in Orchestra's deploy/ use that name.
COPY --from=build /usr/local/bin/orchestra /usr/local/bin/orchestra

# Each container has its own address, so the ports are fixed. Nodes reach silos on 7600, and agent workers and
# gateways on 7601. Silos and agent workers serve the admin API on 7602. Gateways serve the HTTP API on 8080.
ENV ORCHESTRA_DATA_DIR=/var/lib/orchestra \
    ORCHESTRA_SILO_LISTEN=0.0.0.0:7600 \
    ORCHESTRA_CLUSTER_LISTEN=0.0.0.0:7601 \
    ORCHESTRA_ADMIN_LISTEN=0.0.0.0:7602 \
    ORCHESTRA_GATEWAY_LISTEN=0.0.0.0:8080 \
    ORCHESTRA_LOG_FORMAT=json
EXPOSE 7600 7601 7602 8080

# Use a numeric ID, because Kubernetes cannot verify that a named user is not root.
USER 10001:10001
WORKDIR /var/lib/orchestra
# Silos and agent workers serve health checks on the admin port, and gateways serve them on the HTTP port.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=6 \
    CMD curl -fsS -o /dev/null http://127.0.0.1:7602/health/live || curl -fsS -o /dev/null http://127.0.0.1:8080/health/live
ENTRYPOINT ["orchestra"]
CMD ["--help"]
