# syntax=docker/dockerfile:1
# Builds an image with one node. Run this in the root of the repository:
#
#     docker build -f deploy/Dockerfile -t roster:1.0.0-rc.4 .
#
# With `--build-arg BINARY=packaged` nothing is compiled. The image then gets the binary of a release, which you have put into
# target/binaries/amd64 or target/binaries/arm64.
#
# Dockerfile.dockerignore lists the files that the build needs. rust-toolchain.toml is not among them, because it requires tools
# that the build does not need. The image below has the same version of Rust.

ARG BINARY

FROM rust:1.95.0-slim-bookworm AS toolchain

FROM toolchain AS compiled
WORKDIR /source
COPY . .
# What `roster --version` names: --build-arg BUILD_COMMIT="$(git rev-parse --short=12 HEAD)"
ARG BUILD_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/source/target \
    cargo build --profile packaged --locked --features kubernetes --bin roster \
    && cp target/packaged/roster /roster

FROM scratch AS packaged
ARG TARGETARCH
COPY target/binaries/$TARGETARCH/roster /roster

# The default is here, because buildah 1.28 ignores the default of an ARG when it decides which stages to skip.
# This names a stage, which has no tag.
# hadolint ignore=DL3006
FROM ${BINARY:-compiled} AS binary

FROM debian:bookworm-slim
# The user id is a number, so that Kubernetes can see that it is not root. The directories belong to this user, and so do new
# volumes that are mounted there. The nodes of compose.yaml share their secret in the second directory.
RUN groupadd --gid 8848 roster \
    && useradd --uid 8848 --gid 8848 --no-create-home --home-dir /var/lib/roster --shell /usr/sbin/nologin roster \
    && install -d -o roster -g roster -m 0700 /var/lib/roster /var/lib/roster-secret
# The CAs for connections to a provider of single sign-on, or to another registry.
COPY --from=toolchain /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=binary /roster /usr/local/bin/roster
USER 8848:8848
WORKDIR /var/lib/roster
# A container must listen on all addresses to be reachable. So clients need credentials; see docs/guides/authentication.md.
ENV ROSTER_HOST=0.0.0.0 \
    ROSTER_DATA=/var/lib/roster/data
VOLUME /var/lib/roster
# HTTP, gRPC clients, other nodes.
EXPOSE 8848 9848 9849
STOPSIGNAL SIGTERM
# A serving node stays ready when its peers fail, even without a quorum, so one failure does not mark the other containers unhealthy.
# A starting node is unready until it has joined and loaded its peers' data; see docs/reference/nacos-api.md#readiness-and-liveness.
HEALTHCHECK --interval=5s --timeout=4s --start-period=120s --retries=6 CMD ["roster", "health", "--ready"]
ENTRYPOINT ["roster"]
CMD ["server"]
