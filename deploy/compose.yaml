# Redis and PostgreSQL for development and CI. You need only one of the two; see docs/stores/compose-and-ci.md.
# This file has not been run under Docker.
#
#   docker compose -f deploy/compose.yaml up --wait postgres
#   export HOLDFAST_STORE=postgres://app:secret@127.0.0.1:5432/shop
#
#   docker compose -f deploy/compose.yaml up --wait redis
#   export HOLDFAST_STORE=redis://127.0.0.1:6379
#
# The ports are published only on 127.0.0.1, because Redis has no password, and PostgreSQL's password is in this file.
name: holdfast-dev

services:
  # Holdfast grants no lock for the first 32 seconds after this container starts.
  redis:
    image: redis:8
    # Holdfast rejects a server that evicts keys. To store the results of once and of jobs, it needs every write on disk.
    command: redis-server --appendonly yes --appendfsync always --maxmemory-policy noeviction
    ports:
      - "127.0.0.1:6379:6379"
    volumes:
      - redis:/data
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 1s
      retries: 30

  # The default settings are safe, and the first lock is granted at once.
  postgres:
    image: postgres:18
    environment:
      POSTGRES_USER: app
      POSTGRES_PASSWORD: secret
      POSTGRES_DB: shop
    ports:
      - "127.0.0.1:5432:5432"
    volumes:
      - postgres:/var/lib/postgresql
    healthcheck:
      # While the image creates the database, a temporary server listens on the Unix socket. So check over TCP.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=app, --dbname=shop]
      interval: 1s
      retries: 60

volumes:
  redis:
  postgres:
