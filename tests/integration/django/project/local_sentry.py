"""Sentry's usual set-up, with a transport that prints the events instead of sending them."""

import sentry_sdk


class Printing(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            print("event:", event["exception"]["values"][-1]["type"], event.get("user"), flush=True)


sentry_sdk.init(dsn="http://key@127.0.0.1/1", transport=Printing)
