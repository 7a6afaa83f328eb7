"""See child.py."""

from logmq.api.work.fork_server import end_if_outdated

end_if_outdated()
