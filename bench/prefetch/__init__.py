"""The parts of the scenario `prefetch`: an application, the brokers that it runs on, and its loads."""
