# Gitea on PostgreSQL. Each element of the set is an issue.

x-gitea: &gitea
  image: splitbrain-test/gitea
  volumes: ["data:/data"]
  secrets: [app.ini]

services:
  gitea:
    <<: *gitea
    restart: always
    ports: ["3000:3000"]
    depends_on: { install: { condition: service_completed_successfully } }

  install:
    <<: *gitea
    command:
      - sh
      - -ec
      - |
        install -D -m 600 /run/secrets/app.ini /data/custom/conf/app.ini
        gitea migrate
        gitea admin user create --admin --username ann --password password --email ann@example.com
    depends_on: { db: { condition: service_healthy } }

  db:
    image: splitbrain-test/postgres
    healthcheck: { test: pg_isready --host localhost }

volumes: { data: {} }
secrets: { app.ini: { file: ./app.ini } }

x-splitbrain:
  promises: [set, no_phantom]
  client:
    builtin: http
    address: localhost:3000
    headers: { Authorization: "token {token}" }
    setup:
      - post: /api/v1/users/ann/tokens
        headers: { Authorization: Basic YW5uOnBhc3N3b3Jk }
        json: { name: "{uuid}", scopes: [all] }
        save: { token: /sha1 }
      - { post: /api/v1/user/repos, json: { name: "{uuid}" }, save: { repo: /name } }
    requests:
      set:
        add: { post: "/api/v1/repos/ann/{repo}/issues", json: { title: "{element_text}" } }
        read: { get: "/api/v1/repos/ann/{repo}/issues?limit=9999", reply: { value: /*/title } }
