"""This file is read only if release 0.6.0 or earlier has loaded the package, in a fork server."""

from logmq.api.work.fork_server import end_if_outdated

end_if_outdated()
