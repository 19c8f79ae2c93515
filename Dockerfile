# Builds the container image from a checkout: docker build -t usher .
ARG RUST_IMAGE=docker.io/library/rust:1.100-bookworm
FROM ${RUST_IMAGE} AS build
RUN apt-get update && apt-get install --yes --no-install-recommends busybox-static curl jq
WORKDIR /source
COPY . .
RUN cargo build --locked --release --package usher \
 && strip target/release/usher \
 && packages/container/assemble target/release/usher /image

FROM scratch
COPY --from=build /image/tree /
COPY --from=build --chown=8600:0 /image/volume /usher
VOLUME /usher/data
# The agent and the registrar start as root, and change to this user themselves: the agent after it has taken over its data
# directory, which an image without a user may have written, and the registrar with the group of the engine's socket.
ENV USHER_USER=usher
# Nothing outside a container reaches its 127.0.0.1.
ENV USHER_DEV_CLIENT_ADDR=::
# The health check finds the agent here. Any user can write to this directory, also in a read-only container.
ENV USHER_READY_SOCKET=/dev/shm/usher-ready.sock
EXPOSE 8300 8301 8301/udp 8302 8302/udp 8500 8600 8600/udp
HEALTHCHECK --interval=5s --timeout=5s --start-period=30s CMD ["/usr/bin/usher", "status", "-ready"]

# The bare image ends here.
COPY --from=build --chown=100:1000 /image/consul /consul
VOLUME /consul/data
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
ENTRYPOINT ["/usr/local/bin/docker-entrypoint.sh"]
