# The broker on port 8080 of this machine only, with its data in the volume `data`:  docker compose up --detach
# Also Prometheus on port 9090, and Grafana with a dashboard on 3000:  docker compose --profile monitoring up --detach

services:
  logmq:
    build: .
    image: logmq
    ports:
      # Anybody who reaches the port may do everything (LOGMQ_INSECURE, below). Create users before you open it to others:
      # docs/running/security.md.
      - "127.0.0.1:8080:8080"
    volumes:
      - data:/var/lib/logmq
    environment:
      # Needed because a container listens on all of its addresses; the port is published only for this machine. To use logins
      # instead: LOGMQ_AUTHENTICATION: required
      LOGMQ_INSECURE: "true"
      # OK means that the message survives a power cut. docs/reference/settings.md lists all settings.
      LOGMQ_SYNC: always
      # The host name that Prometheus, below, uses.
      LOGMQ_HTTP_ALLOWED_HOSTS: logmq
    # Docker also restarts the broker after a failed sync, because it cannot exclude exit codes. Recovery then reads the disk
    # again before the broker serves anybody: see docs/running/troubleshooting.md.
    restart: unless-stopped
    # Longer than the broker takes to finish its requests.
    stop_grace_period: 45s
    ulimits:
      # One descriptor per connection, open segment and open index.
      nofile:
        soft: 65536
        hard: 65536
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # The health check comes with the image.

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [monitoring]
    ports:
      - "127.0.0.1:9090:9090"
    volumes:
      - ./deploy/prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [monitoring]
    ports:
      - "127.0.0.1:3000:3000"
    environment:
      # Anybody on this machine may view and change everything.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Admin
    volumes:
      - ./deploy/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/grafana/logmq.json:/etc/dashboards/logmq.json:ro
      - grafana:/var/lib/grafana
    restart: unless-stopped

volumes:
  data:
  prometheus:
  grafana:
