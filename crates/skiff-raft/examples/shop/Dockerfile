FROM rust:1-bookworm AS build
COPY . /skiff
RUN cargo install --root /usr/local --path /skiff/crates/skiff-raft/examples/shop

FROM buildpack-deps:bookworm-curl
COPY --from=build /usr/local/bin/shop /usr/local/bin/
CMD ["shop"]
