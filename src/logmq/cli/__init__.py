"""The `logmq` command line. A command parses its options, calls `logmq.remote` or the Python API, and prints.

Each command is a module in `commands/`, which `app.py` imports only when it runs. All of them share `options/` and
`output/`. The other packages each serve one kind of command.
"""
