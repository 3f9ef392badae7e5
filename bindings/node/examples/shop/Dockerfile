# The package compiles its addon, so this stage needs both Rust and Node.js.
FROM rust:1-bookworm AS build
COPY --from=node:22-bookworm /usr/local /usr/local
COPY . /skiff
RUN npm pack /skiff/bindings/node --pack-destination /tmp

FROM node:22-bookworm
WORKDIR /shop
COPY --from=build /tmp/skiff-raft-*.tgz ./
RUN npm install ./skiff-raft-*.tgz
COPY bindings/node/examples/shop/shop.mjs ./
CMD ["node", "shop.mjs"]
