"""Slots that are child processes.

parent.py        gives jobs to the children, and replaces those that end
starting.py      starts them, and tries again if that fails
start_method.py  whether they are forked or spawned
versions.py      ends a child that has another version of LogMQ
template.py      the process from which they are forked
forks.py         a fork that ends like a program of its own
messages.py      what a child and its parent tell each other
child.py         the life of a child
interrupts.py    raises an exception in its job
buffers.py       its buffered logs and telemetry
files.py         flushes its open files
positions.py     its own positions and locks in inherited files
seeds.py         its own random numbers
memory.py        its own memory
orphans.py       ends it with its parent, and its programs with it
"""
