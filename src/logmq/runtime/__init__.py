"""What brokers and clients run on: time, randomness, event loops and threads.

clock.py       the time, which tests can move
sources.py     lets a simulation replace the clock and seed all random values
pacing.py      a token bucket, and pauses that double
loops.py       creates event loops
background.py  asyncio tasks that end with their owner
liveness.py    tells dead connections from slow ones
tcp.py         what the kernel knows about a connection
libc.py        functions of the C library
transit.py     a broker's account of the memory for requests and answers
turns.py       long work that yields to the event loop
threads.py     pools of threads that work inside any program
loading.py     faster imports
"""
