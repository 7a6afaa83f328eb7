"""Sentry's usual set-up, with a transport that prints the events instead of sending them."""

import sentry_sdk
from sentry_sdk.integrations.django import DjangoIntegration


class Printing(sentry_sdk.Transport):
    """Like the real transport, it loses the events that it has not sent when its process is killed."""

    unsent = ()

    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            error = event["exception"]["values"][-1]
            frames = error.get("stacktrace", {}).get("frames", [])
            functions = [frame["function"] for frame in frames if frame["abs_path"].endswith("jobs.py")]
            task = event.get("tags", {}).get("task")
            self.unsent += (f"event: {task} {error['type']} {functions} {event.get('user')}\n",)

    def flush(self, *_, **__):
        print("".join(self.unsent), end="", flush=True)
        self.unsent = ()


# By itself, Sentry would import every library of the tests' environment that it knows, which takes ten seconds.
sentry_sdk.init(
    dsn="http://key@127.0.0.1/1",
    transport=Printing,
    auto_enabling_integrations=False,
    integrations=[DjangoIntegration()],
)
