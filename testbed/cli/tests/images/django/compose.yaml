# Django with Celery behind nginx.

x-app: &app
  build: app
  image: splitbrain-test/django
  restart: unless-stopped
  environment:
    DJANGO_SUPERUSER_USERNAME: ann
    DJANGO_SUPERUSER_PASSWORD: pw
    DJANGO_SUPERUSER_EMAIL: ann@example.com
  depends_on:
    migrate: { condition: service_completed_successfully }
    redis: { condition: service_started }

services:
  nginx:
    image: splitbrain-test/nginx
    volumes: ["./nginx.conf:/etc/nginx/conf.d/default.conf:ro"]
    ports: ["8080:80"]
    depends_on: [web]

  web:
    <<: *app
    healthcheck: { test: [CMD, curl, --fail, "http://localhost:8000/health"] }

  worker:
    <<: *app
    command: python3 -m celery --app todo.tasks worker --concurrency 2

  migrate:
    <<: *app
    restart: "no"
    command: sh -c "django-admin migrate && django-admin createsuperuser --noinput"
    depends_on: { db: { condition: service_healthy } }

  db:
    image: splitbrain-test/postgres
    environment: { POSTGRES_USER: todo, POSTGRES_DB: todo }
    healthcheck: { test: pg_isready --host localhost }

  redis:
    image: splitbrain-test/redis
    command: redis-server --appendonly yes --appendfsync always

x-splitbrain:
  promises: [set, no_phantom]
  client:
    builtin: http
    address: localhost:8080
    headers: { X-CSRFToken: "{csrf}" }
    login:
      - { get: /admin/login/, save: { csrf: { cookie: csrftoken } } }
      - { post: "/admin/login/?next=/health", form: { username: ann, password: pw }, expect: ready }
    requests:
      set:
        add: { post: /items, form: { "n": "{element}" } }
        read: { get: /items, reply: { value: /items/*/n } }
