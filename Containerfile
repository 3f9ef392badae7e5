# The server's images: the program and its C library, without a shell. In a clone:
#   docker build --file Containerfile --tag skiff:0.2.0 .
#   docker build --file Containerfile --target skiff-etcd --tag skiff-etcd:0.2.0 .

FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends nodejs
WORKDIR /skiff
COPY . .
RUN cargo build --release --locked -p skiff-cli && release/rootfs target/release/skiff /rootfs

FROM rust:1-bookworm AS tools
WORKDIR /skiff
COPY . .
RUN apt-get update && release/etcd-tools /rootfs

# Takes the place of etcd's image, and so has its tools, user, directory and command. Deployments of etcd
# mount volumes and keys that only root can use, and their commands begin with the program's name.
FROM scratch AS skiff-etcd
LABEL org.opencontainers.image.title=skiff-etcd org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /rootfs /
COPY --from=tools /rootfs /
ENV PATH=/usr/local/bin:/usr/bin
USER 0:0
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

FROM scratch AS skiff
LABEL org.opencontainers.image.title=skiff org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY --from=build /rootfs /
# Copies an empty directory. A new volume mounted there inherits its owner.
COPY --from=build --chown=65532:65532 /rootfs/tmp /var/lib/skiff
USER 65532:65532
WORKDIR /var/lib/skiff
EXPOSE 7001 9464
ENTRYPOINT ["/usr/bin/skiff"]
