"""What brokers observe and report. Nothing here changes who leads, or what is stored in a log.

overview.py         brokers and lanes, for the console and for tools
events.py           the brokers that joined, left or died, and failovers
reports.py          publishes each broker's problems, and its requests to the object store
"""
