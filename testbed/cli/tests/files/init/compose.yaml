# An application that works only if `init` carries everything over.
x-stores: &stores
  DATABASE_URL: postgres://ann:secret@order-db/app
  REDIS_URL: redis://:${CACHE_PASSWORD:-open}@cache
x-variables: &variables
  <<: *stores
  GREETING: it's "{ip}" for $$5

services:
  web:
    build: app
    image: orders
    environment:
      <<: *variables
    env_file: web.env
    deploy: { replicas: 2 }
    healthcheck: { test: "test -f /code/app.py && python3 app.py ping" }
    depends_on:
      migrate: { condition: service_completed_successfully }
  migrate:
    image: orders
    command: migrate
    environment: *stores
    depends_on: [order-db]
  order-db:
    image: registry.example.com:5000/library/postgres:16-alpine
    environment: [POSTGRES_USER=ann, POSTGRES_PASSWORD=secret, POSTGRES_DB=app]
    volumes: ["./sql:/docker-entrypoint-initdb.d:ro", "data:/var/lib/postgresql/data"]
  cache:
    image: redis:7
    command: redis-server --requirepass ${CACHE_PASSWORD:-open} --maxmemory 8mb
