# The server's image: the program and its C library, without a shell. In a clone:
#   docker build --file Containerfile --tag skiff:0.1.2 .

FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends nodejs
WORKDIR /skiff
COPY . .
RUN cargo build --release --locked && release/rootfs target/release/skiff /rootfs

FROM scratch
LABEL org.opencontainers.image.title=skiff org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY --from=build /rootfs /
# Copies an empty directory. A new volume mounted there inherits its owner.
COPY --from=build --chown=65532:65532 /rootfs/tmp /var/lib/skiff
USER 65532:65532
WORKDIR /var/lib/skiff
EXPOSE 7001 9464
ENTRYPOINT ["/usr/bin/skiff"]
