# The documentation as a site: `make docs`. Paths are relative to the repository; see docs/mkdocs_hooks.py.
site_name: LogMQ
site_description: A durable message log for Python, Kafka and HTTP clients
hooks: [docs/mkdocs_hooks.py]
use_directory_urls: false  # so that the pages also open without a web server
watch: [README.md, ARCHITECTURE.md, CHANGELOG.md, CONTRIBUTING.md, deploy/README.md]  # and docs/

# A broken link or anchor, or a page that is missing from `nav`, fails the build.
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Start:
      - Overview: README.md
      - Tutorial: docs/tutorial.md
      - Concepts: docs/concepts.md
      - Glossary: docs/glossary.md
      - Optional packages: docs/extras.md
  - Background jobs:
      - Overview: docs/queues.md
      - docs/jobs/tasks.md
      - docs/jobs/modules.md
      - docs/jobs/workers.md
      - docs/jobs/results.md
      - docs/jobs/secrets.md
      - docs/jobs/progress.md
      - docs/jobs/records.md
      - docs/jobs/cancelling.md
      - docs/jobs/retries.md
      - docs/jobs/waiting.md
      - docs/jobs/dead-letters.md
      - docs/jobs/delays.md
      - docs/jobs/schedules.md
      - docs/jobs/dependencies.md
      - docs/jobs/priorities.md
      - docs/jobs/order.md
      - docs/jobs/limits.md
      - docs/jobs/duplicates.md
      - docs/jobs/middleware.md
      - docs/jobs/database.md
      - docs/jobs/testing.md
      - docs/jobs/monitoring.md
      - docs/jobs/incidents.md
      - docs/jobs/production.md
      - docs/jobs/from-celery.md
  - Events:
      - Python: docs/python.md
      - docs/events/handlers.md
      - docs/events/conditions.md
      - docs/events/tables.md
      - Coming from Kafka: docs/from-kafka.md
      - docs/jobs/topics.md
      - Live streams: docs/streams.md
      - Readable payloads: docs/payloads.md
      - Schema registry: docs/schema-registry.md
  - Integrations and tools:
      - Celery: docs/celery.md
      - Django: docs/django.md
      - Backend for django.tasks: docs/django-backend.md
      - Flask: docs/jobs/flask.md
      - FastAPI: docs/jobs/fastapi.md
      - In your program and its tests: docs/embedded.md
      - Web console: docs/console.md
  - Run:
      - Installation as a service: deploy/README.md
      - Operations: docs/operations.md
      - Backup and restore: docs/backup.md
      - Security: docs/security.md
      - Behind a proxy: docs/proxy.md
      - Clusters: docs/cluster.md
      - Changelog: CHANGELOG.md
  - Reference:
      - Which API to use: docs/reference/choosing.md
      - Python API: docs/reference/python.md
      - Tasks: docs/reference/tasks.md
      - Python docstrings: docs/python-reference.md
      - Command line: docs/reference/cli.md
      - HTTP: docs/reference/http.md
      - Text protocol: docs/reference/text-protocol.md
      - Kafka compatibility: docs/reference/kafka-compatibility.md
      - Settings: docs/reference/settings.md
      - Limits: docs/reference/limits.md
      - Queues: docs/reference/queues.md
      - Clusters: docs/reference/cluster.md
      - Celery: docs/reference/celery.md
      - Django: docs/reference/django.md
      - Schema registry API: docs/reference/schema-registry.md
      - Schema compatibility: docs/reference/schema-compatibility.md
      - Metrics: docs/reference/metrics.md
      - File formats: docs/reference/formats.md
  - Understand and change:
      - Guarantees: docs/guarantees.md
      - Architecture: ARCHITECTURE.md
      - Design decisions: docs/adr/README.md
      - Benchmarks: docs/benchmarks.md
      - Running the benchmarks: bench/README.md
      - Contributing: CONTRIBUTING.md
      - Reporting a vulnerability: SECURITY.md
not_in_nav: |
  /docs/adr/0*.md

theme:
  name: material
  font: false  # the site loads nothing from other hosts
  logo: logo.svg
  favicon: logo.svg
  features: [content.code.copy, navigation.footer, navigation.sections, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: white
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
extra_css: [docs/site.css]

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }  # the anchors of a git host

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [src]
          options:
            docstring_style: null  # plain Markdown
            filters: ["!^_"]
            heading_level: 3
            inherited_members: true
            members_order: source
            separate_signature: true
            show_attribute_values: false
            show_if_no_docstring: true  # the fields of results and errors
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
