"""The commands that LogMQ adds to `manage.py`."""
