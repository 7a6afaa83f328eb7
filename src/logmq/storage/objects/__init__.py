"""Object stores, in which a cluster keeps its records and a single broker its backup.

contract.py      objects that are written once and read in ranges
connecting.py    opens the store at an address, and tests it
directory.py     the objects in a directory
remote.py        the objects in S3 and its like
connections.py   replaces its connections when they have died silently
listing.py       tells its empty listings from a proxy's web page
credentials.py   whether there are credentials for it
variables.py     mistakes in its environment variables
renewal.py       renews temporary credentials
errors.py        says what to do about its errors
retrying.py      repeats requests that fail, and gives up for commands
"""
