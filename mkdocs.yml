# The documentation as a site: `make docs`. Paths are relative to the repository; see docs/mkdocs_hooks.py.
site_name: LogMQ
site_description: "A message broker for Python: background jobs and a durable event log in one small process"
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
  - Overview: README.md
  - Start:
      - docs/start/README.md
      - docs/start/tutorial.md
      - docs/start/concepts.md
      - docs/start/installation.md
  - Jobs:
      - docs/jobs/README.md
      - docs/jobs/tasks.md
      - docs/jobs/from-celery.md
      - docs/jobs/workers.md
      - docs/jobs/results.md
      - docs/jobs/failures.md
      - docs/jobs/long-jobs.md
      - docs/jobs/timing.md
      - docs/jobs/order-and-limits.md
      - docs/jobs/many-customers.md
      - docs/jobs/trees.md
      - docs/jobs/outbox.md
      - docs/jobs/testing.md
      - docs/jobs/production.md
  - Events:
      - docs/events/README.md
      - docs/events/sending-and-reading.md
      - docs/events/handlers.md
      - docs/events/conditions-and-tables.md
      - docs/events/kafka-clients.md
      - docs/events/streams.md
      - docs/events/schemas.md
  - Integrations:
      - docs/integrations/README.md
      - docs/integrations/django.md
      - docs/integrations/celery.md
      - docs/integrations/fastapi.md
      - docs/integrations/flask.md
      - docs/integrations/pytest.md
      - docs/integrations/opentelemetry.md
  - Running:
      - docs/running/README.md
      - docs/running/broker.md
      - docs/running/upgrading.md
      - deploy/README.md
      - docs/running/platforms.md
      - docs/running/embedded.md
      - docs/running/backups.md
      - docs/running/clusters.md
      - docs/running/postgresql.md
      - docs/running/security.md
      - docs/running/console.md
      - docs/running/troubleshooting.md
  - Reference:
      - docs/reference/README.md
      - docs/reference/jobs.md
      - docs/reference/workers.md
      - docs/reference/python.md
      - docs/reference/cli.md
      - docs/reference/http.md
      - docs/reference/settings.md
      - docs/reference/metrics.md
      - docs/reference/guarantees.md
      - docs/reference/limits.md
      - docs/reference/benchmarks.md
      - docs/reference/kafka-compatibility.md
      - docs/reference/text-protocol.md
      - docs/reference/schema-registry.md
      - docs/reference/schema-compatibility.md
      - docs/reference/formats.md
      - docs/reference/clusters.md
      - docs/reference/postgresql.md
  - Changelog: CHANGELOG.md
  - Development:
      - Architecture: ARCHITECTURE.md
      - Running the benchmarks: bench/README.md
      - Further benchmarks: bench/results/README.md
      - Contributing: CONTRIBUTING.md
      - tests/README.md
      - console/README.md
      - Reporting a vulnerability: SECURITY.md
not_in_nav: |
  /docs/adr/*.md
  /tests/*/**/README.md

theme:
  name: material
  font: false  # the site loads nothing from other hosts
  logo: logo.svg
  favicon: logo.svg
  features: [content.code.copy, navigation.footer, navigation.indexes, search.highlight]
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
