"""Ends an outdated fork server. Like child.py, it is read only if release 0.6.0 or earlier has loaded the package."""

from logmq.api.work.fork_server import end_if_outdated

end_if_outdated()
