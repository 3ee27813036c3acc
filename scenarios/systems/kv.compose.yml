# The containers of kv.toml. `docker compose build` makes the store's image (docs/store/compose.md).
version: "3.8"
services:
  node:
    image: ${KV_IMAGE:-localhost/splitbrain/kv}
  zookeeper:
    image: ${ZOOKEEPER_IMAGE:-zookeeper:3.8}
