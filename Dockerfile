# syntax=docker/dockerfile:1

# The first stage builds everything as wheels, so the second needs no compiler and no network.
FROM python:3.15-slim AS build
WORKDIR /src
# .dockerignore lists what this copies.
COPY . .
RUN python -m pip wheel --no-cache-dir --wheel-dir /wheels '.[cluster,kafka,payloads,postgresql,registry]' \
 && python -m venv /opt/logmq \
 && /opt/logmq/bin/python -m pip install --no-cache-dir --no-index --find-links /wheels 'logmq[cluster,kafka,payloads,postgresql,registry]'

FROM python:3.15-slim
LABEL org.opencontainers.image.title="LogMQ" \
      org.opencontainers.image.description="A durable log / message broker: append-only topics on plain files" \
      org.opencontainers.image.licenses="Apache-2.0"

# The uid is fixed, so the owner of a mounted directory can be set before the first start.
RUN groupadd --system --gid 10001 logmq \
 && useradd --system --uid 10001 --gid logmq --home-dir /var/lib/logmq --no-create-home --shell /usr/sbin/nologin logmq \
 && install --directory --owner=logmq --group=logmq --mode=0750 /var/lib/logmq
COPY --from=build /opt/logmq /opt/logmq

# Clients are outside the container, so the broker listens on all of its addresses. Arguments after the image's name in
# `docker run` are added to `logmq serve` and override these variables.
ENV PATH=/opt/logmq/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    LOGMQ_HOST=0.0.0.0 \
    LOGMQ_DATA_DIR=/var/lib/logmq

USER 10001:10001
VOLUME /var/lib/logmq
EXPOSE 8080

# The broker is healthy if /healthz says so, or asks for TLS with a 400. The start period allows for recovery after a crash.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 \
    CMD ["python", "-c", "import os, socket; s = socket.create_connection((os.environ.get('LOGMQ_HOST') or '127.0.0.1', int(os.environ.get('LOGMQ_PORT') or 8080)), 3); s.sendall(b'GET /healthz HTTP/1.0\\r\\n\\r\\n'); raise SystemExit(not s.makefile('rb').readline().startswith((b'HTTP/1.1 200', b'HTTP/1.1 400')))"]

# On SIGTERM the broker finishes the requests that it has received, then stops.
STOPSIGNAL SIGTERM
ENTRYPOINT ["logmq", "serve"]
