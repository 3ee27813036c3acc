# The shop as it would be deployed. To find one of its bugs:
#
#   BUG=cache splitbrain soak -s compose.yaml --fail-fast

x-shop: &shop
  build: .
  restart: unless-stopped
  depends_on:
    db: { condition: service_healthy }
    cache: { condition: service_started }

services:
  web:
    <<: *shop
    environment: { BUG: "${BUG:-none}" }
    deploy: { replicas: 2 }
    ports: ["8000-8001:8000"]

  worker:
    <<: *shop
    command: python3 worker.py

  db:
    image: ${POSTGRES_IMAGE:-postgres:17}
    environment: { POSTGRES_HOST_AUTH_METHOD: trust }
    volumes:
      - ./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro
      - db:/var/lib/postgresql/data
    healthcheck: { test: pg_isready --host localhost, interval: 2s }

  cache:
    image: ${REDIS_IMAGE:-redis:7}
    # A power loss can leave zeros at the end of the log, with which Redis does not start.
    command:
      - sh
      - -c
      - for log in appendonlydir/*.incr.aof; do echo y | redis-check-aof --fix $$log; done;
        exec redis-server --protected-mode no --appendonly yes --appendfsync always

volumes:
  db:

# The same as in shop.toml.
x-splitbrain:
  tolerates: [default, clock]
  promises:
    set: [set, no_phantom]
    lock: [exclusive_leases, leases_expire]
  client:
    builtin: http
    address: "{ip}:8000"
    requests:
      register:
        read: { get: "/prices/{key}", reply: { value: /price } }
        write: { put: "/prices/{key}", json: { price: "{value}" } }
      set:
        add: { post: /orders, json: { id: "{element}" } }
        read: { get: /shipments }
      g-counter:
        add: { post: /charges, json: { amount: "{delta}" } }
        read: { get: /revenue }
      lock:
        lock: { put: "/leases/{key}/{owner}?ms={lease_ms}", reply: { granted: /granted } }
        unlock: { delete: "/leases/{key}/{owner}" }
