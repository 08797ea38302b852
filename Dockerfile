# An image of the member program in docs/guide/nodes.md: docker build --tag shop:1 .
#
# For your own program, copy this file and .dockerignore, and set PACKAGE. Set BINARY if its name differs.
# The build context must contain Cargo.lock and all path dependencies.

# Both stages use the same Debian release, because the program links its C library.
FROM rust:1.100-slim-bookworm AS build
ARG PACKAGE=replica
ARG BINARY=$PACKAGE
WORKDIR /source
COPY . .
# Cargo detects changes by modification times, which COPY keeps. Without `touch`, sources that are older than the cache
# would not be compiled. It belongs in this step, which holds the lock of the cache.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/source/target,sharing=locked \
    find . -path ./target -prune -o -exec touch -h {} + && \
    cargo build --locked --release --package "$PACKAGE" --bin "$BINARY" && \
    mv "target/release/$BINARY" /member

# This image has the `sleep` of the manifest's preStop hook, which distroless images lack.
FROM debian:bookworm-slim
# The root certificates for `sslmode=verify-full`. They are not pinned, so that a new build gets the current ones.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
COPY --from=build /member /usr/local/bin/member
# Kubernetes can verify `runAsNonRoot` only for a numeric user.
USER 10001:10001
ENV LISTEN=0.0.0.0:7711 HEALTH=0.0.0.0:7712 NO_COLOR=1
EXPOSE 7711 7712
# This form starts no shell, so SIGTERM reaches the program, which then hands over its grains.
ENTRYPOINT ["/usr/local/bin/member"]
