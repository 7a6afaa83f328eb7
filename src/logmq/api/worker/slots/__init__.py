"""The places in which a worker's jobs run.

contract.py    what the driver and the slots expect of each other
threads.py     threads
handoff.py     passes jobs to them
coroutines.py  asyncio tasks
to_thread.py   the threads on which those run blocking calls
pools.py       the option `abandon_pools`
mixed.py       threads and asyncio tasks together
process/       child processes

`cli/working/command_slots.py` has the slots of `logmq work`, which run commands.
"""
